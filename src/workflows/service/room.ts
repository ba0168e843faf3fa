// Counts the memory that the runs of a partition take, and says whether a further one has room.
// Memory is not replicated, so the leader tells the shards their partition's room (`room-step.ts`).
// A command reads these counts in all shards of its partition, because a 32nd of a small room may
// be less than one run. It still changes only its own shard.

import { hasRule } from './earlier/rules.ts';
import {
  isEnd,
  type Level,
  limits,
  lineOf,
  type Room,
  type Run,
  type Shards,
  type Turn,
  type Usage,
} from './state.ts';

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
const roomLimits = {
  /** Until the leader has told the room, which takes it about a tick after the first start. */
  firstRunBytes: 1_048_576,
  /** A run that has grown by fewer bytes is not counted: it took about as many when it started. */
  countedSizeMin: 1_024,
  /** The bytes of a run that has just ended count in part, because they can soon be dropped. */
  endedWeight: 2 / 3,
  /**
   * A level whose runs take less of the room is not what fills it, and so never waits. Above all,
   * parents may fill the room, and end only after their children.
   */
  ownShareMin: 1 / 12,
  /** Nor do a workflow's children wait below this share, which the limit has beside the room. */
  childShareMin: 1 / 3,
  /** With this share in shrunk runs, the workflows that have unsettled runs begin no further. */
  shrunkShareMax: 2 / 3,
} as const;

/** Shards may differ after a merge, and a new one has not been told yet. */
export function roomOf(state: Shards): Room | undefined {
  let [runBytes, unsettledBytes] = [Infinity, Infinity];
  for (const { room } of state.values()) {
    runBytes = Math.min(runBytes, room?.runBytes ?? Infinity);
    unsettledBytes = Math.min(unsettledBytes, room?.unsettledBytes ?? Infinity);
  }
  return runBytes === Infinity ? undefined : { runBytes, unsettledBytes };
}

/** The bytes by which the runs that have not ended have grown. */
export function begunSizeOf(state: Shards): number {
  let size = 0;
  for (const { lines } of state.values())
    for (const { usages } of lines.values())
      for (const { openSize } of usages?.values() ?? []) size += openSize;
  return size;
}

/** The bytes of one list of ended runs in all shards. */
export function listSizeOf(state: Shards, list: 'setAside' | 'shrunk'): number {
  let size = 0;
  for (const shard of state.values()) size += shard[list]?.size ?? 0;
  return size;
}

/**
 * Brings the usage of a run's level up to date. The input does not count, because it was there
 * before the run began.
 *
 * @param isReleased a worker has just given the run back
 */
export function countGrowth(turn: Turn, run: Run, isReleased = false): void {
  if (!hasRule(turn.version, 'keepsWithinRoom')) return;
  const grownSize = run.size - run.inputSize - (run.continuation?.inputSize ?? 0);
  const size = grownSize < roomLimits.countedSizeMin ? 0 : grownSize;
  const line = lineOf(turn.shard, run);
  const { depth = 0 } = run;
  let usage = line.usages?.get(depth);
  if (usage === undefined) {
    if (size === 0) return;
    usage = { openSize: 0, lastSize: 0, endedSize: 0, period: 0 };
    line.usages ??= new Map();
    line.usages.set(depth, usage);
  }
  const openSize = isEnd(run.status) ? 0 : size;
  usage.openSize += openSize - (run.counted ?? 0);
  if (openSize > 0 || run.counted !== undefined) run.counted = openSize || undefined;
  if (isReleased) usage.lastSize = size;
  if (!isEnd(run.status) || size === 0) return;
  const { timeMs } = turn.context;
  usage.endedSize = endedSizeOf(usage, timeMs) + size;
  usage.period = periodOf(timeMs);
}

/** A full memory drops no run just after its end, so its bytes count for up to that long. */
function periodOf(timeMs: number): number {
  return Math.floor(timeMs / limits.keptMsMin);
}

/** When the runs that have ended by `timeMs` count no longer. */
export function periodEndMsOf(timeMs: number): number {
  return (periodOf(timeMs) + 1) * limits.keptMsMin;
}

/** No counted run of the workflow has ended since this time. */
export function lastEndMsOf(state: Shards, workflow: string): number {
  let lastPeriod = 0;
  for (const { lines } of state.values())
    for (const { period } of lines.get(workflow)?.usages?.values() ?? [])
      lastPeriod = Math.max(lastPeriod, period);
  return (lastPeriod + 1) * limits.keptMsMin;
}

function endedSizeOf({ endedSize, period }: Usage, timeMs: number): number {
  return period === periodOf(timeMs) ? endedSize : 0;
}

/** The bytes that the runs of a level take, and that those with a worker are about to take. */
function usedSizeOf(state: Shards, { workflow, depth }: Level, timeMs: number): number {
  let [size, runningCount, lastSizes, lastCount] = [0, 0, 0, 0];
  for (const { lines, failed, finished, setAside } of state.values()) {
    const line = lines.get(workflow);
    const childCount = line?.runningChildCount ?? 0;
    runningCount += depth > 0 ? childCount : (line?.counts.running ?? 0) - childCount;
    const usage = line?.usages?.get(depth);
    if (usage === undefined) continue;
    const keptSize = failed.size + finished.size + (setAside?.size ?? 0);
    const endedSize = Math.min(endedSizeOf(usage, timeMs), keptSize);
    size += usage.openSize + Math.floor(roomLimits.endedWeight * endedSize);
    lastSizes += usage.lastSize;
    lastCount += 1;
  }
  return size + runningCount * Math.floor(lastSizes / Math.max(1, lastCount));
}

/** The levels that have a usage in some shard. */
function usedLevelsOf(state: Shards): Iterable<Level> {
  const levels = new Map<string, Level>();
  for (const { lines } of state.values())
    for (const [workflow, { usages }] of lines)
      for (const depth of usages?.keys() ?? [])
        levels.set(`${depth} ${workflow}`, { workflow, depth });
  return levels.values();
}

function hasUnsettled(state: Shards, workflow: string): boolean {
  for (const { lines } of state.values()) if (lines.get(workflow)?.unsettled?.size) return true;
  return false;
}

/** Whether new runs of a workflow are refused until an administrator has settled others. */
export function refusesRuns(state: Shards, workflow: string): boolean {
  const size = listSizeOf(state, 'shrunk');
  if (size === 0) return false;
  return size >= (roomOf(state)?.unsettledBytes ?? Infinity) && hasUnsettled(state, workflow);
}

/** Which runs take the room that a run of this level needs to begin; undefined if it may. */
export function obstacleToBegin(
  state: Shards,
  level: Level,
  timeMs: number,
): 'begun' | 'unsettled' | undefined {
  const ownSize = usedSizeOf(state, level, timeMs);
  let size = listSizeOf(state, 'shrunk');
  if (ownSize + size === 0) return undefined;
  const runBytes = roomOf(state)?.runBytes ?? roomLimits.firstRunBytes;
  if (size >= roomLimits.shrunkShareMax * runBytes && refusesRuns(state, level.workflow))
    return 'unsettled';
  if (ownSize < roomLimits.ownShareMin * runBytes) return undefined;
  let childSize = 0;
  for (const each of usedLevelsOf(state)) {
    const usedSize = usedSizeOf(state, each, timeMs);
    size += usedSize;
    if (each.depth > 0 && each.workflow === level.workflow) childSize += usedSize;
  }
  if (level.depth > 0 && childSize < roomLimits.childShareMin * runBytes) return undefined;
  return size >= runBytes ? 'begun' : undefined;
}
