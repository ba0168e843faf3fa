// The error with which a start is refused, or a replica stops, if a replay gives a command another
// outcome than it had (`divergence/replay-check.ts`).

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { developmentId } from '../../../base/node-limits.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { factoryOf, nameOfMachine, type Stop } from '../../shared/index.ts';
import { spaceHere } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';

/** The index of the entry, if the machine has thrown for this reason. */
export function changedIndexOf(thrown: unknown): unknown {
  return isKommanderError(thrown, 'APPLY_FAILED') && Reflect.get(thrown.details, 'changedIndex');
}

/** How much of a command's error is shown. */
const failureLengthMax = 500;

/**
 * @param last the last command that has run for the entry
 * @param thrown by the machine. It says so if the command now fails
 */
export function outcomeChanged(
  replicas: Replicas,
  { partitionId, index, timestamp }: CommittedEntry,
  last: Stop | undefined,
  thrown: unknown,
): KommanderError {
  const { settings, cluster } = replicas;
  const name = nameOfMachine(
    settings,
    factoryOf(settings, cluster.map, spaceHere(replicas, partitionId)),
  );
  const what = last?.timer
    ? `${last.what}, or one before it in its entry,`
    : (last?.what ?? 'an entry');
  const ranAt = new Date(timestampWallMs(timestamp)).toISOString();
  const until = acceptedUntilOf(replicas, { timestamp });
  const hint =
    settings.nodeId === developmentId
      ? '. While you develop, you can also delete the data directory'
      : '';
  const failure: unknown = Reflect.get((thrown as KommanderError).details, 'failure');
  const loss =
    typeof failure === 'string'
      ? ` It now ends with: ${failure.slice(0, failureLengthMax).toWellFormed()}. Remove that cause if you can: if the command succeeded at first, accepting the new outcome loses an acknowledged write.`
      : '';
  return new KommanderError(
    `${what} of ${name === undefined ? 'the service' : `"${name}"`} (partition ${partitionId}, entry ${index}, ${ranAt}) would now have another outcome than when it first ran.${loss} Its code, Node.js, or a value that it uses from outside its state and input has changed, or initial depends on the clock, or a stateCodec has not restored the state exactly. No data was changed. Start the former code once, and close the node with close(), which stores the state; then deploy again. If this error returns, as with a large state, call checkpoint(${partitionId}) under the former code, and close the node a minute later. Or accept the new outcomes with the option acceptOutcomesUntil: '${until}' (a server has the flag --accept-outcomes-until)${hint}`,
    { code: 'APPLY_FAILED', details: { partitionId, index, acceptOutcomesUntil: until } },
  );
}

/** The value of `acceptOutcomesUntil` that covers this entry, and all others of the log. */
export function acceptedUntilOf(
  { time }: Replicas,
  { timestamp }: Pick<CommittedEntry, 'timestamp'>,
): string {
  const nowMs = Math.max(timestampWallMs(time.hybridClock.now()), timestampWallMs(timestamp));
  return new Date(Math.floor(nowMs / 1_000 + 1) * 1_000).toISOString().replace('.000', '');
}
