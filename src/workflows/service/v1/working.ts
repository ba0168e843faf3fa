// The commands of workers, and the timers. A worker writes only under the token of its lease.

import type { Renew, Save, Take } from './inputs.ts';
import { type Answer, keptOf, sendFor } from './messages.ts';
import {
  endRun,
  endWait,
  entryOf,
  lease,
  planCheck,
  setStatus,
  setTimer,
  takeArrived,
} from './runs.ts';
import { type Entry, isEnd, limits, nameOf, type Run, sizeOf, type Turn } from './state.ts';
import { ownProblem, stored } from './values.ts';
import { type Claim, scriptOf, type Tail, tailOf } from './views.ts';

export interface Taken {
  readonly claims: readonly Claim[];
  /** Otherwise an event announces the next ready run. */
  readonly hasMore: boolean;
}

/** Takes the runs that have been ready for longest. */
export function take(turn: Turn, { workflows, count, leaseMs }: Take): Taken {
  const { runs, lines } = turn.shard;
  const queues = workflows.flatMap((name) => lines.get(name)?.ready ?? []);
  const claims: Claim[] = [];
  for (let size = 0; ;) {
    let oldest: Run | undefined;
    for (const [key = ''] of queues) {
      const run = runs.get(key);
      if (run !== undefined && run.sinceMs < (oldest?.sinceMs ?? Infinity)) oldest = run;
    }
    if (oldest === undefined || claims.length === count || size >= limits.batchSize)
      return { claims, hasMore: oldest !== undefined };
    const token = lease(turn, oldest, leaseMs);
    const script = scriptOf(oldest);
    claims.push({ ...script, token, wasLost: oldest.lossCount > 0 });
    size = script.entries.reduce((sum, entry) => sum + entry.size, size + oldest.inputSize);
  }
}

export interface Saved extends Tail {
  /** The run does not get the status that was asked for, if the worker has news to look at. */
  readonly isHeld: boolean;
}

/** @returns what follows the changes in the history; undefined if the worker has lost the run */
export function save(turn: Turn, given: Save): Saved | undefined {
  const { changes, status, error } = given;
  const run = turn.shard.runs.get(given.run);
  const held = turn.shard.leases.get(given.run);
  if (run === undefined || held?.token !== given.token) return undefined;
  const { value: result, size } = stored('the result', given.result);
  held.missedCount = 0;
  if (changes.length > 0 || status === 'waiting') {
    run.lossCount = 0;
    run.stuckCount &&= 0;
  }
  for (const change of changes) {
    const entry = entryOf(turn, run, change);
    run.history.push(entry);
    if (entry.state === 'waiting') beginWait(turn, run, entry);
  }
  const from = run.history.length;
  const hasNews =
    status === 'waiting'
      ? run.arrived !== undefined
      : status === 'completed' && run.isStopping === true;
  if (status === 'running' || hasNews) {
    takeArrived(run);
    return { isHeld: true, ...tailOf(run, from) };
  }
  if (isEnd(status)) endRun(turn, run, { status, result, error }, size);
  else setStatus(turn, run, status);
  if (status === 'stuck') {
    run.error = error;
    run.stuckCount = (run.stuckCount ?? 0) + 1;
    // During a deployment, the next worker may have other code.
    if (run.stuckCount <= limits.stuckCountMax)
      setTimer(turn, run, '', turn.context.timeMs + 2 ** run.stuckCount * 500);
  }
  return { isHeld: false, length: from, entries: [] };
}

function beginWait(turn: Turn, run: Run, wait: Entry): void {
  if (run.waits === undefined) run.waits = [wait];
  else run.waits.push(wait);
  const error = sendFor(turn, run, wait);
  if (error !== undefined)
    return endWait(turn, run, wait, { state: 'failed', error, size: sizeOf(wait.name, 0, error) });
  const at = run.signals?.findIndex(({ name }) => name === wait.target) ?? -1;
  const [signal] = wait.kind === 'signal' && at >= 0 ? (run.signals?.splice(at, 1) ?? []) : [];
  if (signal !== undefined) {
    run.size -= signal.size;
    endWait(turn, run, wait, { state: 'done', value: signal.value, size: signal.size });
  } else if (wait.dueMs !== undefined) setTimer(turn, run, wait.name, wait.dueMs);
}

/** An answer comes too late if the run has ended, or was retried. */
export function answer(turn: Turn, given: Answer): void {
  const run = turn.shard.runs.get(given.run);
  const wait = run?.waits?.find(({ name }) => name === given.name);
  if (run?.stamp !== given.stamp || wait === undefined) return;
  const kept = keptOf(given);
  endWait(turn, run, wait, { ...kept, size: sizeOf(wait.name, kept.size, kept.error) });
}

/** @returns for each lease whether something has arrived for its run; null if it is lost */
export function renew({ shard }: Turn, { leases }: Renew): (boolean | null)[] {
  return leases.map(([key, token]) => {
    const held = shard.leases.get(key);
    if (held?.token !== token) return null;
    held.missedCount = 0;
    return shard.runs.get(key)?.arrived !== undefined;
  });
}

/** Leases count checks and not time, so an outage of the cluster costs them only one. */
export function check(turn: Turn): void {
  const { shard, context } = turn;
  let lapsedCount = 0;
  for (const [key, held] of shard.leases) {
    if (++held.missedCount <= held.checkCount || ++lapsedCount > limits.batchCountMax) continue;
    const run = shard.runs.get(key) as Run;
    const count = ++run.lossCount;
    if (count >= limits.lossesMax) {
      setStatus(turn, run, 'stuck');
      run.error = `${count} workers in a row have fallen silent with this run; a step may end or block its process. Retry the run once that is corrected`;
    } else if (count > 1) {
      // One run may kill its workers, and the others must get away from it.
      setStatus(turn, run, 'waiting');
      setTimer(turn, run, '', context.timeMs + context.random() * 2 ** count * 500);
    } else setStatus(turn, run, 'ready');
  }
  if (shard.leases.size > 0) planCheck(turn);
}

export function due(turn: Turn, { run: key, name }: { run: string; name: string }): void {
  const run = turn.shard.runs.get(key);
  if (name === '' && (run?.status === 'waiting' || run?.status === 'stuck'))
    setStatus(turn, run, 'ready');
  const wait = run?.waits?.find((each) => each.name === name);
  if (run === undefined || wait === undefined) return;
  if (wait.kind === 'signal') {
    const error = ownProblem('WAIT_TIMEOUT', `the signal "${wait.target}" has not come in time`);
    endWait(turn, run, wait, { state: 'failed', error, size: sizeOf(name, 0, error) });
  } else
    endWait(turn, run, wait, { state: wait.kind === 'step' ? 'due' : 'done', size: sizeOf(name) });
}

/** The runs of a shard that a review looks at, and those of them that it wakes. */
const reviewLimits = { seenMax: 50_000, wokenMax: 64 } as const;

/**
 * A new worker may mean new code. The stuck runs try it, and so does one of the runs that wait at
 * each place: if the code is gone, that shows now and not when they are due.
 */
export function review(turn: Turn): void {
  const { runs, lines, leases } = turn.shard;
  for (const { stuck } of lines.values())
    for (const key of stuck) {
      const run = runs.get(key) as Run;
      if (run.lossCount < limits.lossesMax) setStatus(turn, run, 'ready');
    }
  // A worker with the old code may take a run first, or hold it now, so the tries begin anew.
  for (const index of [leases, ...Array.from(lines.values(), ({ ready }) => ready)])
    for (const key of index.keys()) (runs.get(key) as Run).stuckCount &&= 0;
  const places = new Set<string>();
  let seenCount = 0;
  for (const run of runs.values()) {
    if (++seenCount > reviewLimits.seenMax || places.size === reviewLimits.wokenMax) return;
    if (run.status !== 'waiting' || run.lossCount > 0) continue;
    // Names in loops differ by a number.
    const place = `${nameOf(run.key).workflow}/${run.waits?.[0]?.name.replace(/\d+/g, '')}`;
    if (!places.has(place)) setStatus(turn, run, 'ready');
    places.add(place);
  }
}
