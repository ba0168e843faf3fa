// For replaying a backup (`replay.ts`): turns the logged calls and messages of the deployed version
// into those of the new version.

import { messageOf } from '../../base/thrown.ts';
import { messagesType } from '../../ports/service-steps.ts';
import type { CommittedEntry } from '../../ports/state-machine.ts';
import type { Call } from '../../services/call.ts';
import { parsed } from '../../services/commands/schema.ts';
import { isConsumerStep, keyOf, sameSchemaSince } from '../../services/service/calls.ts';
import { callType, decodeCall, encodeCall, inputAt } from '../../services/service/formats.ts';
import { decodeMessageStep, encodeMessageStep } from '../../services/service/message-formats.ts';
import { parseMessage, runParsing } from '../../services/service/messages/receiver-input.ts';
import { isMeantFor, type Versions } from '../../services/service/versions.ts';
import type { Applied } from './recorded-outcomes.ts';

/**
 * The entry that the same call would make after the upgrade, or, if it would make none, the outcome
 * of that call.
 */
export async function translateEntry(
  { from, to }: { readonly from: Versions; readonly to: Versions },
  entry: CommittedEntry,
): Promise<CommittedEntry | Applied> {
  const relayed = entry.type === messagesType ? decodeMessageStep(entry.data) : undefined;
  if (relayed?.kind === 'batch') {
    const lastVersion = to.newest.number;
    // A message that the deployed version has held back for another version comes again in a later
    // batch, so the new version must hold it back too.
    const held = { firstVersion: lastVersion + 1, inputs: undefined };
    const messages = await Promise.all(
      relayed.messages.map(async (each) =>
        isAcceptedByDeployed({ ...each, lastVersion: relayed.lastVersion }, from)
          ? await runParsing(parseMessage(to, each))
          : { ...each, ...held },
      ),
    );
    return { ...entry, data: encodeMessageStep({ ...relayed, messages, lastVersion }) };
  }
  const call = callIn(entry);
  if (call === undefined) return entry;
  if (!isAcceptedByDeployed(call, from)) return { outcome: {}, firings: new Map() };
  const { number, commands } = to.newest;
  const { name, caller } = call;
  let { key } = call;
  let input = inputAt(call, from.newest.number);
  try {
    const operation = commands.get(name);
    if (operation === undefined && name !== '') throw new Error(`version ${number} lacks it`);
    if (operation !== undefined) {
      // The log has what the old schema has returned, which that schema may not accept as input. So
      // the input is parsed again only if the command's schema has changed.
      if (sameSchemaSince(to, 'commands', name) > from.newest.number)
        input = (await parsed(operation.options?.input, input)).value;
      key = keyOf(operation, input);
    }
    const versions = { firstVersion: number, lastVersion: number };
    return { ...entry, data: encodeCall({ name, key, ...versions, inputs: [input], caller }) };
  } catch (error) {
    return { outcome: { error: `the call is not valid: ${messageOf(error)}` }, firings: new Map() };
  }
}

/** The call of the application in an entry. The machine itself answers one that is malformed. */
export function callIn(entry: CommittedEntry): Call | undefined {
  try {
    return entry.type === callType && !isConsumerStep(entry) ? decodeCall(entry.data) : undefined;
  } catch {
    return undefined;
  }
}

/** Whether the deployed version takes the call. If not, it has refused it with MACHINE_VERSION. */
export function isAcceptedByDeployed(
  span: Pick<Call, 'firstVersion' | 'lastVersion'>,
  { newest }: Versions,
): boolean {
  return isMeantFor(newest, span);
}
