// Finds and asks the leader of a partition for a call that changes members. Any node of the cluster can do this, with or
// without a replica. Everything ends at the call's deadline, and attempts are separated by pauses.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { unknownPartition } from '../../../cluster/map-commands.ts';
import type { PartitionMembers } from '../../../cluster/member-plan.ts';
import { isRetired } from '../../../cluster/partition-map.ts';
import type { NodeId, ProposeResponseItem } from '../../../ports/transport.ts';
import { connectedIds, isConnected } from '../../peers/table.ts';
import { searchLeader } from '../../replica/leadership/leader-calls.ts';
import {
  answerAsLeader,
  answerIn,
  encodeLeaderQuestion,
  type LeaderAnswer,
  type LeaderQuestion,
} from '../../replica/membership/members-answer.ts';
import { sendProposal } from '../../replica/proposals/proposals.ts';
import type { Partition } from '../../replica/state/partition.ts';
import { systemProposal } from '../../replica/state/proposals.ts';
import { nowMs } from '../../shared/context.ts';
import { systemTypes } from '../../shared/formats/system-types.ts';
import { formingReason } from '../../shared/forming-reason.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';
import type { Control } from '../state/context.ts';

/** A running call. */
export interface Call {
  readonly control: Control;
  readonly limits: WaitLimits;
  /** Before that, the partitions are only asked for their members. */
  readonly isChanging: boolean;
}

type Limited = Pick<Call, 'control' | 'limits'>;

/** The present members, and the node that leads them. */
export interface Found extends Pick<PartitionMembers, 'partitionId'>, LeaderAnswer {
  readonly leader: NodeId;
}

/** Election timeouts after which work without a caller ends, to tell why it waits and to begin again. */
const backgroundElections = 10;

/** A call that the node makes by itself. */
export function backgroundCall(control: Control, signal?: AbortSignal): Call {
  const deadlineMs = nowMs(control) + backgroundElections * control.settings.electionMs;
  return { control, limits: { deadlineMs, signal }, isChanging: true };
}

/** The limits of one write within the call. */
export function writeLimits(call: Limited): WaitLimits {
  return within(call, call.control.settings.proposalTimeoutMs);
}

/** The limits of one question within the call. */
export function roundTripLimits(call: Limited): WaitLimits {
  return within(call, 2 * call.control.settings.electionMs);
}

function within(
  { control, limits: { deadlineMs, signal } }: Limited,
  timeoutMs: number,
): WaitLimits {
  return { deadlineMs: Math.min(deadlineMs, nowMs(control) + timeoutMs), signal };
}

export const moreSteps = 'not all steps are made';

/**
 * Asks the leader for the members, and first for the leader where this node does not know it.
 *
 * @param options `missing` is what the change waits for: the reason when there is no time left for this question
 */
export async function findMembers(
  call: Call,
  partition: Partition,
  options: { readonly missing?: string | undefined; readonly settles?: boolean } = {},
): Promise<Found> {
  const { control } = call;
  const { missing = moreSteps, settles = false } = options;
  const { replicas, peers } = control;
  let isFirst = true;
  /** The last answer in the present search. */
  let miss: NoAnswer | undefined;
  const ask = async (nodeId: NodeId): Promise<Found> => {
    // While no node knows a leader that can be asked, an election needs time.
    if (miss !== undefined && !isAskable(control, miss.leader))
      await pause(call, partition, miss.reason);
    checkSearchable(control, partition);
    const heard = await askLeader(call, partition, nodeId, { settles, successor: undefined });
    if ('voters' in heard) return heard;
    if (isFirst && call.isChanging && isOver(call)) throw timedOut(call, partition, missing);
    isFirst = false;
    miss = heard;
    // The search goes on after silence too: a node that was removed may know an earlier leader for ever.
    const details = { partitionId: partition.id, leader: heard.leader };
    throw new KommanderError(heard.reason, { code: 'NOT_LEADER', details });
  };
  for (; ; miss = undefined) {
    checkSearchable(control, partition);
    try {
      return await searchLeader(replicas, partition, connectedIds(peers), ask);
    } catch (error) {
      if (!isKommanderError(error, 'NO_LEADER') && !isKommanderError(error, 'NOT_LEADER'))
        throw error;
    }
    if (isFirst && call.isChanging && isOver(call)) throw timedOut(call, partition, missing);
    await pause(call, partition, miss?.reason ?? 'no other node is connected');
  }
}

function isAskable({ settings, peers }: Control, nodeId: NodeId | undefined): boolean {
  return nodeId !== undefined && (nodeId === settings.nodeId || isConnected(peers, nodeId));
}

/** @throws NODE_CLOSED, UNKNOWN_PARTITION */
function checkSearchable(control: Control, { id }: Partition): void {
  checkRunning(control);
  if (isRetired(control.cluster.map, id)) throw unknownPartition(control.cluster.map, id);
}

/** Why a node did not tell the members, and which leader it knows. */
interface NoAnswer {
  readonly reason: string;
  readonly leader?: NodeId | undefined;
}

/** @throws MEMBERSHIP_REFUSED the node does not know the question */
export async function askLeader(
  call: Call,
  partition: Partition,
  asked: NodeId,
  question: LeaderQuestion,
): Promise<Found | NoAnswer> {
  const { control } = call;
  const limits = roundTripLimits(call);
  let response: ProposeResponseItem;
  try {
    if (asked === control.settings.nodeId)
      return foundAt(
        asked,
        partition,
        await answerAsLeader(control.replicas, partition, question, limits),
      );
    response = await waited<ProposeResponseItem>(limits, (wait) => {
      const data = encodeLeaderQuestion(question);
      sendProposal(
        control.replicas,
        partition,
        systemProposal(systemTypes.members, data, { kind: 'response', wait }),
        asked,
      );
    });
  } catch (error) {
    return { reason: transientReason(error) };
  }
  const answer = answerIn(response);
  if (answer !== undefined) return foundAt(asked, partition, answer);
  if (response.refused?.code === 'RESERVED_TYPE') throw earlierVersion(partition, asked);
  const { message: reason = `"${asked}" gave no answer`, details } = response.refused ?? {};
  return { reason, leader: typeof details?.leader === 'string' ? details.leader : undefined };
}

export function earlierVersion({ id }: Partition, nodeId: NodeId): KommanderError {
  const reason = `"${nodeId}" runs an earlier version, which cannot do this: upgrade all nodes first`;
  return new KommanderError(`the members cannot be changed now: ${reason}`, {
    code: 'MEMBERSHIP_REFUSED',
    details: { partitionId: id, reason },
  });
}

function foundAt(leader: NodeId, { id: partitionId }: Partition, answer: LeaderAnswer): Found {
  return { partitionId, leader, ...answer };
}

/**
 * The message of an error that another attempt may not meet. That includes UNKNOWN_NODE: a leader may not have heard of a new node yet.
 *
 * @throws any other error
 */
export function transientReason(error: unknown): string {
  if (isKommanderError(error) && (error.retryable || error.code === 'UNKNOWN_NODE'))
    return error.message;
  throw error;
}

/**
 * Lets a part of an election timeout pass.
 *
 * @param reason what is missing, for the error when the time is over
 * @throws MEMBERSHIP_TIMEOUT, NO_LEADER the time is over
 * @throws ABORTED, NODE_CLOSED
 */
export async function pause(call: Call, partition: Partition, reason: string): Promise<void> {
  const { control, limits } = call;
  const { tickMs, electionMs, clock } = control.settings;
  const restMs = Math.max(0, limits.deadlineMs - nowMs(control));
  const pauseMs = Math.min(restMs, Math.max(tickMs, electionMs / 10));
  await waited<void>(limits, (wait) => {
    clock.setTimer(pauseMs, () => wait.succeed());
  });
  if (isOver(call)) throw timedOut(call, partition, reason);
  checkRunning(control);
}

/** A node that has stopped has no timer any more, which would end a wait. */
function checkRunning(control: Control): void {
  const { nodeId } = control.settings;
  if (control.node.state === 'forming' || control.node.state === 'running') return;
  throw (
    control.node.failure ??
    new KommanderError('this node closes; what was done stays, call another node to continue', {
      code: 'NODE_CLOSED',
      details: { nodeId },
    })
  );
}

export function isOver({ control, limits }: Call): boolean {
  return nowMs(control) >= limits.deadlineMs;
}

export function timedOut(
  { control, isChanging }: Call,
  { id }: Partition,
  reason: string,
): KommanderError {
  const lost = [...control.peers.replicaIds.keys()].filter(
    (nodeId) => nodeId !== control.settings.nodeId && !isConnected(control.peers, nodeId),
  );
  const why =
    formingReason(control) ??
    (lost.length === 0
      ? reason
      : `${lost.join(', ')} cannot be reached, and a majority of the voters must run`);
  return isChanging
    ? new KommanderError(
        `the members of partition ${id} are not the wanted ones yet: ${reason}; what was done stays, call again to continue`,
        { code: 'MEMBERSHIP_TIMEOUT', details: { partitionId: id, reason } },
      )
    : new KommanderError(
        `no leader of partition ${id} told its members in time: ${why}; nothing was changed, try again`,
        { code: 'NO_LEADER', details: { partitionId: id } },
      );
}
