// Decides for how long a run is kept after its end. A shard has one list for its failed runs and
// one for its other ended runs, and evicts the oldest of a list that is beyond its limits. From
// version 6 of the service on, a run that needs an administrator is not deleted then, but moves to
// a third list. From version 7 on that list evicts nothing: its oldest runs shrink instead, and
// move to a fourth. While a node's memory is full, the first two lists are shortened (`shed`).

import { assert, must } from '../../base/assert.ts';
import { keepAsBefore } from './earlier/retention.ts';
import { hasRule } from './earlier/rules.ts';
import { idLimits, noIds, rememberId } from './ids.ts';
import { isUnsettled } from './remaining-effects.ts';
import { firstKeysOf, indexedRun, oldestOf } from './shard-runs.ts';
import { shrunkCopyOf } from './shrinking.ts';
import {
  isEnd,
  limits,
  lineOf,
  nameOf,
  type RetainedRuns,
  type Run,
  runStatuses,
  type Shard,
  type Shards,
  type Turn,
} from './state.ts';

/** A list of ended runs, its limits, and what becomes of a run for which it has no room. */
interface BoundedList {
  readonly list: RetainedRuns;
  readonly countMax: number;
  readonly sizeMax: number;
  /** The largest run does not count towards `sizeMax` if it has more bytes than this. */
  readonly exemptSize: number;
  readonly displace: (turn: Turn, run: Run) => void;
}

/** Lists a run as unsettled, or takes it off that list. */
export function indexUnsettled(shard: Shard, run: Run): void {
  const line = lineOf(shard, run);
  if (!isUnsettled(run)) return void line.unsettled?.delete(run.key);
  line.unsettled ??= new Set();
  line.unsettled.add(run.key);
}

/**
 * Retains a run that has ended, and evicts the oldest beyond the retention limits. A pinned run (a
 * child that its parent may still undo) is exempt.
 */
export function keep(turn: Turn, run: Run): void {
  indexUnsettled(turn.shard, run);
  if (run.isPinned) return;
  if (hasRule(turn.version, 'keepsWithinRoom') && needsAdministrator(turn.shard, run))
    return add(turn.shard, 'setAside', run);
  const list = listFor(turn.shard, run);
  if (!hasRule(turn.version, 'setsRunsAside')) return keepAsBefore(turn, run, list, evict);
  const { keptCountMax: countMax, keptSizeMax: sizeMax } = limits;
  // Nobody retries a completed run, so only one that could not be kept at all gets more room.
  const exemptSize = run.status === 'failed' ? 0 : sizeMax;
  append(turn, run, { list, countMax, sizeMax, exemptSize, displace: evictOrSetAside });
}

/**
 * Without the exemption of the largest run, one that takes most of a list's room would be displaced
 * by the next few small ones.
 */
function append(turn: Turn, run: Run, bounded: BoundedList): void {
  const { list, countMax, sizeMax, exemptSize, displace } = bounded;
  const { shard } = turn;
  // Two such runs cannot both stay, and displacing the small ones before them would not help.
  if (run.size > sizeMax && list.size > sizeMax && largestOf(shard, list).size > sizeMax)
    displace(turn, indexedRun(shard, largestOf(shard, list).key));
  list.keys.add(run.key);
  list.size += run.size;
  if (list.largest !== undefined && run.size >= list.largest.size)
    list.largest = { key: run.key, size: run.size };
  function isTooLarge(): boolean {
    if (list.size <= sizeMax) return false;
    const { size } = largestOf(shard, list);
    return size <= exemptSize || list.size - size > sizeMax;
  }
  while (list.keys.size > countMax || isTooLarge()) displace(turn, oldestOf(shard, list));
  assert(list.keys.has(run.key), 'the newest run stays, so that its caller can ask for it');
}

/** Of equal runs it takes the newest, which stays longest, so that a search is rarely needed. */
function largestOf(shard: Shard, list: RetainedRuns): NonNullable<RetainedRuns['largest']> {
  if (list.largest === undefined)
    for (const key of list.keys) {
      const { size } = indexedRun(shard, key);
      if (size >= (list.largest?.size ?? 0)) list.largest = { key, size };
    }
  return must(list.largest, 'the list has a run');
}

function add(shard: Shard, name: 'setAside' | 'shrunk', run: Run): void {
  const list = shard[name] ?? { keys: new Set(), size: 0 };
  shard[name] = list;
  list.keys.add(run.key);
  list.size += run.size;
}

function needsAdministrator(shard: Shard, run: Run): boolean {
  const { unsettled, restored } = lineOf(shard, run);
  return (unsettled?.has(run.key) || restored?.has(run.key)) === true;
}

/** Moves the unsettled runs that earlier versions have left in the first two lists to the third. */
export function setUnsettledAside({ shard }: Turn): void {
  for (const key of [...shard.failed.keys, ...shard.finished.keys]) {
    const run = indexedRun(shard, key);
    if (!needsAdministrator(shard, run)) continue;
    unlist(shard, run);
    add(shard, 'setAside', run);
  }
}

/** Shrinks the oldest runs of the third list. */
export function shrinkOldest(turn: Turn, count: number): void {
  const { shard } = turn;
  for (const key of firstKeysOf(shard.setAside, count)) {
    const run = indexedRun(shard, key);
    unlist(shard, run);
    // The last answer of a child may have settled it since it was set aside.
    if (!needsAdministrator(shard, run)) keep(turn, run);
    else add(shard, 'shrunk', Object.assign(run, shrunkCopyOf(run)));
  }
}

function evictOrSetAside(turn: Turn, run: Run): void {
  const { shard } = turn;
  if (!needsAdministrator(shard, run)) return evict(turn, run);
  unlist(shard, run);
  if (hasRule(turn.version, 'keepsWithinRoom')) return add(shard, 'setAside', run);
  shard.setAside ??= { keys: new Set(), size: 0 };
  const { unsettledCountMax: countMax, unsettledSizeMax: sizeMax } = limits;
  append(turn, run, {
    list: shard.setAside,
    countMax,
    sizeMax,
    exemptSize: 0,
    displace: evictUnsettled,
  });
}

/** Only in version 6. The shard remembers the loss, for the finding `runs-dropped`. */
function evictUnsettled(turn: Turn, run: Run): void {
  const { shard, context } = turn;
  const count = (shard.lostUnsettled?.count ?? 0) + 1;
  shard.lostUnsettled = { count, workflow: nameOf(run.key).workflow, atMs: context.timeMs };
  evict(turn, run);
}

/**
 * Deletes a kept run, but remembers its id. The id of a child is not remembered, because only its
 * parent starts it.
 */
function evict({ shard, context }: Turn, run: Run): void {
  const { key, status, input, inputHash, result, idLifetimeMs = idLimits.usualLifetimeMs } = run;
  removeRun(shard, run);
  if (run.parent !== undefined || !isEnd(status)) return;
  shard.ids ??= noIds();
  const untilMs = run.sinceMs + idLifetimeMs;
  rememberId(shard.ids, { key, status, input, inputHash, result, untilMs }, context.timeMs);
}

/** Deletes a run that has ended. */
export function removeRun(shard: Shard, run: Run): void {
  assert(isEnd(run.status), 'only a run that has ended is removed');
  const { counts, restored } = lineOf(shard, run);
  restored?.delete(run.key);
  unretainRun(shard, run);
  shard.runs.delete(run.key);
  counts[run.status] -= 1;
  if (runStatuses.every((status) => counts[status] === 0))
    shard.lines.delete(nameOf(run.key).workflow);
}

/** The reverse of `keep`. */
export function unretainRun(shard: Shard, run: Run): void {
  unlist(shard, run);
  lineOf(shard, run).unsettled?.delete(run.key);
}

/** Takes a run off the list of restored runs. @returns whether it was on that list */
export function settleRestored(turn: Turn, run: Run): boolean {
  const { shard } = turn;
  if (!lineOf(shard, run).restored?.delete(run.key)) return false;
  if (asideListOf(shard, run) !== undefined) {
    unretainRun(shard, run);
    keep(turn, run);
  }
  return true;
}

function asideListOf({ setAside, shrunk }: Shard, { key }: Run): RetainedRuns | undefined {
  if (setAside?.keys.has(key)) return setAside;
  return shrunk?.keys.has(key) ? shrunk : undefined;
}

function unlist(shard: Shard, run: Run): void {
  const list = asideListOf(shard, run) ?? listFor(shard, run);
  if (list.keys.delete(run.key)) list.size -= run.size;
  if (list.largest?.key === run.key) list.largest = undefined;
}

function listFor(shard: Shard, { status }: Run): RetainedRuns {
  return status === 'failed' ? shard.failed : shard.finished;
}

/** The lists that give way to a full memory, in that order. */
const sheddableLists = ['finished', 'failed'] as const;

/** Has a shard drop the oldest runs of one list. */
export interface Shedding {
  readonly key: string;
  readonly list: (typeof sheddableLists)[number];
  readonly count: number;
}

/** The bytes in each of `sheddableLists`. */
export function sheddableSizesOf(state: Shards): number[] {
  const shards = [...state.values()];
  return sheddableLists.map((name) => shards.reduce((sum, shard) => sum + shard[name].size, 0));
}

/**
 * Selects the oldest runs that make up half of one kind in the partition. A shard cannot do that by
 * itself, because with large runs it may have only one.
 *
 * @param rank a position in `sheddableLists`
 */
export function planShedding(state: Shards, rank: number, timeMs: number): Shedding[] {
  const list = must(sheddableLists[rank], 'the leader has got the rank from the sizes');
  // The order of the shards depends on the partition's splits and merges.
  const shards = [...state].sort(([one], [other]) => (one < other ? -1 : 1));
  const runs = shards.flatMap(([key, shard]) =>
    Array.from(shard[list].keys, (runKey) => ({ key, run: indexedRun(shard, runKey) })),
  );
  const counts = new Map<string, number>();
  let restSize = (sheddableSizesOf(state)[rank] ?? 0) / 2;
  for (const { key, run } of runs.sort((one, other) => one.run.sinceMs - other.run.sinceMs)) {
    if (restSize <= 0 || isFresh(run, timeMs)) break;
    restSize -= run.size;
    counts.set(key, (counts.get(key) ?? 0) + 1);
  }
  return Array.from(counts, ([key, count]) => ({ key, list, count }));
}

/** Runs from a timer while a node's memory is full. */
export function shed(turn: Turn, { list, count }: Shedding): void {
  const { shard, context } = turn;
  for (const key of [...shard[list].keys].slice(0, count)) {
    const run = indexedRun(shard, key);
    // Runs may have left the list since the plan was made.
    if (isFresh(run, context.timeMs)) return;
    evictOrSetAside(turn, run);
    if (!shard.runs.has(key)) shard.shedAtMs = context.timeMs;
  }
}

function isFresh({ sinceMs }: Run, timeMs: number): boolean {
  return timeMs - sinceMs < limits.keptMsMin;
}
