// Checks what all calls of a node have in common: their options, their time limits, and that the
// node is open.

import { KommanderError, withoutEffect } from '../../base/errors.ts';
import { hashEnd } from '../../cluster/hash-ranges.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { ReplicateOptions, WaitOptions } from './api/calls.ts';
import { badArgument } from './bad-argument.ts';
import { nowMs, type Shared } from './context.ts';
import type { WaitLimits } from './wait.ts';

export const noOptions = {};

/** Checks options from JavaScript. As in `fetch`, null means none. @throws INVALID_ARGUMENT */
export function checkedOptions<Options extends ReplicateOptions>(
  options: Options | null | undefined,
): Partial<Options> {
  if (options === undefined || options === null) return noOptions;
  if (typeof options !== 'object') throw badArgument('options', options);
  const { forward, signal } = options;
  if (forward !== undefined && typeof forward !== 'boolean') throw badArgument('forward', forward);
  const isSignal = typeof signal?.aborted === 'boolean' && 'addEventListener' in signal;
  if (!isSignal && (signal ?? undefined) !== undefined) throw badArgument('signal', signal);
  return options;
}

/** @throws INVALID_ARGUMENT */
export function limitsOf(
  shared: Shared,
  options: WaitOptions,
  defaultMs: number = shared.settings.proposalTimeoutMs,
): WaitLimits {
  const { timeoutMs = defaultMs, signal } = options;
  const isTime = typeof timeoutMs === 'number' && timeoutMs >= 1 && timeoutMs <= 2_147_483_647;
  if (!isTime) throw badArgument('timeoutMs', timeoutMs);
  return { deadlineMs: nowMs(shared) + timeoutMs, signal: signal ?? undefined };
}

/** A deadline `ms` from now, without an abort signal, for the library's internal waits. */
export function limitsIn(
  shared: Shared,
  ms: number = shared.settings.proposalTimeoutMs,
): WaitLimits {
  return { deadlineMs: nowMs(shared) + ms, signal: undefined };
}

/** The default time for all attempts of a request that may be retried. */
export function retryingMs({ settings }: Shared): number {
  return retryingMsOf(settings.proposalTimeoutMs);
}

export function retryingMsOf(proposalTimeoutMs: number): number {
  return Math.min(6 * proposalTimeoutMs, 2_147_483_647);
}

/** @throws NODE_CLOSED, or why the node has failed */
export function checkOpen(shared: Shared): void {
  if (shared.node.failure !== undefined) throw withoutEffect(shared.node.failure);
  if (shared.node.state === 'forming' || shared.node.state === 'running') return;
  throw nodeClosed(shared.settings.nodeId);
}

export function nodeClosed(nodeId: NodeId): KommanderError {
  return new KommanderError('this node is closing or closed; the call had no effect', {
    code: 'NODE_CLOSED',
    details: { nodeId },
    mayHaveCommitted: false,
  });
}

/** The milliseconds until the deadline, at least 1. */
export function restMs(shared: Shared, { deadlineMs }: WaitLimits): number {
  return Math.max(1, Math.floor(deadlineMs - nowMs(shared)));
}

/** Checks the option `at` of a split or merge. @throws INVALID_ARGUMENT */
export function checkedHash(at: number | undefined): number | undefined {
  if (at === undefined || (Number.isInteger(at) && at >= 0 && at < hashEnd)) return at;
  throw badArgument('at', `${at} is not a hash, 0 to ${hashEnd - 1}`);
}
