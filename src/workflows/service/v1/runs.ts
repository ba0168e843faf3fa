// How a run changes its status, and how what it waits for reaches it. These functions keep the
// indexes of a shard, and every command goes through them.

import { sendEnd } from './messages.ts';
import {
  type Change,
  type Ending,
  type EndStatus,
  type Entry,
  isStop,
  type Kept,
  type Line,
  limits,
  nameOf,
  type Run,
  type RunStatus,
  runStatuses,
  type Shard,
  type Turn,
} from './state.ts';
import { endingOf } from './views.ts';

/** Every listener reads every event, so a larger result is left to those who ask for it. */
const eventResultSizeMax = 4_096;
const checkTimer = 'check';

export function addRun({ runs, lines }: Shard, run: Run): void {
  const { workflow } = nameOf(run.key);
  const line = lines.get(workflow) ?? {
    counts: Object.fromEntries(runStatuses.map((status) => [status, 0])) as Line['counts'],
    ready: new Set(),
    stuck: new Set(),
  };
  lines.set(workflow, line);
  line.counts[run.status] += 1;
  runs.set(run.key, run);
}

/** The run must have ended. */
export function removeRun(shard: Shard, run: Run): void {
  const { workflow } = nameOf(run.key);
  const { counts } = shard.lines.get(workflow) as Line;
  unkeep(shard, run);
  shard.runs.delete(run.key);
  counts[run.status] -= 1;
  if (runStatuses.every((status) => counts[status] === 0)) shard.lines.delete(workflow);
}

export function setStatus({ shard, context }: Turn, run: Run, status: RunStatus): void {
  const { key, status: before } = run;
  if (status === before) return;
  const { workflow } = nameOf(key);
  const line = shard.lines.get(workflow) as Line;
  line.counts[before] -= 1;
  line.counts[status] += 1;
  run.status = status;
  run.sinceMs = context.timeMs;
  if (before === 'ready' || before === 'stuck') line[before].delete(key);
  if (status === 'ready' || status === 'stuck') line[status].add(key);
  if (status === 'ready' && line.ready.size === 1) context.emit('ready', workflow);
  if (before === 'stuck') run.error = undefined;
  if (before !== 'running') return;
  takeArrived(run);
  shard.leases.delete(key);
  if (shard.leases.size === 0) context.cancelTimer(checkTimer);
}

/** Gives the run to a worker. @returns the token that its writes need */
export function lease(turn: Turn, run: Run, leaseMs: number): number {
  const { shard } = turn;
  if (shard.leases.size === 0) planCheck(turn);
  const checkCount = Math.ceil(leaseMs / limits.checkMs);
  shard.leases.set(run.key, { token: ++shard.lastToken, checkCount, missedCount: 0 });
  setStatus(turn, run, 'running');
  return shard.lastToken;
}

/** All shards check at the same times, and so share an entry of the log. */
export function planCheck({ context }: Turn): void {
  const afterMs = limits.checkMs - (context.timeMs % limits.checkMs);
  context.setTimer(checkTimer, { afterMs }, 'check', context.key);
}

/** The empty name wakes the run, and ends no wait. */
export function setTimer({ context }: Turn, run: Run, name: string, atMs: number): void {
  context.setTimer(run.uid + name, { atMs }, 'due', { run: run.key, name });
}

export function entryOf({ context }: Turn, run: Run, change: Change): Entry {
  const { afterMs, ...rest } = change;
  const entry = { ...rest, atMs: context.timeMs };
  if (afterMs !== undefined) entry.dueMs = context.timeMs + afterMs;
  if (isStop(change)) run.isStopping = true;
  run.size += change.size;
  return entry;
}

/** Adds what has happened outside of the run's function. */
export function arrive(turn: Turn, run: Run, change: Change): void {
  const entry = entryOf(turn, run, change);
  if (run.status !== 'running') {
    run.history.push(entry);
    setStatus(turn, run, 'ready');
  } else if (run.arrived === undefined) {
    run.arrived = [entry];
    turn.context.emit('arrived', run.key);
  } else run.arrived.push(entry);
}

export function takeArrived(run: Run): void {
  if (run.arrived === undefined) return;
  for (const entry of run.arrived) run.history.push(entry);
  run.arrived = undefined;
}

export function endWait(
  turn: Turn,
  run: Run,
  wait: Entry,
  outcome: Omit<Change, 'name' | 'kind'>,
): void {
  const { name, kind, dueMs, hasUndo } = wait;
  run.waits?.splice(run.waits.indexOf(wait), 1);
  if (run.waits?.length === 0) run.waits = undefined;
  if (dueMs !== undefined) turn.context.cancelTimer(run.uid + name);
  arrive(turn, run, { name, kind, ...outcome, ...(hasUndo && { hasUndo }) });
}

export function endRun(
  turn: Turn,
  run: Run,
  ending: {
    readonly status: EndStatus;
    readonly result?: unknown;
    readonly error?: string | undefined;
  },
  resultSize = 0,
): void {
  const { shard, context } = turn;
  const { waits = [] } = run;
  for (const { name, dueMs } of waits) if (dueMs !== undefined) context.cancelTimer(run.uid + name);
  setStatus(turn, run, ending.status);
  run.waits = undefined;
  run.result = ending.result;
  run.error = ending.error;
  run.size += resultSize;
  sendEnd(turn, run, waits);
  const event = endingOf(run) as Ending;
  const isPartial = resultSize > eventResultSizeMax;
  context.emit('ended', isPartial ? { ...event, result: undefined, isPartial } : event);
  const kept = keptOf(shard, run);
  kept.keys.add(run.key);
  kept.size += run.size;
  while (kept.keys.size > limits.keptCountMax || kept.size > limits.keptSizeMax) {
    const [oldest = run.key] = kept.keys;
    // However large the run is, its caller can still ask for the result.
    if (oldest === run.key) return;
    removeRun(shard, shard.runs.get(oldest) as Run);
  }
}

export function unkeep(shard: Shard, run: Run): void {
  const kept = keptOf(shard, run);
  kept.keys.delete(run.key);
  kept.size -= run.size;
}

function keptOf(shard: Shard, { status }: Run): Kept {
  return status === 'failed' ? shard.failed : shard.finished;
}
