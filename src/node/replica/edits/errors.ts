// The errors with which a start is refused because a command was edited without a new version.

import { must } from '../../../base/assert.ts';
import { KommanderError } from '../../../base/errors.ts';
import { developmentId } from '../../../base/node-limits.ts';
import type { CommittedEntry } from '../../../ports/state-machine.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { acceptanceOf } from '../../shared/index.ts';
import { acceptedUntilOf } from '../skips/changed-outcome.ts';
import type { Replicas } from '../state/context.ts';
import type { Edit, PeerCode } from '../state/edits.ts';

const commandsShownMax = 4;

export function editText(edits: readonly Edit[]): string {
  const { machine, version } = must(edits[0], 'something was edited');
  const names = edits.flatMap((each) =>
    each.machine === machine && each.version === version ? (each.command ?? []) : [],
  );
  const shown = names.slice(0, commandsShownMax).map((name) => name.slice(0, 64) || 'apply');
  const what = shown.length === 0 ? 'the commands' : shown.join(', ');
  return `${what} in version ${version} of ${machine === '' ? 'the service' : `"${machine}"`}`;
}

/** For an entry that has run under the former code, or may have, and whose outcome is not noted. */
export function uncheckedReplay(
  replicas: Replicas,
  entry: Pick<CommittedEntry, 'partitionId' | 'index' | 'timestamp'>,
  edits: readonly Edit[],
): KommanderError {
  const {
    settings,
    cluster,
    edits: { former },
  } = replicas;
  const { partitionId, index } = entry;
  const ranAt = new Date(timestampWallMs(entry.timestamp)).toISOString();
  const until = acceptedUntilOf(replicas, entry);
  const isRestored = former.restored.length > 0;
  const isAlone = cluster.roster.members.length === 1;
  const ways = [
    `Start the former code once${isAlone ? '' : ' on all nodes'}, wait until it is ready, and close it with close(), which stores the state; then deploy again`,
    `If this error returns, as with a large state, call checkpoint(${partitionId}) under the former code, and close the node a minute later`,
    ...(isAlone || isRestored
      ? []
      : [
          'If the other members already answer commands with this code, empty this data directory instead, and readmit the node',
        ]),
    `Or let these commands run under this code${isRestored ? ', which is safe if you have only added or removed others' : ''}, with the option acceptOutcomesUntil: '${until}' (a server has the flag --accept-outcomes-until)`,
    ...(settings.nodeId === developmentId
      ? ['While you develop, you can also delete the data directory']
      : []),
  ];
  return new KommanderError(
    `the code of ${editText(edits)} has changed since ${isRestored ? 'the recovery point' : 'the last start'}, and this start would run commands again without knowing their first outcomes (partition ${partitionId}, from entry ${index}, ${ranAt}). No data was changed. ${ways.join('. ')}`,
    { code: 'APPLY_FAILED', details: { partitionId, index, acceptOutcomesUntil: until } },
  );
}

export function otherCodeBeside(
  { edits }: Replicas,
  peer: NodeId,
  { report, edits: differences }: Pick<PeerCode, 'report' | 'edits'>,
): KommanderError {
  const acceptCode = acceptanceOf(edits.codeId, report.codeId);
  return new KommanderError(
    `this node has other code for ${editText(differences)} than "${peer}", which is running, so their replicas would give other results. No data was changed. Start this node with the code of "${peer}". To change a command while the cluster runs, write a new version, or run kommander freeze before the edit and again after it; otherwise close all nodes, and then start them all with the new code. If the commands do the same, and only a bundler has rewritten them, give the new nodes the option acceptCode: '${acceptCode}' (a server has the flag --accept-code)`,
    { code: 'APPLY_FAILED', details: { partitionId: 0, peer, acceptCode } },
  );
}
