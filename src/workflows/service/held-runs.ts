// Keeps the ready runs that have not begun from workers while their partition has no room for them
// (`room.ts`). A held run stays `ready`, but moves to the queue of its level, so that the runs
// which have begun, and those of other levels, pass it without a search.

import { hasRule } from './earlier/rules.ts';
import { lastEndMsOf, obstacleToBegin } from './room.ts';
import { indexedRun } from './shard-runs.ts';
import {
  type AnyShard,
  type HeldRuns,
  type Level,
  limits,
  nameOf,
  type Overtaking,
  type Run,
  type Shard,
  type Shards,
  type Turn,
} from './state.ts';

/** Logs are replayed with these numbers, so they change only with a new version of the service. */
export const overtakingLimits = { pauseMsMin: 60_000, pauseMsMax: 3_600_000 } as const;

/** A run that has only slept, or waited for a place, has done nothing and has not grown yet. */
function hasBegun({ history, continuation, lossCount }: Run): boolean {
  if (continuation !== undefined || lossCount > 0) return true;
  return history.some(({ kind }) => kind !== 'sleep' && kind !== 'place');
}

function lacksRoom({ state, context, version }: Turn, level: Level): boolean {
  if (!hasRule(version, 'keepsWithinRoom')) return false;
  return obstacleToBegin(state, level, context.timeMs) !== undefined;
}

/** The queue of a level in one shard. */
export function heldRunsOf({ held }: AnyShard, { workflow, depth }: Level): HeldRuns | undefined {
  return held?.get(workflow)?.get(depth);
}

/** The levels that have held runs in these shards. */
export function heldLevelsOf(shards: Iterable<AnyShard>): Level[] {
  const levels = new Map<string, Level>();
  for (const { held = [] } of shards)
    for (const [workflow, queues] of held)
      for (const depth of queues.keys()) levels.set(`${depth} ${workflow}`, { workflow, depth });
  return [...levels.values()];
}

/** Whether a new run must not go straight to the worker that has started it. */
export function mustQueue(turn: Turn, workflow: string): boolean {
  const level = { workflow, depth: 0 };
  return heldRunsOf(turn.shard, level) !== undefined || lacksRoom(turn, level);
}

/**
 * The run of a workflow that a worker may take next. It holds back the runs before that one, but
 * only a batch of them, so there may be further ready runs although it finds none.
 */
export function nextReadyRun(turn: Turn, workflow: string): Run | undefined {
  const { shard } = turn;
  const ready = shard.lines.get(workflow)?.ready;
  if (ready === undefined) return undefined;
  const fullLevels: boolean[] = [];
  const isFull = (depth: number): boolean =>
    (fullLevels[depth] ??= lacksRoom(turn, { workflow, depth }));
  let count = 0;
  for (const key of ready) {
    const run = indexedRun(shard, key);
    if (hasBegun(run) || shard.overtaking?.key === key) return run;
    if (!isFull(run.depth ?? 0)) return oldestHeldRun(shard, workflow, isFull) ?? run;
    if (count++ === limits.batchCountMax) return undefined;
    ready.delete(key);
    hold(shard, workflow, run);
  }
  return oldestHeldRun(shard, workflow, isFull);
}

/** The oldest that has room. The others must be announced again when they have some. */
function oldestHeldRun(
  shard: Shard,
  workflow: string,
  isFull: (depth: number) => boolean,
): Run | undefined {
  let oldest: Run | undefined;
  for (const [depth, queue] of shard.held?.get(workflow) ?? []) {
    if (isFull(depth)) queue.isAnnounced = false;
    else {
      const run = firstRunOf(shard, queue);
      if (run.sinceMs < (oldest?.sinceMs ?? Infinity)) oldest = run;
    }
  }
  return oldest;
}

function firstRunOf(shard: AnyShard, { keys: [first = ''] }: HeldRuns): Run {
  return indexedRun(shard, first);
}

function hold(shard: Shard, workflow: string, { key, depth = 0 }: Run): void {
  shard.held ??= new Map();
  const queues = shard.held.get(workflow) ?? new Map<number, HeldRuns>();
  const keys = queues.get(depth)?.keys ?? new Set<string>();
  shard.held.set(workflow, queues.set(depth, { keys: keys.add(key), isAnnounced: false }));
}

/** Takes a run out of its queue of held runs. @returns whether it was there */
export function unhold({ held }: Shard, key: string): boolean {
  if (!held?.size) return false;
  const { workflow } = nameOf(key);
  const queues = held.get(workflow) ?? new Map<number, HeldRuns>();
  for (const [depth, { keys }] of queues) {
    if (!keys.delete(key)) continue;
    if (keys.size === 0) queues.delete(depth);
    if (queues.size === 0) held.delete(workflow);
    return true;
  }
  return false;
}

/** When the first of a workflow's held runs became ready; Infinity if it has none. */
export function heldSinceMsOf(state: Shards, workflow: string): number {
  let sinceMs = Infinity;
  for (const shard of state.values())
    for (const queue of shard.held?.get(workflow)?.values() ?? [])
      sinceMs = Math.min(sinceMs, firstRunOf(shard, queue).sinceMs);
  return sinceMs;
}

/**
 * The runs that fill the room may wait for a signal from a held run. So if none of them ends, one
 * run at a time begins without room. The next follows at its end, or else after a pause that
 * doubles, so that the room is exceeded only slowly.
 *
 * @returns from when a held run of this workflow may do that
 */
export function overtakingMsOf(state: Shards, workflow: string, timeMs: number): number {
  const { pauseMsMin } = overtakingLimits;
  const earlier = overtakingsIn(state);
  const hasHelped = earlier.some(({ atMs, pauseMs }) => !pauseMs && timeMs < atMs + pauseMsMin);
  const stalledSinceMs = Math.max(heldSinceMsOf(state, workflow), lastEndMsOf(state, workflow));
  const pauseEnds = earlier.map(({ atMs, pauseMs }) => atMs + pauseMs);
  return Math.max(hasHelped ? 0 : stalledSinceMs + pauseMsMin, ...pauseEnds);
}

function overtakingsIn(state: Shards): Overtaking[] {
  return [...state.values()].flatMap(({ overtaking }) => overtaking ?? []);
}

/** Chooses the newest run of these levels, because a run mostly waits for later ones. */
export function planOvertaking(
  state: Shards,
  levels: readonly Level[],
  timeMs: number,
): Overtaking | undefined {
  const { pauseMsMin, pauseMsMax } = overtakingLimits;
  let newest: Run | undefined;
  for (const level of levels) {
    if (timeMs < overtakingMsOf(state, level.workflow, timeMs)) continue;
    for (const shard of state.values()) {
      const key = [...(heldRunsOf(shard, level)?.keys ?? [])].at(-1);
      const run = key === undefined ? undefined : indexedRun(shard, key);
      // A uid sorts by the time of the start, and does not depend on the order of the shards.
      if (run !== undefined && run.uid > (newest?.uid ?? '')) newest = run;
    }
  }
  const pauseMs = Math.max(pauseMsMin, ...overtakingsIn(state).map((each) => 2 * each.pauseMs));
  return newest && { key: newest.key, atMs: timeMs, pauseMs: Math.min(pauseMs, pauseMsMax) };
}

/** Offers a held run to the workers. */
export function overtake({ shard, context }: Turn, overtaking: Overtaking): void {
  const { key } = overtaking;
  if (!unhold(shard, key)) return;
  const { workflow } = nameOf(key);
  shard.overtaking = overtaking;
  shard.lines.get(workflow)?.ready.add(key);
  context.emit('ready', workflow);
}

/** Called when a run has ended. */
export function endOvertaking({ shard, context }: Turn, { key }: Run): void {
  if (shard.overtaking?.key === key) shard.overtaking = { key, atMs: context.timeMs, pauseMs: 0 };
}
