// Decides on which thread the calls on a store's files run. The thread pool costs 0.06 to 0.1 ms per call, half the time
// of a sync on a good disk, and on a busy node a whole turn of the event loop. So short calls run on the calling thread.
// When the disk becomes slow, they move to the pool, so that the node can report it and transfer leadership.

/** If recent syncs take longer than this on average, they run in the thread pool. */
const inlineSyncMsMax = 1;
/** Weight of the last sync in that average. */
const lastSyncWeight = 1 / 8;
/** After so much time in calls, the event loop gets a turn. */
const turnMsMax = 2;

/** How long the calls on the files of one store take. */
export interface DiskPace {
  /** The average of recent short syncs, each with the direct writes before it. */
  syncMs: number;
  /** Time in calls on the calling thread: in all, and in this turn of the event loop. */
  blockedMs: number;
  turnMs: number | undefined;
}

/** A call that waits for the disk, in its two forms. */
export interface DiskCall {
  /** Undefined: it cannot be made on the calling thread. */
  readonly inline: (() => void) | undefined;
  readonly pooled: () => Promise<void>;
}

export function newPace(): DiskPace {
  return { syncMs: 0, blockedMs: 0, turnMs: undefined };
}

/**
 * Makes a short call that waits for the disk.
 *
 * @param isFirst of its batch. The sockets then send before it blocks: messages travel while this disk works
 * @returns its milliseconds
 */
export async function shortCall(pace: DiskPace, call: DiskCall, isFirst: boolean): Promise<number> {
  const { inline } = call;
  const isInline = inline !== undefined && pace.syncMs <= inlineSyncMsMax;
  if (isInline && isFirst) await new Promise(setImmediate);
  const startMs = performance.now();
  if (isInline) blocking(pace, inline);
  else await call.pooled();
  return performance.now() - startMs;
}

export function noteShortSync(pace: DiskPace, tookMs: number): void {
  pace.syncMs += (tookMs - pace.syncMs) * lastSyncWeight;
}

/** Whether this turn of the event loop may be blocked by another read. */
export function hasTime({ turnMs = 0 }: DiskPace): boolean {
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
