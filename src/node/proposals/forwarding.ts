// Sends proposals to the leader, and the leader's answers: the index and term of the first entry, or an error with its code.
// Writes, checkpoints, readmissions and membership changes all go this way. A proposal is sent once: when the answer is lost
// it may have been appended, so it is not sent again. `forwarded.ts` receives both.

import type { ErrorCode, KommanderError } from '../../base/errors.ts';
import { Lane, type NodeId } from '../../ports/transport.ts';
import type { Host } from '../host.ts';
import type { Partition } from '../partition.ts';
import { encodePayload } from './payload.ts';
import type { PeerOrigin, Position, Proposal } from './proposal.ts';
import { dropped } from './proposal-errors.ts';

/** Forwards a proposal. Its caller waits for the leader's answer, then until the entries are applied. */
export function forward(
  host: Host,
  partition: Partition,
  proposal: Proposal,
  leader: NodeId,
): void {
  const requestId = host.nextRequestId;
  host.nextRequestId += 1;
  proposal.forwardedTo = leader;
  if (proposal.origin.kind !== 'peer') {
    proposal.origin.wait.mayTakeEffect = true;
    proposal.origin.wait.trace?.forwarded(leader);
  }
  partition.proposals.forwarded.set(requestId, proposal);
  host.outbox.queue(leader, Lane.bulk, {
    kind: 'propose',
    partitionId: partition.id,
    requestId,
    payloads: proposal.payloads.map(encodePayload),
    rangeVersion: proposal.rangeVersion || undefined,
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
 * Uses the bulk lane, ahead of the entries: the other node learns the index before it applies it.
 */
export function answerAppended(
  host: Host,
  partition: Partition,
  { peer, requestId }: PeerOrigin,
  appended: Position,
): void {
  host.outbox.queue(peer, Lane.bulk, {
    kind: 'proposeResponse',
    partitionId: partition.id,
    requestId,
    appended,
    refused: undefined,
  });
}

export function answerRefusal(
  host: Host,
  partition: Pick<Partition, 'id'>,
  origin: PeerOrigin,
  error: KommanderError,
): void {
  // An error that stops this node does not concern the caller: its write was not accepted, and it may try again.
  const { code, message, details } = forwardedErrors.has(error.code) ? error : dropped(partition);
  host.outbox.queue(origin.peer, Lane.bulk, {
    kind: 'proposeResponse',
    partitionId: partition.id,
    requestId: origin.requestId,
    appended: undefined,
    refused: { code, message, details },
  });
}
