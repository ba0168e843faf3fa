// Decides whether a store's file system calls block the calling thread or run in the thread pool.
// The thread pool costs 0.06 to 0.1 ms per call, half the time of a sync on a good disk, and on a
// busy node a whole turn of the event loop. So short calls run on the calling thread. When the disk
// becomes slow, the calls move to the pool, so that the node can report the slow disk and transfer
// leadership. A disk in between, such as a good one in a cloud, may block for a small share of the
// time: occasional writes stay quick, and a load does not stop the application.
//
// A worker thread would be slower than the pool, and `O_DSYNC` is no faster than a sync. Only
// RocksDB, whose binding cannot write in the pool, has a worker in its place.

/**
 * Syncs move to the thread pool if even the fastest recent ones (`quickMs`) exceed the first limit,
 * or if the average exceeds the second. A strict limit on the average alone would keep a good disk
 * in the pool, because measured times include waiting for a CPU core and, in the pool, for the
 * event loop.
 */
const quickMsMax = 1;
const averageMsMax = 4;
/** Up to this `quickMs`, the pool would add too much to a sync, so no share of the time applies. */
const localMsMax = 0.4;
/** The share of the time for which a slower disk may block, and for how long it can be saved up. */
const blockedShareMax = 0.05;
const savedMsMax = 400;
/** Weight of the last sync in an average. */
const lastSyncWeight = 1 / 8;
/** After so much time in calls, the event loop gets a turn. */
const turnMsMax = 2;
/** A sync of more bytes runs in the thread pool, and says nothing about the time of a short one. */
export const inlineSyncBytesMax = 262_144;

/** How long the calls on the files of one store take. */
export interface DiskPace {
  /** The average of recent short syncs, each with the direct writes before it. */
  averageMs: number;
  /** Estimates the fastest recent sync: rises slowly like the average, but drops at once. */
  quickMs: number;
  /**
   * The time for which calls have blocked the calling thread: in total, and in this turn of the
   * event loop.
   */
  blockedMs: number;
  turnMs: number | undefined;
  /** The time until which the share is used up, and whether it was when this batch began. */
  spentUntilMs: number;
  isSpent: boolean;
  /** The next call does not yield to the event loop before it blocks. */
  isUrgent: boolean;
}

/** A call that waits for the disk, in its two forms. */
export interface DiskCall {
  /** Undefined if the call cannot be made on the calling thread. */
  readonly runInline: (() => void) | undefined;
  readonly runInPool: () => Promise<void>;
}

export function newPace(): DiskPace {
  const share = { spentUntilMs: Number.NEGATIVE_INFINITY, isSpent: false };
  return { averageMs: 0, quickMs: 0, blockedMs: 0, turnMs: undefined, isUrgent: false, ...share };
}

/**
 * Makes a short call that waits for the disk.
 *
 * @param isFirst whether the call is the first of its batch. The sockets then get a turn before the
 *   call blocks, so that messages travel while the disk works
 * @returns the duration of the call in milliseconds
 */
export async function shortCall(pace: DiskPace, call: DiskCall, isFirst: boolean): Promise<number> {
  const { runInline } = call;
  const isLocal = pace.quickMs <= localMsMax;
  // Decided once for a batch, so that some are timed without the pool, and show a quick disk again.
  if (isFirst) pace.isSpent = !isLocal && performance.now() < pace.spentUntilMs;
  const isQuick = pace.quickMs <= quickMsMax && pace.averageMs <= averageMsMax;
  const isInline = runInline !== undefined && isQuick && !pace.isSpent;
  const mustYield = isInline && isFirst && !pace.isUrgent;
  pace.isUrgent = false;
  if (mustYield) await new Promise(setImmediate);
  const startMs = performance.now();
  if (isInline) runInline();
  else await call.runInPool();
  const tookMs = performance.now() - startMs;
  // Unlike `blocking`, this does not add to `turnMs`, which limits the blocking reads in one turn
  // of the event loop: a batch of writes has had a turn of its own.
  if (isInline) pace.blockedMs += tookMs;
  if (isInline && !isLocal) {
    // A stall is left to the limit of the average, and must not use up the share of minutes.
    const spentMs = Math.min(tookMs, averageMsMax) / blockedShareMax;
    pace.spentUntilMs = Math.max(pace.spentUntilMs, startMs - savedMsMax) + spentMs;
  }
  return tookMs;
}

export function noteShortSync(pace: DiskPace, tookMs: number): void {
  pace.averageMs += (tookMs - pace.averageMs) * lastSyncWeight;
  pace.quickMs = Math.min(tookMs, pace.quickMs + (tookMs - pace.quickMs) * lastSyncWeight);
}

/** Whether this turn of the event loop may be blocked by another read. */
export function mayStillBlock({ turnMs = 0 }: DiskPace): boolean {
  return turnMs < turnMsMax;
}

/** Makes a call on this thread, and counts its time. */
export function blocking<Result>(pace: DiskPace | undefined, call: () => Result): Result {
  if (pace === undefined) return call();
  const startMs = performance.now();
  const result = call();
  const tookMs = performance.now() - startMs;
  if (pace.turnMs === undefined) setImmediate(endTurn, pace);
  pace.turnMs = (pace.turnMs ?? 0) + tookMs;
  pace.blockedMs += tookMs;
  return result;
}

function endTurn(pace: DiskPace): void {
  pace.turnMs = undefined;
}
