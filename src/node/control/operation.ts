// An operation is work on members or partitions that takes several requests. It has one deadline, from which the limits of its
// requests and pauses follow.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { isConnected } from '../peers/table.ts';
import type { Partition } from '../replica/state/partition.ts';
import { nowMs } from '../shared/context.ts';
import { formingReason } from '../shared/forming-reason.ts';
import type { WaitLimits } from '../shared/wait.ts';
import { waited } from '../shared/wait.ts';
import type { Control } from './state/context.ts';

/** A running call. */
export interface Operation {
  readonly control: Control;
  readonly limits: WaitLimits;
  /** Before that, the partitions are only asked for their members. */
  readonly isChanging: boolean;
}

type Limited = Pick<Operation, 'control' | 'limits'>;

/** Election timeouts after which work without a caller ends, to tell why it waits and to begin again. */
const backgroundElections = 10;

/** A call that the node makes by itself. */
export function backgroundOperation(control: Control, signal?: AbortSignal): Operation {
  const deadlineMs = nowMs(control) + backgroundElections * control.settings.electionMs;
  return { control, limits: { deadlineMs, signal }, isChanging: true };
}

/** The limits of one write within the call. */
export function writeLimits(operation: Limited): WaitLimits {
  return within(operation, operation.control.settings.proposalTimeoutMs);
}

/** The limits of one question within the call. */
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
export async function pause(
  operation: Operation,
  partition: Partition,
  reason: string,
): Promise<void> {
  const { control, limits } = operation;
  const { tickMs, electionMs, clock } = control.settings;
  const restMs = Math.max(0, limits.deadlineMs - nowMs(control));
  const pauseMs = Math.min(restMs, Math.max(tickMs, electionMs / 10));
  await waited<void>(limits, (wait) => {
    clock.setTimer(pauseMs, () => wait.succeed());
  });
  if (isOver(operation)) throw timedOut(operation, partition, reason);
  checkRunning(control);
}

/** A node that has stopped has no timer any more, which would end a wait. */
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

export function isOver({ control, limits }: Operation): boolean {
  return nowMs(control) >= limits.deadlineMs;
}

export function timedOut(
  { control, isChanging }: Operation,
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
