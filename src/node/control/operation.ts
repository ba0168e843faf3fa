// An operation is work on members or partitions that takes several requests. It has one deadline,
// from which the limits of its requests and pauses follow.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import type { NodeId } from '../../ports/node-id.ts';
import { formingReason, pauseFor, takesCalls } from '../peers/index.ts';
import type { Partition } from '../replica/index.ts';
import {
  absenceReason,
  isLeading,
  LocalOrigin,
  partitionOf,
  submitProposal,
  systemProposal,
  unreachableVoters,
} from '../replica/index.ts';
import type { CommitResult, WaitLimits } from '../shared/index.ts';
import { badArgument, limitsOf, nowMs, waited } from '../shared/index.ts';
import type { Control } from './state/context.ts';

/** An operation under way, for a caller or for the node itself. */
export interface Operation {
  readonly control: Control;
  readonly limits: WaitLimits;
  /**
   * False while the operation only asks partitions for their members. A timeout then says that
   * nothing was changed.
   */
  readonly isChanging: boolean;
}

type Limited = Pick<Operation, 'control' | 'limits'>;

/**
 * Election timeouts after which an operation without a caller ends, so that the node can log the
 * obstacle and begin again.
 */
const backgroundElections = 10;

/** An operation that the node begins by itself. */
export function backgroundOperation(control: Control, signal?: AbortSignal): Operation {
  const deadlineMs = nowMs(control) + backgroundElections * control.settings.electionMs;
  return { control, limits: { deadlineMs, signal }, isChanging: true };
}

/**
 * For the checks before a change. They get only the timeout of one write, not the minutes of the
 * whole call. So if a partition has no leader, the call fails soon, and before anything is changed.
 */
export function checksOf(operation: Limited): Operation {
  return { control: operation.control, limits: writeLimits(operation), isChanging: false };
}

/** The limits of one write within the operation. */
export function writeLimits(operation: Limited): WaitLimits {
  return within(operation, operation.control.settings.proposalTimeoutMs);
}

/** The limits of one request and its response within the operation. */
export function roundTripLimits(operation: Limited): WaitLimits {
  return within(operation, 2 * operation.control.settings.electionMs);
}

function within(
  { control, limits: { deadlineMs, signal } }: Limited,
  timeoutMs: number,
): WaitLimits {
  return { deadlineMs: Math.min(deadlineMs, nowMs(control) + timeoutMs), signal };
}

/**
 * Returns the message of a transient error. That includes UNKNOWN_NODE: a leader
 * may not have heard of a new node yet.
 *
 * @throws any other error
 */
export function transientReason(error: unknown): string {
  if (isKommanderError(error) && (error.retryable || error.code === 'UNKNOWN_NODE'))
    return error.message;
  throw error;
}

/**
 * Waits a tenth of an election timeout before the operation's next step. Unlike `backOff`, the
 * pause neither grows nor ends at a new map.
 *
 * @param reason what is missing, for the timeout error
 * @throws MEMBERSHIP_TIMEOUT, NO_LEADER the operation has timed out
 * @throws ABORTED, NODE_CLOSED
 */
export async function pause(
  operation: Operation,
  partition: Partition,
  reason: string,
): Promise<void> {
  const { control, limits } = operation;
  const { tickMs, electionMs } = control.settings;
  await pauseFor(control, limits, Math.max(tickMs, electionMs / 10));
  if (isPastDeadline(operation)) throw timedOut(operation, partition, reason);
  checkRunning(control);
}

/** Throws if the node has stopped: without its timer, nothing would end a wait. */
export function checkRunning(control: Control): void {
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

export function isPastDeadline({ control, limits }: Operation): boolean {
  return nowMs(control) >= limits.deadlineMs;
}

export function timedOut(
  { control, isChanging }: Operation,
  { id }: Partition,
  reason: string,
): KommanderError {
  const absence = absenceReason(control.replicas, id);
  const why =
    formingReason(control.peers) ?? absence ?? unreachableVoters(control.replicas, id) ?? reason;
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

/** Partition 0, which holds the roster and the map. */
export function systemPartition({ replicas }: Control): Partition {
  return partitionOf(replicas, 0);
}

export function leadsSystem(control: Control): boolean {
  return isLeading(control.replicas, systemPartition(control));
}

/** Whether the node is this one, or a peer that takes calls. */
export function isCallable({ settings, peers }: Control, nodeId: NodeId): boolean {
  return nodeId === settings.nodeId || takesCalls(peers, nodeId);
}

/**
 * Appends an entry of the library to a partition that this node leads, and waits until it is
 * applied.
 * @throws as a write
 */
export function commitAsLeader(
  { replicas }: Control,
  partition: Partition,
  { type, data }: { readonly type: string; readonly data: Uint8Array },
): Promise<CommitResult> {
  return waited(limitsOf(replicas, {}), (wait) =>
    submitProposal(replicas, partition, systemProposal(type, data, new LocalOrigin(wait), false)),
  );
}

/** The option `plan`: only the steps are wanted. @throws INVALID_ARGUMENT */
export function checkedPlan({ plan = false }: { readonly plan?: unknown }): boolean {
  if (typeof plan !== 'boolean') throw badArgument('plan', plan);
  return plan;
}
