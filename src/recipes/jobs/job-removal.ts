// Takes jobs out of a queue before a worker gets them: one job to cancel or promote it, or all for
// a drain. Only version 3 of the recipes' state machine does that.
//
// The first ready jobs of a queue are in `ready`, a Map with consecutive positions from `head` on.
// The queue's `extension` has the rest: the `backlog` of further ready jobs, the failed jobs, and
// the delayed jobs in one list per due time. These lists are packed into pages (`list.ts`).

import { type Log, runAt } from '../operation.ts';
import type { ItemList, StoredItem, StoredQueue } from '../state.ts';
import { noteRemoved } from './ages.ts';
import type { FoundItem } from './job-search.ts';
import { itemsOf, removeItem, shiftWhile } from './list.ts';
import { dropItem, type QueueScope, removeFailedItem, timerIdOf, wake } from './store.ts';

type WritableScope = QueueScope & { readonly log: Log };

/**
 * One command stops draining once it has removed so many jobs, or so many characters of their
 * values. It may exceed that by the rest of a list's page.
 */
export const drainLimits = { countMax: 10_000, lengthMax: 4_194_304 } as const;

/** Removes a job that is not taken. The caller must put it elsewhere, or drop it. */
export function removeJob(scope: WritableScope, { item, state, dueMs }: FoundItem): void {
  if (state === 'failed') removeFailedItem(scope, item.id);
  else if (dueMs === undefined) removeReady(scope.queue, item);
  else changeDelayed(scope, dueMs, (list) => removeItem(list, item));
}

/**
 * Drops the delayed and ready jobs up to the id `throughId`, the last id that was issued when the
 * drain began. So producers cannot keep a drain from ending. Their new jobs are behind the older
 * ones in every list, so the work on a list stops at the first higher id.
 */
export function drainJobs(
  scope: WritableScope,
  throughId: number,
): { count: number; isDone: boolean } {
  const { queue } = scope;
  const { ready, extension } = queue;
  const shouldDrain = ({ id }: StoredItem): boolean => id <= throughId;
  const removed: StoredItem[] = [];
  let length = 0;
  const hasRoom = (): boolean =>
    removed.length < drainLimits.countMax && length < drainLimits.lengthMax;
  const recordRemoved = (item: StoredItem): void => {
    removed.push(item);
    length += item.json.length;
  };
  const drain = (list: ItemList): void => {
    while (hasRoom()) {
      const items = shiftWhile(list, shouldDrain);
      if (items.length === 0) return;
      for (const item of items) recordRemoved(item);
    }
  };
  for (const [dueMs, list] of extension?.delayed ?? []) {
    if (!hasRoom()) break;
    const [first] = itemsOf(list);
    if (first !== undefined && shouldDrain(first)) changeDelayed(scope, dueMs, drain);
  }
  const delayedCount = removed.length;
  for (const [position, item] of ready) {
    if (!hasRoom() || !shouldDrain(item)) break;
    ready.delete(position);
    recordRemoved(item);
  }
  if (ready.size === 0 && extension !== undefined) drain(extension.backlog);
  queue.head += removed.length - delayedCount;
  for (const item of removed) dropItem(scope, item);
  return { count: removed.length, isDone: hasRoom() };
}

/**
 * Removes a ready job from `ready` or the backlog, and moves the jobs behind it up. `noteRemoved`
 * corrects the record of how long the ready jobs have waited.
 */
function removeReady(queue: StoredQueue, item: StoredItem): void {
  const { ready, head, extension } = queue;
  const end = head + ready.size;
  let position = head;
  while (position < end && ready.get(position) !== item) position += 1;
  if (position === end && extension !== undefined) {
    noteRemoved(queue, end + removeItem(extension.backlog, item));
    return;
  }
  noteRemoved(queue, position);
  for (; position < end - 1; position++) ready.set(position, ready.get(position + 1) ?? item);
  ready.delete(position);
}

/**
 * Removes jobs from the list of those that are delayed until `atMs`. The list's timer is named
 * after its first job, and is renamed when that job leaves. Otherwise the job's id would name two
 * timers once the job is delayed again.
 */
function changeDelayed(
  { name, queue: { extension }, log }: WritableScope,
  atMs: number,
  remove: (list: ItemList) => void,
): void {
  const list = extension?.delayed.get(atMs);
  if (extension === undefined || list === undefined) return;
  const [former] = itemsOf(list);
  extension.delayedCount -= list.count;
  remove(list);
  extension.delayedCount += list.count;
  const [first] = itemsOf(list);
  if (former === undefined || first?.id === former.id) return;
  log.cancelTimer(timerIdOf(former));
  if (first === undefined) extension.delayed.delete(atMs);
  else runAt(log, { id: timerIdOf(first), atMs }, wake, { name, atMs });
}
