// What a recovery does about lost messages: it hands them to their receivers in entries at the end
// of the new logs, tells the workflows that writes are lost, and warns the operator.
//
// A recovery forms a new cluster after the loss of a quorum, and may lose the last writes of a
// partition. A message is a command that another command has sent. It is unsettled if only one side
// is kept, its sending or its receipt. A prospect says what the recovery keeps of one partition.

import type { PartitionId } from '../../ports/wal.ts';
import {
  encodeMessageStep,
  type LostMessage,
  messageLimits,
} from '../../services/service/message-formats.ts';
import { isServiceCommand, notingService } from '../service-signs.ts';
import type { Contents } from './contents.ts';
import type { NewLog } from './layout.ts';
import { keptEntries } from './message-steps.ts';
import type { Losses, UnsettledMessage } from './messages.ts';
import type { Prospect, Warning } from './prospects.ts';
import { workflowsName } from './runs.ts';
import { snapshotPieces } from './survivors.ts';
import { mayHaveLostWrites } from './timelines.ts';

const shownCountMax = 10;
const shownLengthMax = 200;
/** The most characters of messages in one entry. A single message may have more. */
const stepLengthMax = 65_536;

/**
 * Appends the entries that hand over lost messages and tell the workflows. A partition that was
 * never written gets none.
 */
export async function withRecoverySteps(
  contents: Contents,
  prospects: readonly Prospect[],
  { unreceived }: Losses,
): Promise<readonly NewLog[]> {
  const { logs } = contents;
  if (!prospects.some(mayHaveLostWrites)) return logs;
  const byId = new Map(prospects.map((each) => [each.partitionId, each]));
  const hasLostWrites = prospects.some(
    (each) => each.machine === workflowsName && mayHaveLostWrites(each),
  );
  const named = logs.filter(
    (it) => byId.get(it.sealedFor ?? it.partitionId)?.machine === workflowsName,
  );
  const mayHaveRuns = await isOfService(contents, named);
  return logs.map((log) => {
    const prospect = byId.get(log.partitionId);
    if (prospect?.writtenAt === undefined) return log;
    const groups = groupBySize(unreceived.get(log.partitionId) ?? []);
    const steps = groups.map((messages) => encodeMessageStep({ kind: 'recovery', messages }));
    if (mayHaveRuns && prospect.machine === workflowsName)
      steps.push(encodeMessageStep({ kind: 'recovery', messages: [], hasLostWrites }));
    const messageSteps = new Map(steps.map((data, at) => [log.lastIndex + 1 + at, data]));
    return { ...log, messageSteps, lastIndex: log.lastIndex + steps.length };
  });
}

async function isOfService(contents: Contents, logs: readonly NewLog[]): Promise<boolean> {
  for await (const { entries } of keptEntries(contents, logs))
    if (entries.some(isServiceCommand)) return true;
  let isFound = false;
  const note = (): void => {
    isFound = true;
  };
  for (const { survivor, replica } of logs.flatMap(({ parts }) => parts.slice(0, 1))) {
    if (isFound || replica.descriptor?.stored === undefined) continue;
    const chunks = snapshotPieces(survivor.store, replica.descriptor.stored);
    for await (const _ of notingService(chunks, replica.descriptor, note));
  }
  return isFound;
}

function groupBySize(messages: readonly LostMessage[]): LostMessage[][] {
  const groups: LostMessage[][] = [];
  let remainingLength = 0;
  for (const message of messages) {
    const { length } = JSON.stringify(message);
    if (length > remainingLength || groups.at(-1)?.length === messageLimits.countMax) {
      groups.push([]);
      remainingLength = stepLengthMax;
    }
    groups.at(-1)?.push(message);
    remainingLength -= length;
  }
  return groups;
}

export function lossWarnings(prospects: readonly Prospect[], losses: Losses): Warning[] {
  const { unsettled, hasMessages, isComplete } = losses;
  const hasServices = prospects.some(({ machine = 'recipes' }) => machine !== 'recipes');
  const partitionIds = prospects.filter(mayHaveLostWrites).map(({ partitionId }) => partitionId);
  const emptied = new Set(
    prospects.flatMap(({ partitionId, writtenAt }) => (writtenAt === undefined ? partitionId : [])),
  );
  const count = unsettled.length === 1 ? '1 message is' : `${unsettled.length} messages are`;
  const chained = chainedIn(unsettled);
  const texts = [
    unsettled.length > 0 && `${count} unsettled; the plan's file has all as unsettledMessages`,
    chained.size > 0 &&
      `${chained.size} of them came from a key that has itself lost a message; if that message was the sender, its retry sends again, so undo the first effect instead of doing the sender's part`,
    !isComplete &&
      (hasMessages || hasServices) &&
      'messages may be unsettled that the plan cannot list, because only snapshots have them or they are too many; check what must add up across keys',
  ];
  return [
    ...texts.flatMap((text) => (text === false ? [] : { partitionIds, text })),
    ...unsettled.slice(0, shownCountMax).map((message) => warningOf(message, emptied, chained)),
  ];
}

/**
 * Finds possible chains: message A's receipt is lost, and running A had sent message B, whose
 * sending is therefore lost too. A retry of A would send B again. Returns the messages that may be
 * such a B; the kept entries cannot prove it.
 */
function chainedIn(unsettled: readonly UnsettledMessage[]): Set<UnsettledMessage> {
  const receipts = unsettled.filter(({ lost }) => lost === 'receipt');
  const keys = new Set(receipts.map(({ receiver, to }) => JSON.stringify([receiver, to])));
  return new Set(
    unsettled.filter(
      ({ lost, sender, from }) =>
        lost === 'sending' && sender !== workflowsName && keys.has(JSON.stringify([sender, from])),
    ),
  );
}

function warningOf(
  message: UnsettledMessage,
  emptied: ReadonlySet<PartitionId>,
  chained: ReadonlySet<UnsettledMessage>,
): Warning {
  const { partitionId, command, from, to, input, answer, run } = message;
  const [name, sender, receiver] = [command, from, to].map((text) => JSON.stringify(text));
  const details = [
    input && `with ${shortened(input)}`,
    answer && `and the answer ${shortened(answer)}`,
    run && `of the run ${JSON.stringify(run)}`,
  ];
  const subject = [`the message ${name} from ${sender} to ${receiver}`, ...details.filter(Boolean)];
  const again = chained.has(message) ? `; a retry of a message to ${sender} may send it again` : '';
  const text = `${subject.join(' ')} ${fateOf(message, emptied.has(partitionId))}${again}`;
  return { partitionIds: [partitionId], text };
}

function fateOf({ lost, input, receiver, run }: UnsettledMessage, isEmptied: boolean): string {
  if (lost === 'sending') {
    const again = run === undefined ? '' : '; if the run is kept, it sends it again';
    return `was received, but the command that sent it is lost${again}`;
  }
  const head = 'was sent, but its effect is lost';
  if (input === undefined || isEmptied) return `${head}, and it will not be sent again`;
  return receiver === workflowsName
    ? `${head}; the new cluster runs it again, or keeps it as failed`
    : `${head}; the new cluster keeps it as failed, so that you can retry it`;
}

function shortened(text: string): string {
  return text.length > shownLengthMax ? `${text.slice(0, shownLengthMax).toWellFormed()}…` : text;
}
