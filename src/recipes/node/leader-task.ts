// A task that runs on the leader of the partition. Leadership alone cannot keep two runs apart: a
// new leader is elected while the old one still works. So the task also holds a lock, which is
// released only when the run has ended.

import * as v from 'valibot';
import { pollMs } from '../calls/context.ts';
import { waitFor } from '../calls/state-waits.ts';
import type { Lease } from '../leases/lease.ts';
import type { LeaseOptions } from '../leases/request.ts';
import { errorText, onAbort, sleep } from '../library.ts';
import { type Lock, lockOf } from '../locks/lock.ts';
import { optionsCheck } from '../operation.ts';
import { announceLeaderTask } from './own-methods.ts';
import type { NodeContext } from './partition.ts';

/**
 * Works until `signal` is aborted. The run has ended when that has happened and the returned
 * promise has settled. Two runs never overlap if each ends within `leaseMs / 4` of the time at
 * which its signal is due, pauses of the process included, and no monotonic clock is more than 9 %
 * faster than another.
 */
export type Task = (run: Pick<Lease, 'token' | 'signal' | 'isHeld'>) => unknown;

/** How soon another node takes a leader's task over, and who learns of its errors. */
export interface LeaderTaskOptions extends LeaseOptions {
  /**
   * Gets what the task throws; the task is started again a second later. Default: a warning of the
   * process.
   */
  readonly onError?: (error: unknown) => void;
}

/**
 * This node's part in a task that runs on one node at a time: on the leader of the recipes'
 * partition.
 */
export interface LeaderTask extends AsyncDisposable {
  /** Whether the task runs on this node now. */
  readonly isRunning: boolean;
  /**
   * Stops running the task on this node. Resolves when the present run has ended, so the task must
   * not await this call. Idempotent.
   */
  stop(): Promise<void>;
}

const restartMs = 1_000;
const checkFunctions = optionsCheck({ task: v.function(), onError: v.function() });

/** @throws INVALID_ARGUMENT, NODE_CLOSED */
export function startLeaderTask(
  context: NodeContext,
  options: LeaderTaskOptions & {
    readonly name: string;
    readonly task: Task;
  },
): LeaderTask {
  const warn = (error: unknown): void =>
    context.warn(`the leader task "${name}" failed: ${errorText(error)}`);
  const { name, task, onError = warn, ...leaseOptions } = options;
  checkFunctions({ task, onError });
  context.closeSignal.throwIfAborted();
  const lock = lockOf(context, name, leaseOptions);
  const stopping = new AbortController();
  const { signal } = stopping;
  let isRunning = false;

  const watchedTask: Task = async (run) => {
    const announceEnd = announceLeaderTask(context.node, context.partition.partitionId);
    isRunning = true;
    try {
      await task(run);
      // The task may have left timers or listeners at work, so the run lasts until its signal is
      // aborted.
      await new Promise<void>((resolve) => onAbort(run.signal, resolve));
    } finally {
      isRunning = false;
      announceEnd();
    }
  };

  async function supervise(): Promise<void> {
    const stopListening = onAbort(context.closeSignal, () => stopping.abort());
    while (!signal.aborted) {
      try {
        await waitFor(context, { signal }, () => isLeader(context) || undefined);
        await runWhileLeading(context, { lock, task: watchedTask, stopped: signal });
        // A node that is closing still leads, so without a pause this loop would spin.
        await sleep(context.clock, pollMs, signal);
      } catch (error) {
        if (!isStopError(signal, error)) await Promise.resolve(error).then(onError).catch(warn);
        await sleep(context.clock, restartMs, signal);
      }
    }
    stopListening();
    context.stopCallbacks.delete(stop);
  }

  const supervising = supervise();
  const stop = (): Promise<void> => {
    stopping.abort();
    return supervising;
  };
  context.stopCallbacks.add(stop);
  return {
    get isRunning() {
      return isRunning;
    },
    stop,
    [Symbol.asyncDispose]: stop,
  };
}

async function runWhileLeading(
  context: NodeContext,
  {
    lock,
    task,
    stopped,
  }: { readonly lock: Lock; readonly task: Task; readonly stopped: AbortSignal },
): Promise<void> {
  const ending = new AbortController();
  const { signal } = ending;
  const end = (): void => ending.abort();
  const stopListening = onAbort(stopped, end);
  waitFor(context, { signal }, () => !isLeader(context) || undefined).then(end, end);
  let lease: Lease | undefined;
  try {
    const held = await lock.acquire({ signal });
    lease = held;
    onAbort(held.signal, end);
    const isHeld = (): boolean => held.isHeld() && !signal.aborted;
    if (isHeld()) await task({ token: held.token, signal, isHeld });
  } catch (error) {
    if (!isStopError(signal, error)) throw error;
  } finally {
    end();
    stopListening();
    await lease?.release();
  }
}

function isLeader({ node, partition }: NodeContext): boolean {
  return node.isLeader(partition.partitionId);
}

/**
 * Whether the error only says that the work was told to stop, by `signal` or by the end of the
 * node.
 */
function isStopError(signal: AbortSignal, error: unknown): boolean {
  const { name, code } = (error ?? {}) as Record<string, unknown>;
  return (
    code === 'NODE_CLOSED' || (signal.aborted && (name === 'AbortError' || code === 'ABORTED'))
  );
}
