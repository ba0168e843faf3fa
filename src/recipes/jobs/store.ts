// Stores the jobs of a queue and moves them between states. A job is delayed, ready, taken or
// failed; a taken job lives in its lease. In version 1 of the recipes' state machine a job is only
// ready or taken, and the state keeps the shape of that version. What version 2 adds is in
// the queue's `extension`. `log` (the log's time and timers) is undefined in version 1.
//
// The first ready jobs are in `queue.ready`, by position from `head` on. Those behind them are in
// `extension.backlog`. Delayed jobs are in one list per due time, and each list has a timer.

import { pauseAfterAttempt } from '../library.ts';
import { aName, aNumber, type Log, laterOperation, type Operation, runAt } from '../operation.ts';
import type { QueueExtension, Retries, State, StoredItem, StoredQueue } from '../state.ts';
import { limits, reserveSize, sizeOf, stateFull } from '../state.ts';
import { appendItem, appendList, emptyList, shiftItems } from './list.ts';

/** What a command works on. */
export interface QueueScope {
  readonly state: State;
  readonly name: string;
  readonly queue: StoredQueue;
  readonly log: Log | undefined;
}

/** From version 2 on, ready jobs beyond this number are packed into pages of JSON (`list.ts`). */
const unpackedMax = 1_024;
/** Delays end at multiples of these milliseconds, so that many jobs share a timer. */
const dueStepMs = 10;

/** Undefined if the queue has no job. */
export function queueScopeOf(state: State, name: string, log?: Log): QueueScope | undefined {
  const queue = state.queues.get(name);
  return queue && { state, name, queue, log };
}

export function countReady({ ready, extension }: StoredQueue): number {
  return ready.size + (extension?.backlog.count ?? 0);
}

/** The ready jobs that workers can get: none while the queue is paused. */
export function countOffered({ state, name, queue }: Omit<QueueScope, 'log'>): number {
  return state.pausedQueues?.has(name) ? 0 : countReady(queue);
}

/** Returns the id of the job. Must come before any other change. @throws STATE_FULL */
export function addItem(
  { state, name, log }: Omit<QueueScope, 'queue'>,
  fields: Omit<StoredItem, 'id' | 'attempt'>,
  delayMs = 0,
): number {
  const item = { id: state.lastItemId + 1, ...fields, attempt: 0 };
  const size = itemSize(name, item);
  if (state.queuedSize === undefined) reserveSize(state, size);
  else if (state.queuedSize + size > limits.queuedSizeMax) throw stateFull('queuedSizeMax');
  else state.queuedSize += size;
  state.lastItemId = item.id;
  const queue = state.queues.get(name) ?? { ready: new Map(), head: 0, takenCount: 0 };
  state.queues.set(name, queue);
  if (item.uniqueId !== undefined) extensionOf(queue).ids.set(item.uniqueId, item.id);
  enqueue({ state, name, queue, log }, item, delayMs);
  return item.id;
}

/** Puts a job at the end of the queue, now or later. */
export function enqueue({ name, queue, log }: QueueScope, item: StoredItem, delayMs = 0): void {
  if (log !== undefined && delayMs > 0) {
    const extension = extensionOf(queue);
    const atMs = Math.ceil((log.timeMs + delayMs) / dueStepMs) * dueStepMs;
    const list = extension.delayed.get(atMs) ?? emptyList();
    if (list.count === 0) runAt(log, { id: timerIdOf(item), atMs }, wake, { name, atMs });
    extension.delayed.set(atMs, list);
    extension.delayedCount += 1;
    appendItem(list, item);
  } else if (log !== undefined && (queue.extension?.backlog.count || isLong(queue)))
    appendItem(extensionOf(queue).backlog, item);
  else queue.ready.set(queue.head + queue.ready.size, item);
}

/** The timer of a list of delayed jobs is named after the first of them. */
export function timerIdOf({ id }: StoredItem): string {
  return `queue ${id}`;
}

/** The command of a timer: it makes the jobs that are delayed until `atMs` ready. */
export const wake: Operation<{ name: string; atMs: number }, void> = laterOperation(
  'queue.wake',
  { name: aName, atMs: aNumber() },
  (state, { name, atMs }, log) => {
    const extension = state.queues.get(name)?.extension;
    const list = extension?.delayed.get(atMs);
    if (extension === undefined || list === undefined || atMs > log.timeMs) return;
    extension.delayed.delete(atMs);
    extension.delayedCount -= list.count;
    appendList(extension.backlog, list);
  },
);

/** Takes the first ready job, which the caller must put into a lease. */
export function takeItem({ queue }: QueueScope): StoredItem | undefined {
  const { ready, head, extension } = queue;
  if (ready.size === 0 && extension !== undefined)
    for (const item of shiftItems(extension.backlog)) ready.set(head + ready.size, item);
  const first = ready.get(head);
  if (first === undefined) return undefined;
  ready.delete(head);
  queue.head += 1;
  queue.takenCount += 1;
  return { ...first, attempt: first.attempt + 1 };
}

/** Ends an attempt that has failed. The job's own `Retries` take precedence over `retries`. */
export function failItem(
  scope: QueueScope,
  item: StoredItem,
  error: string,
  retries: Retries,
): void {
  const { attempts = retries.attempts, backoffMs = retries.backoffMs } = item;
  const { state, queue, log } = scope;
  queue.takenCount -= 1;
  if (item.attempt < attempts)
    return enqueue(scope, item, pauseAfterAttempt(item.attempt, backoffMs));
  extensionOf(queue).failed.set(item.id, { item, error, failedAtMs: log?.timeMs ?? 0 });
  resize(state, error.length);
}

/** Ends an attempt whose lease has ended. The job has waited for that, and gets no back-off. */
export function returnItem(scope: QueueScope, item: StoredItem, attempts: number = Infinity): void {
  const error = 'the lease of the last attempt has expired or was released';
  if (item.attempt >= (item.attempts ?? attempts))
    return failItem(scope, item, error, { attempts, backoffMs: 0 });
  scope.queue.takenCount -= 1;
  enqueue(scope, item);
}

/** Puts back a job that was taken but never started, which does not count as an attempt. */
export function restoreItem(scope: QueueScope, item: StoredItem, delayMs = 0): void {
  scope.queue.takenCount -= 1;
  enqueue(scope, { ...item, attempt: item.attempt - 1 }, delayMs);
}

/** Removes a job from the failed ones. The caller must put it elsewhere, or drop it. */
export function removeFailedItem({ state, queue }: QueueScope, id: number): StoredItem | undefined {
  const failure = queue.extension?.failed.get(id);
  queue.extension?.failed.delete(id);
  resize(state, -(failure?.error.length ?? 0));
  return failure?.item;
}

/**
 * Accounts for a job that was already removed from its list or lease. Deletes the queue if empty.
 */
export function dropItem({ state, name, queue }: QueueScope, item: StoredItem): void {
  const { extension } = queue;
  resize(state, -itemSize(name, item));
  if (item.uniqueId !== undefined) extension?.ids.delete(item.uniqueId);
  const otherCount = extension === undefined ? 0 : extension.delayedCount + extension.failed.size;
  if (countReady(queue) + queue.takenCount + otherCount === 0) state.queues.delete(name);
}

/** The migration to version 2, in which jobs have a limit of their own. */
export function separateQueuedSize(state: State): void {
  let size = 0;
  for (const [name, { ready }] of state.queues)
    for (const item of ready.values()) size += itemSize(name, item);
  for (const { name, item } of state.leases.values()) size += item ? itemSize(name, item) : 0;
  state.size -= size;
  state.queuedSize = size;
}

function isLong({ ready }: StoredQueue): boolean {
  return ready.size >= unpackedMax;
}

function itemSize(name: string, { json, uniqueId = '' }: StoredItem): number {
  return sizeOf(name, json, uniqueId);
}

function resize(state: State, change: number): void {
  if (state.queuedSize === undefined) state.size += change;
  else state.queuedSize += change;
}

function extensionOf(queue: StoredQueue): QueueExtension {
  queue.extension ??= {
    backlog: emptyList(),
    delayed: new Map(),
    delayedCount: 0,
    failed: new Map(),
    ids: new Map(),
  };
  return queue.extension;
}
