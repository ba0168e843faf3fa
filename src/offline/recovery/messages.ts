// A command of a service may send a message: another command, which may run in another partition.
// So a message has two sides, its sending in the sender's log, and its receipt (delivery) in the
// receiver's log. The recovery from a lost quorum may lose the last writes of each partition, and
// so keep one side and lose the other. This file finds such messages, for the administrator to see
// (docs/internals/messages.md#backups-and-recovery).
//
// No state machine runs here, so the only evidence is in the kept logs. Two kinds of entry name the
// timestamp of a message's other side:
//
// - A `batch`, in the receiver's log, delivers messages, and says when each was sent.
// - A `forget`, in the sender's log, lists delivered messages, and says when each was received.
//
// A partition's `Timeline` tells from such a timestamp whether the write is kept or lost. Only
// partitions that may have lost writes have one.

import { hashEnd, partitionOfHash, spaceOfHash } from '../../cluster/hash-ranges.ts';
import { payloadTimestamp } from '../../node/shared/formats/payload.ts';
import { hasPayload } from '../../node/shared/formats/session-entries.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { propertyOf } from '../../services/commands/thrown.ts';
import {
  type Batch,
  type Delivered,
  hasTakenEffect,
  type LostMessage,
  type MessageStep,
  type Relayed,
} from '../../services/service/message-formats.ts';
import type { Contents } from './contents.ts';
import type { NewLog } from './layout.ts';
import { keptEntries, messageStepIn, valueIn } from './message-steps.ts';
import { runIn, workflowsName } from './runs.ts';
import { isLost, type Timeline } from './timelines.ts';

export interface UnsettledMessage {
  /**
   * `sending`: the message may have run, but the command that sent it is lost. `receipt`: that
   * command is kept, but the effect of the message is lost.
   */
  readonly lost: 'sending' | 'receipt';
  /** The partition that has lost its side, and the name of its machine in the option `machines`. */
  readonly partitionId: PartitionId;
  readonly machine: string | undefined;
  /** The two services, by their names in `machines`. `from` and `to` are their keys. */
  readonly sender: string | undefined;
  readonly receiver: string | undefined;
  readonly from: string;
  readonly to: string;
  readonly command: string;
  /** The encoded input. A lost receipt without `said` has none. */
  readonly input?: string | undefined;
  /**
   * Set if the message is an answer. It encodes a pair: the code and the details of a refusal, or
   * '' and the result.
   */
  readonly answer?: string | undefined;
  /** The run of a workflow to which the message belongs, as `WORKFLOW/ID`. */
  readonly run?: string | undefined;
  /** The time of the lost entry. */
  readonly timestamp: Timestamp;
}

export interface Losses {
  /** Oldest first. */
  readonly unsettled: readonly UnsettledMessage[];
  /**
   * The messages whose receipt may be lost, by receiving partition, oldest first. The partition
   * knows up to which positions it has received messages, and so can tell which of these it really
   * lacks.
   */
  readonly unreceived: ReadonlyMap<PartitionId, readonly LostMessage[]>;
  /** Whether the kept logs have any message. */
  readonly hasMessages: boolean;
  /** False if a snapshot may hide further messages, or if there are more than `lossLimits`. */
  readonly isComplete: boolean;
}

/**
 * Limits the messages that are found, because the plan of a recovery lists them all, and is held in
 * memory as one string.
 */
export const lossLimits = { countMax: 100_000, lengthMax: 67_108_864 } as const;

/**
 * A message as a kept entry names it, with the side that may be lost and that side's time. A hash
 * space is the number of a service. Together with the hash of a key, it gives the partition.
 */
interface MessageReference extends Pick<UnsettledMessage, 'lost' | 'timestamp'> {
  readonly message: Omit<LostMessage, 'input'> & { readonly input?: string };
  readonly receiverSpace: number;
}

interface LocatedMessage extends MessageReference {
  readonly partitionId: PartitionId;
}

export async function lossesOf(
  contents: Contents,
  timelines: ReadonlyMap<PartitionId, Timeline>,
): Promise<Losses> {
  const found = new Map<string, LocatedMessage>();
  const firstTimes = new Map<NewLog, Timestamp>();
  let hasMessages = false;
  let isTruncated = false;
  let length = 0;
  for await (const { log, entries } of timelines.size === 0 ? [] : keptEntries(contents))
    for (const entry of entries.filter(hasPayload)) {
      if (!firstTimes.has(log)) firstTimes.set(log, payloadTimestamp(entry));
      const step = messageStepIn(entry);
      hasMessages ||= step !== undefined;
      for (const reference of referencesIn(step, { contents, space: spaceOfLog(contents, log) })) {
        const partitionId = otherSidePartition(contents, reference);
        if (partitionId === undefined || !isLost(timelines.get(partitionId), reference.timestamp))
          continue;
        const id = idOf(reference.lost, reference.message);
        isTruncated ||= found.size >= lossLimits.countMax || length >= lossLimits.lengthMax;
        if (isTruncated || found.has(id)) continue;
        found.set(id, { ...reference, partitionId });
        length += (reference.message.input?.length ?? 0) + (reference.message.refusal?.length ?? 0);
      }
    }
  const all = [...found.values()].sort((one, other) => one.timestamp - other.timestamp);
  const keptAfterAll = await keptReceipts(contents, all);
  return {
    unsettled: all.flatMap((each) =>
      keptAfterAll.has(each) ? [] : unsettledMessageOf(contents, each),
    ),
    unreceived: unreceivedOf(all),
    hasMessages,
    isComplete:
      !isTruncated && !contents.logs.some((log) => mayHideMessages(log, firstTimes, timelines)),
  };
}

/**
 * The messages that a kept `forget` or `batch` entry names.
 */
function referencesIn(
  step: MessageStep | undefined,
  logContext: { readonly contents: Contents; readonly space: number },
): MessageReference[] {
  if (step?.kind === 'forget') {
    const sender = { service: step.service ?? '', space: logContext.space };
    return step.messages.map((each) => forgotten(each, sender));
  }
  return step?.kind === 'batch'
    ? step.messages.flatMap((each) => received(each, step, logContext))
    : [];
}

function forgotten(
  delivered: Delivered,
  sender: Pick<Batch, 'service' | 'space'>,
): MessageReference {
  const [position, from, command, key, absoluteHash, timestamp, content] = delivered;
  const hashes = { hash: absoluteHash % hashEnd, fromHash: 0 };
  const message = { ...sender, position, from, command, key, ...hashes, ...content };
  return { lost: 'receipt', timestamp, message, receiverSpace: spaceOfHash(absoluteHash) };
}

/**
 * The side that may be lost for a message in a received batch. For an ordinary message, that is its
 * sending. But the message may be the answer to one that this partition sent, and repeat that
 * original in `asked`. Then it is the receipt of the original, whose sender and receiver are those
 * of the answer, swapped.
 */
function received(
  relayed: Relayed,
  { service, space }: Batch,
  logContext: { readonly contents: Contents; readonly space: number },
): MessageReference[] {
  const { timestamp, asked, answers, from, key, fromHash, hash, input, refusal } = relayed;
  if (asked !== undefined && answers !== undefined) {
    const sender = {
      service: logContext.contents.system.map.machines[logContext.space] ?? '',
      space: logContext.space,
    };
    const ends = { from: key, key: from, fromHash: hash, hash: fromHash };
    const message = { ...sender, ...asked, ...ends, position: answers, tag: input };
    return [{ lost: 'receipt', timestamp, message, receiverSpace: space }];
  }
  // This is an answer which says that the original was refused, so no effect can be lost.
  if (answers !== undefined && !hasTakenEffect(String(propertyOf(valueIn(refusal), '0'))))
    return [];
  const { command, position, tag } = relayed;
  const content = { command, input, tag, refusal };
  const message = { service, space, position, from, key, fromHash, hash, ...content };
  return [{ lost: 'sending', timestamp, message, receiverSpace: logContext.space }];
}

/** The partition that has the other side of the message; undefined if its machine was removed. */
function otherSidePartition(
  { system }: Contents,
  reference: MessageReference,
): PartitionId | undefined {
  const { lost, message, receiverSpace } = reference;
  const [space, hash] =
    lost === 'sending' ? [message.space, message.fromHash] : [receiverSpace, message.hash];
  const { ranges } = system.map;
  if (!ranges.some(({ fromHash }) => spaceOfHash(fromHash) === space)) return undefined;
  return partitionOfHash(ranges, space * hashEnd + hash);
}

function spaceOfLog({ system }: Contents, { partitionId, sealedFor }: NewLog): number {
  return spaceOfHash(system.map.entries.get(sealedFor ?? partitionId)?.range?.fromHash ?? 0);
}

function idOf(
  lost: MessageReference['lost'],
  { space, position, from }: Pick<LostMessage, 'space' | 'position' | 'from'>,
): string {
  return JSON.stringify([lost, space, position, from]);
}

/**
 * The receipts that seem lost, but are in a kept log after all. A message may be delivered more
 * than once, and its sender records only the time of the last delivery. That one may be lost while
 * an earlier one is kept.
 */
async function keptReceipts(
  contents: Contents,
  all: readonly LocatedMessage[],
): Promise<Set<LocatedMessage>> {
  const receipts = all.filter(({ lost }) => lost === 'receipt');
  const byId = new Map(receipts.map((each) => [idOf('receipt', each.message), each]));
  const ids = new Set(receipts.map(({ partitionId }) => partitionId));
  const logs = contents.logs.filter((log) => ids.has(log.sealedFor ?? log.partitionId));
  const kept = new Set<LocatedMessage>();
  for await (const { entries } of keptEntries(contents, logs))
    for (const step of entries.map(messageStepIn))
      if (step?.kind === 'batch')
        for (const message of step.messages) {
          const same = byId.get(idOf('receipt', { ...message, space: step.space }));
          if (same !== undefined) kept.add(same);
        }
  return kept;
}

function unsettledMessageOf({ system }: Contents, found: LocatedMessage): UnsettledMessage {
  const { lost, partitionId, timestamp, message, receiverSpace } = found;
  const { from, key: to, command, input, tag, refusal: answer } = message;
  const [sender, receiver] = [message.space, receiverSpace].map((at) => system.map.machines[at]);
  // A message to the workflows names its run in the input, and one from them in its tag.
  const ofSender = sender === workflowsName ? tag : undefined;
  const run = runIn(valueIn(receiver === workflowsName ? input : ofSender));
  const machine = lost === 'sending' ? sender : receiver;
  const content = { command, input, answer, run };
  return { lost, partitionId, machine, sender, receiver, from, to, ...content, timestamp };
}

function unreceivedOf(all: readonly LocatedMessage[]): Losses['unreceived'] {
  const unreceived = new Map<PartitionId, LostMessage[]>();
  for (const { lost, partitionId, message } of all) {
    const { input } = message;
    if (lost === 'sending' || input === undefined) continue;
    if (!unreceived.has(partitionId)) unreceived.set(partitionId, []);
    unreceived.get(partitionId)?.push({ ...message, input });
  }
  return unreceived;
}

/**
 * Whether the log's snapshot may hide messages: it covers entries from after the time at which
 * another log begins to lose writes.
 */
function mayHideMessages(
  log: NewLog,
  firstTimes: ReadonlyMap<NewLog, Timestamp>,
  timelines: ReadonlyMap<PartitionId, Timeline>,
): boolean {
  const { descriptor, start } = log.parts[0]?.replica ?? {};
  if (log.partitionId === 0 || descriptor === undefined || start?.index === 0) return false;
  const hiddenAt = Math.min(descriptor.clock, firstTimes.get(log) ?? Infinity);
  return [...timelines].some(
    ([id, { committedAt }]) => id !== log.partitionId && hiddenAt > committedAt,
  );
}
