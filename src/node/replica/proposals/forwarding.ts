// Sends proposals to the leader, and the leader's answers: the index and term of the first entry,
// or an error with its code. Writes, checkpoints, readmissions and membership changes all go this
// way. A proposal is sent only once, because it may have been appended although the answer was
// lost. `forwarded.ts` receives the proposals and the answers.
//
// The writes of one turn of the main loop share a message, so a full queue on the leader refuses
// them together.

import { varintBytes } from '../../../base/bytes.ts';
import type { ErrorCode, KommanderError } from '../../../base/errors.ts';
import { Lane, type NodeId, type ProposeResponseItem } from '../../../ports/transport.ts';
import {
  alwaysFittingBytes,
  exceededFrameLimit,
  itemBytesMax,
  noteForwarded,
  smallestFrameLimit,
  writeExceedsFrame,
} from '../../peers/index.ts';
import { encodePayload, takeRequestId } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Forwarded, PeerOrigin, Proposal } from '../state/proposals.ts';
import { proposalDropped } from './errors.ts';

/**
 * The most entries in a message that several callers share. All of them must fit into the leader's
 * queue.
 */
export const sharedEntriesMax = 64;
/** The most bytes that the tag and the length of a payload take in a frame. */
const lengthBytesMax = 6;

/**
 * Forwards proposals in their order. Plain writes share messages, which the leader takes as it
 * would take one list.
 */
export function forwardAll(
  replicas: Replicas,
  partition: Partition,
  proposals: readonly Proposal[],
  leader: NodeId,
): void {
  let [from, entryCount, bytes] = [0, 0, 0];
  for (let at = 0; at < proposals.length; at++) {
    const proposal = proposals[at] as Proposal;
    const next = proposals[at + 1];
    entryCount += proposal.entryCount;
    bytes += proposal.bytes;
    const isJoined =
      next !== undefined &&
      mayShare(proposal, next) &&
      fitsOneMessage(replicas, entryCount + next.entryCount, bytes + next.bytes);
    if (isJoined) continue;
    forward(replicas, partition, { leader, proposals: proposals.slice(from, at + 1) });
    [from, entryCount, bytes] = [at + 1, 0, 0];
  }
}

/** Whether writes of several callers with this total size may share one message. */
export function fitsOneMessage(
  { settings, peers }: Replicas,
  entryCount: number,
  bytes: number,
): boolean {
  const { queuedEntriesMax, queuedBytesMax, appendBytesMax } = settings;
  if (entryCount > Math.min(sharedEntriesMax, queuedEntriesMax / 4)) return false;
  if (bytes > Math.min(appendBytesMax, queuedBytesMax / 4)) return false;
  // A write that is too large for some member's frames must be refused alone.
  const sentBytes = bytes + entryCount * lengthBytesMax;
  if (sentBytes <= alwaysFittingBytes) return true;
  return sentBytes <= itemBytesMax(smallestFrameLimit(peers, peers.table.keys()));
}

/** Why a proposal cannot be sent to the leader; undefined if it fits into a frame. */
export function frameRefusal(
  { peers }: Replicas,
  proposal: Proposal,
  leader: NodeId,
): KommanderError | undefined {
  let { bytes } = proposal;
  if (bytes + proposal.entryCount * lengthBytesMax <= alwaysFittingBytes) return undefined;
  for (const { byteLength } of proposal.payloads) bytes += 1 + varintBytes(byteLength);
  const limit = exceededFrameLimit(peers, leader, bytes);
  return limit && writeExceedsFrame(bytes, limit);
}

function mayShare(first: Proposal, second: Proposal): boolean {
  return isPlain(first) && isPlain(second) && first.rangeVersion === second.rangeVersion;
}

function isPlain({ systemType, request }: Proposal): boolean {
  return systemType === undefined && request === undefined;
}

/**
 * Sends one message. Its callers wait for the leader's answer, then until their entries are
 * applied.
 */
export function forward(replicas: Replicas, partition: Partition, forwarded: Forwarded): void {
  const { leader, proposals } = forwarded;
  const requestId = takeRequestId(replicas.node);
  const payloads: Uint8Array[] = [];
  for (const { origin, payloads: proposalPayloads } of proposals) {
    for (const payload of proposalPayloads) payloads.push(encodePayload(payload));
    if (origin.kind === 'peer') continue;
    origin.wait.mayTakeEffect = true;
    origin.wait.trace?.forwarded(leader);
  }
  partition.proposals.forwarded.set(requestId, forwarded);
  noteForwarded(replicas.peers, leader);
  replicas.peers.outbox.queue(leader, Lane.bulk, {
    kind: 'propose',
    partitionId: partition.id,
    requestId,
    payloads,
    rangeVersion: proposals[0]?.rangeVersion || undefined,
  });
}

/** Errors that also apply to the caller on the forwarding node. */
const forwardedErrors: ReadonlySet<ErrorCode> = new Set([
  'QUEUE_FULL',
  'DISK_FULL',
  'RESERVED_TYPE',
  'ENTRY_TOO_LARGE',
  'INVALID_ARGUMENT',
  'UNKNOWN_NODE',
  'MEMBERSHIP_REFUSED',
  'PARTITION_MOVED',
  'PROPOSAL_DROPPED',
  'TOO_MANY_SESSIONS',
  'TOO_MANY_TICKETS',
  'UPGRADE_NEEDED',
]);

/**
 * Answers the node that has forwarded a proposal. The answer uses the bulk lane, ahead of the
 * entries, so that node learns the index before it applies the entry.
 */
export function answerForwarded(
  { peers }: Replicas,
  { id: partitionId }: Pick<Partition, 'id'>,
  { peer, requestId }: PeerOrigin,
  { appended, refused }: Partial<Pick<ProposeResponseItem, 'appended' | 'refused'>>,
): void {
  const item = { kind: 'proposeResponse', partitionId, requestId, appended, refused } as const;
  peers.outbox.queue(peer, Lane.bulk, item);
}

export function answerRefusal(
  replicas: Replicas,
  partition: Pick<Partition, 'id'>,
  origin: PeerOrigin,
  error: KommanderError,
): void {
  // An error that stops this node does not concern the caller: its write was not accepted, and it
  // may try again.
  const { code, message, details } = forwardedErrors.has(error.code)
    ? error
    : proposalDropped(partition);
  answerForwarded(replicas, partition, origin, { refused: { code, message, details } });
}
