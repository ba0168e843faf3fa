// Receives proposals that other nodes forward to this one, and the answers to those that this node
// has forwarded.

import { must } from '../../../base/assert.ts';
import { utf8Text } from '../../../base/bytes.ts';
import { KommanderError, UntypedKommanderError } from '../../../base/errors.ts';
import { clientError } from '../../../base/http-errors.ts';
import { decodeMembershipChanges } from '../../../cluster/membership-changes.ts';
import { decodeRoster } from '../../../cluster/roster.ts';
import { decodeReadmission } from '../../../cluster/system-state.ts';
import type { Frame, NodeId, ProposeItem, ProposeResponseItem } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { OutgoingPayload, SessionRequest } from '../../shared/index.ts';
import {
  decodeSessionRequest,
  isReserved,
  limitsIn,
  outgoingPayloadFrom,
  systemTypes,
  typeText,
} from '../../shared/index.ts';
import { answerAsLeader, decodeMembersRequest } from '../membership/members-answer.ts';
import { partitionMoved } from '../range-versions.ts';
import { leaderNode } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { type PeerOrigin, Proposal } from '../state/proposals.ts';
import { isDiskFull } from '../storage/queue.ts';
import { scheduleTurn } from '../turns.ts';
import { failWithOutcome, uncountProposal } from './counts.ts';
import { diskFull, outcomeUnknown, proposalDropped } from './errors.ts';
import { answerForwarded, answerRefusal } from './forwarding.ts';
import { awaitApplied, refuseProposal, submitProposal } from './proposals.ts';

/** Handles a proposal that another node has forwarded. */
export function handlePropose(
  replicas: Replicas,
  partition: Partition,
  peer: NodeId,
  item: ProposeItem,
): void {
  const origin = { kind: 'peer', peer, requestId: item.requestId } as const;
  const payloads = item.payloads.map(outgoingPayloadFrom);
  const isBatch = payloads.length > 1;
  const { rangeVersion } = item;
  const request = isBatch ? undefined : sessionRequestIn(payloads[0]);
  const proposal = new Proposal(payloads, {
    isBatch,
    mayForward: false,
    origin,
    rangeVersion,
    request,
  });
  try {
    // The peer's program would take this error for a verdict on its own saved state.
    if (partition.stopError?.code === 'ENTRIES_COMPACTED') throw proposalDropped(partition);
    if (partition.stopError !== undefined) throw partition.stopError;
    if (partition.raft.transferee !== undefined) {
      throw isDiskFull(replicas) ? diskFull(replicas, partition) : proposalDropped(partition);
    }
    if (request === undefined) checkForwarded(replicas, partition, proposal);
    else checkForwardedSizes(replicas, request.commands);
    if (proposal.systemType === systemTypes.members)
      answerMembers(replicas, partition, origin, payloads);
    else submitProposal(replicas, partition, proposal);
  } catch (error) {
    if (!(error instanceof KommanderError)) throw error;
    answerRefusal(replicas, partition, origin, error);
    scheduleTurn(replicas);
  }
}

/**
 * Answers a request for the members (`membership/members-answer.ts`).
 * @throws MalformedBytesError
 */
function answerMembers(
  replicas: Replicas,
  partition: Partition,
  origin: PeerOrigin,
  [payload]: readonly OutgoingPayload[],
): void {
  const request = decodeMembersRequest(must(payload, 'a request has a payload').data);
  // A response has no field for a result, so the members travel in the details of a refusal.
  const respond = ({
    code,
    message,
    details,
  }: NonNullable<ProposeResponseItem['refused']>): void => {
    answerForwarded(replicas, partition, origin, { refused: { code, message, details } });
    scheduleTurn(replicas);
  };
  answerAsLeader(replicas, partition, request, limitsIn(replicas)).then(
    (members) =>
      respond({ code: 'MEMBERSHIP_REFUSED', message: 'only asked', details: { ...members } }),
    (error: unknown) => respond(clientError(error)),
  );
}

/** @throws MalformedBytesError */
function sessionRequestIn(payload: OutgoingPayload | undefined): SessionRequest | undefined {
  if (payload === undefined || !isReserved(payload)) return undefined;
  const { type, data } = payload;
  return typeText(type, 0, type.byteLength) === systemTypes.sessionTable
    ? decodeSessionRequest(data)
    : undefined;
}

/** Refuses a proposal for a partition that this node does not have yet, or no longer has. */
export function refuseStray(
  replicas: Replicas,
  peer: NodeId,
  { partitionId: id, requestId }: ProposeItem,
): void {
  answerRefusal(replicas, { id }, { kind: 'peer', peer, requestId }, partitionMoved(id));
  scheduleTurn(replicas);
}

/**
 * Repeats the checks of the forwarding node: an entry that this release cannot apply would stop
 * every replica.
 *
 * @throws MalformedBytesError
 */
function checkForwarded(replicas: Replicas, partition: Partition, proposal: Proposal): void {
  const { payloads } = proposal;
  for (const payload of payloads) {
    const type = isReserved(payload) ? utf8Text(payload.type) : undefined;
    if (type === undefined) continue;
    if (payloads.length > 1 || !isKnown(partition, type, payload.data)) {
      throw new KommanderError(
        `the entry type "${type}" is reserved for the library; choose another type`,
        {
          code: 'RESERVED_TYPE',
          details: { type },
        },
      );
    }
  }
  if (proposal.systemType === undefined) checkForwardedSizes(replicas, payloads);
}

/** @throws ENTRY_TOO_LARGE */
export function checkForwardedSizes(
  replicas: Replicas,
  entries: readonly { readonly data: Uint8Array }[],
): void {
  const { entryBytesMax } = replicas.settings;
  const tooLong = entries.find(({ data }) => data.byteLength > entryBytesMax);
  if (tooLong === undefined) return;
  const bytes = tooLong.data.byteLength;
  throw new KommanderError(
    `the data has ${bytes} bytes, but the limit of the leader is ${entryBytesMax}; split it, or raise the limit entryBytesMax on all nodes`,
    { code: 'ENTRY_TOO_LARGE', details: { bytes, bytesMax: entryBytesMax, entryBytesMax } },
  );
}

/** Whether this release accepts this kind of library proposal. @throws MalformedBytesError */
function isKnown({ id }: Partition, type: string, data: Uint8Array): boolean {
  switch (type) {
    case systemTypes.checkpoint:
    case systemTypes.members:
      return true;
    case systemTypes.membership:
      decodeMembershipChanges(data);
      return true;
    case systemTypes.readmission:
      if (id === 0) decodeReadmission(data);
      return id === 0;
    case systemTypes.roster:
      if (id === 0) decodeRoster(data);
      return id === 0;
    default:
      return false;
  }
}

/** Handles the leader's response to forwarded proposals. */
export function handleProposeResponse(
  replicas: Replicas,
  partition: Partition,
  item: ProposeResponseItem,
): void {
  const { appended } = item;
  let entryCount = 0;
  for (const proposal of takeForwarded(partition, item.requestId)) {
    const firstIndex = (appended?.firstIndex ?? 0) + entryCount;
    entryCount += proposal.entryCount;
    if (proposal.origin.kind === 'response') {
      uncountProposal(partition, proposal);
      proposal.origin.wait.succeed(item);
    } else if (appended === undefined) {
      failWithOutcome(partition, proposal, refusalOf(partition, proposal, item));
    } else if (firstIndex <= partition.applyState.lastApplied) {
      // The entries arrived from another leader before this response. They are applied, but their
      // results are gone.
      const error = outcomeUnknown(partition, 'its result is no longer available');
      refuseProposal(replicas, partition, proposal, error);
    } else awaitApplied(partition, proposal, firstIndex, appended.term);
  }
}

function takeForwarded({ proposals }: Partition, requestId: number): readonly Proposal[] {
  const taken = proposals.forwarded.get(requestId)?.proposals ?? [];
  proposals.forwarded.delete(requestId);
  return taken;
}

function refusalOf(
  partition: Partition,
  { request, payloads }: Proposal,
  { refused }: ProposeResponseItem,
): KommanderError {
  const { code, message, details } = must(refused, 'a response has a position or an error');
  const fits = ({ data }: OutgoingPayload): boolean => data.byteLength <= Number(details.bytesMax);
  if (code === 'ENTRY_TOO_LARGE' && request === undefined && payloads.every(fits)) {
    return new KommanderError(
      'this write was forwarded together with one that is too large for the leader; nothing was written, try again, and give all nodes the same entryBytesMax',
      { code: 'PROPOSAL_DROPPED', details: { partitionId: partition.id } },
    );
  }
  return new UntypedKommanderError(message, { code, details });
}

/** Fails forwarded writes that were not sent. */
export function failUnsent(replicas: Replicas, peer: NodeId, items: Frame['items']): void {
  for (const item of items) {
    if (item.kind !== 'propose') continue;
    const partition = replicas.partitions.get(item.partitionId);
    if (partition === undefined) continue;
    // If the frame had several items, a part of it may have been sent anyway.
    for (const proposal of takeForwarded(partition, item.requestId))
      failWithOutcome(
        partition,
        proposal,
        notForwarded(peer, item.partitionId, items.length === 1),
      );
  }
}

function notForwarded(peer: NodeId, partitionId: PartitionId, isWhole: boolean): KommanderError {
  const outcome = isWhole ? 'nothing was written, try again' : 'it may have been written';
  return new KommanderError(
    `the write could not be forwarded to the leader "${peer}": it is not reachable or its queue is full; ${outcome}`,
    {
      code: isWhole ? 'PROPOSAL_DROPPED' : 'OUTCOME_UNKNOWN',
      details: { partitionId, leader: peer },
    },
  );
}

/**
 * Fails the writes that `peer` has not answered after its connection was lost. They may have been
 * appended.
 */
export function failForwardsTo(replicas: Replicas, partition: Partition, peer: NodeId): void {
  const why = `the connection to the leader "${peer}" was lost`;
  for (const [requestId, { leader }] of partition.proposals.forwarded) {
    if (leader !== peer) continue;
    for (const proposal of takeForwarded(partition, requestId))
      refuseProposal(replicas, partition, proposal, outcomeUnknown(partition, why));
  }
}

/**
 * Fails the deduplicated writes that a former leader has not answered, so that they are retried at
 * the new leader. The former one may be silent for long. Other writes cannot be retried safely, and
 * keep waiting for its answer.
 */
export function failForwardsToFormer(replicas: Replicas, partition: Partition): void {
  const currentLeader = leaderNode(replicas, partition);
  if (currentLeader === undefined) return;
  for (const [requestId, { leader, proposals }] of partition.proposals.forwarded) {
    if (leader === currentLeader || proposals.some(({ request }) => request === undefined))
      continue;
    const why = `"${leader}" has lost the leadership, and has not answered`;
    for (const proposal of takeForwarded(partition, requestId))
      refuseProposal(replicas, partition, proposal, outcomeUnknown(partition, why));
  }
}
