// Tracks how long the first ready job of a queue has waited. Jobs have no time in the replicated
// state, whose stored format must stay as it is. So each replica keeps marks outside its
// state: samples of the queue's end position, each with its time. After a restore from a snapshot,
// ages count from the moment at which the replica first looks at the queue.
//
// A suspect that a worker cannot take (`queues/suspects.ts`) returns to the end of the queue again
// and again, and so always looks new. Such waits are tracked on their own.

import type { StoredQueue } from '../state.ts';
import { countReady } from './store.ts';

/** The ready jobs from the previous mark up to the position `end`, exclusive, came at `sinceMs`. */
interface Mark {
  end: number;
  readonly sinceMs: number;
}

/** Beyond this number, marks are joined, which overstates an age by a fifth at most. */
const marksMax = 64;
const stepMs = 1_000;

const marksOf = new WeakMap<StoredQueue, Mark[]>();

/** Called after every command of the queue. */
export function noteReady(queue: StoredQueue, nowMs: number): void {
  let marks = marksOf.get(queue);
  while ((marks?.[0]?.end ?? Infinity) <= queue.head) marks?.shift();
  const end = queue.head + countReady(queue);
  const last = marks?.at(-1);
  if (end <= (last?.end ?? queue.head)) return;
  if (marks === undefined) {
    marks = [];
    marksOf.set(queue, marks);
  }
  if (last !== undefined && nowMs - last.sinceMs < stepMs) last.end = end;
  else if (marks.push({ end, sinceMs: nowMs }) > marksMax) joinNearest(marks, nowMs);
}

/**
 * Called when the ready job at `position` was removed, so that the jobs behind it have moved up.
 */
export function noteRemoved(queue: StoredQueue, position: number): void {
  for (const mark of marksOf.get(queue) ?? []) if (mark.end > position) mark.end -= 1;
}

/** Undefined if no job is ready, or this replica has not looked yet. */
export function waitingSinceMs(queue: StoredQueue): number | undefined {
  return marksOf.get(queue)?.find(({ end }) => end > queue.head)?.sinceMs;
}

/** The first and the last time of an unbroken series in which suspects were held back. */
interface HeldBack {
  readonly sinceMs: number;
  readonly lastMs: number;
}

/** A worker with a free place meets them every second, so a pause this long ends the series. */
const heldBackPauseMsMax = 10_000;

const heldBackOf = new WeakMap<StoredQueue, HeldBack>();

/** Called when a worker with a free place could not take a suspect. */
export function noteHeldBack(queue: StoredQueue, nowMs: number): void {
  heldBackOf.set(queue, { sinceMs: nowMs - heldBackMsOf(queue, nowMs), lastMs: nowMs });
}

/**
 * For how long suspects have been held back without a break; 0 if none are.
 * @param nowMs by default, the last time at which one was
 */
export function heldBackMsOf(queue: StoredQueue, nowMs?: number): number {
  const series = heldBackOf.get(queue);
  if (series === undefined) return 0;
  const atMs = nowMs ?? series.lastMs;
  return atMs - series.lastMs <= heldBackPauseMsMax ? Math.max(0, atMs - series.sinceMs) : 0;
}

/** Joins the two marks whose ages differ by the smallest share. */
function joinNearest(marks: Mark[], nowMs: number): void {
  const ages = marks.map(({ sinceMs }) => Math.max(1, nowMs - sinceMs));
  const shares = ages.slice(1).map((ageMs, at) => (ages[at] ?? ageMs) / ageMs);
  const at = shares.indexOf(Math.min(...shares));
  const [kept, joined] = marks.slice(at, at + 2);
  if (kept !== undefined && joined !== undefined) kept.end = joined.end;
  marks.splice(at + 1, 1);
}
