// Keeps the ready runs that have not begun from workers while their partition has no room for them
// (`room.ts`). A held run stays `ready`, but moves to a queue of its own, so that the runs which
// have begun pass it without a search.

import { hasRule } from './earlier/rules.ts';
import { lastEndMsOf, obstacleToBegin } from './room.ts';
import { indexedRun } from './shard-runs.ts';
import {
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

function lacksRoom({ state, context, version }: Turn, workflow: string): boolean {
  if (!hasRule(version, 'keepsWithinRoom')) return false;
  return obstacleToBegin(state, workflow, context.timeMs) !== undefined;
}

/** Whether a new run must not go straight to the worker that has started it. */
export function mustQueue(turn: Turn, workflow: string): boolean {
  return turn.shard.held?.has(workflow) === true || lacksRoom(turn, workflow);
}

/**
 * The run of a workflow that a worker may take next. It holds back the runs before that one, but
 * only a batch of them, so there may be further ready runs although it finds none.
 */
export function nextReadyRun(turn: Turn, workflow: string): Run | undefined {
  const { shard } = turn;
  const ready = shard.lines.get(workflow)?.ready;
  const [firstHeld] = shard.held?.get(workflow) ?? [];
  if (ready === undefined || (ready.size === 0 && firstHeld === undefined)) return undefined;
  let isFull: boolean | undefined;
  let count = 0;
  for (const key of ready) {
    const run = indexedRun(shard, key);
    if (hasBegun(run) || shard.overtaking?.key === key) return run;
    isFull ??= lacksRoom(turn, workflow);
    if (!isFull) return firstHeld === undefined ? run : indexedRun(shard, firstHeld);
    if (count++ === limits.batchCountMax) return undefined;
    ready.delete(key);
    shard.held ??= new Map();
    shard.held.set(workflow, (shard.held.get(workflow) ?? new Set<string>()).add(key));
  }
  if (firstHeld === undefined || (isFull ?? lacksRoom(turn, workflow))) return undefined;
  return indexedRun(shard, firstHeld);
}

/** Takes a run out of its queue of held runs. @returns whether it was there */
export function unhold({ held }: Shard, key: string): boolean {
  if (!held?.size) return false;
  const { workflow } = nameOf(key);
  const keys = held.get(workflow);
  if (!keys?.delete(key)) return false;
  if (keys.size === 0) held.delete(workflow);
  return true;
}

/** When the first of a workflow's held runs became ready; Infinity if it has none. */
export function heldSinceMsOf(state: Shards, workflow: string): number {
  const times = Array.from(state.values(), (shard) => {
    const [first] = shard.held?.get(workflow) ?? [];
    return first === undefined ? Infinity : indexedRun(shard, first).sinceMs;
  });
  return Math.min(...times);
}

/**
 * The runs that fill the room may wait for a signal from a held run, or for a held child. So if
 * none of them ends, one run at a time begins without room: the newest, because a run mostly waits
 * for later ones. The next follows at its end, or else after a pause that doubles, so that the room
 * is exceeded only slowly.
 *
 * @param workflows those whose held runs may be chosen
 */
export function planOvertaking(
  state: Shards,
  workflows: readonly string[],
  timeMs: number,
): Overtaking | undefined {
  const { pauseMsMin, pauseMsMax } = overtakingLimits;
  const shards = [...state.values()];
  const earlier = shards.flatMap(({ overtaking }) => overtaking ?? []);
  if (earlier.some(({ atMs, pauseMs }) => timeMs < atMs + pauseMs)) return undefined;
  const hasHelped = earlier.some(({ atMs, pauseMs }) => !pauseMs && timeMs < atMs + pauseMsMin);
  let newest: Run | undefined;
  for (const workflow of workflows) {
    const endTimes = shards.map(({ lines }) => lastEndMsOf(lines.get(workflow)?.usage));
    const stalledMs = timeMs - Math.max(heldSinceMsOf(state, workflow), ...endTimes);
    if (stalledMs < pauseMsMin && !hasHelped) continue;
    for (const shard of shards) {
      const key = [...(shard.held?.get(workflow) ?? [])].at(-1);
      const run = key === undefined ? undefined : indexedRun(shard, key);
      // A uid sorts by the time of the start, and does not depend on the order of the shards.
      if (run !== undefined && run.uid > (newest?.uid ?? '')) newest = run;
    }
  }
  const pauseMs = Math.max(pauseMsMin, ...earlier.map((each) => 2 * each.pauseMs));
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
