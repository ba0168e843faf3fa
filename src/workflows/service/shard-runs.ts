// How commands and queries reach the workflow runs of a shard. A snapshot holds up commands for a
// time that grows with the number of objects in the state. So a waiting run is packed into one
// string. A command unpacks the runs that it asks for, notes them in `shard.opened`, and packs them
// again when it ends. A query gets a copy.

import { must } from '../../base/assert.ts';
import { packRun, unpackRun } from './packed-runs.ts';
import type { AnyShard, RetainedRuns, Run, Shard, Turn } from './state.ts';

/**
 * Version 1 of the service did not pack runs. After an upgrade, a background sweep packs `countMax`
 * of them in each shard, and then pauses.
 */
const sweepLimits = { countMax: 200, pauseMs: 1_000 } as const;

/** The run with this key, if it is kept. */
export function runAt(shard: AnyShard, key: string): Run | undefined {
  const storedRun = shard.runs.get(key);
  const run = typeof storedRun === 'string' ? unpackRun(key, storedRun) : storedRun;
  if (run === undefined || shard.opened === undefined) return run;
  shard.opened.add(key);
  if (run !== storedRun) shard.runs.set(key, run);
  return run;
}

/** The run of a key that an index of its shard has. */
export function indexedRun(shard: AnyShard, key: string): Run {
  return must(runAt(shard, key), 'the indexes of a shard have only its runs');
}

/** Runs one command, and then packs the runs that it has asked for. Throws what `work` throws. */
export function withOpenRuns<Result>(turn: Turn, work: () => Result): Result {
  const { shard } = turn;
  const opened = new Set<string>();
  shard.opened = opened;
  try {
    const result = work();
    if (!shard.isSwept) planSweep(turn);
    shard.isSwept = true;
    return result;
  } finally {
    shard.opened = undefined;
    for (const key of opened) tryPack(shard, key);
  }
}

/**
 * Packs some of the runs that version 1 has left. Packing them all in a migration would hold up
 * every run.
 */
export function sweep(turn: Turn): void {
  let count = 0;
  for (const key of turn.shard.runs.keys()) {
    if (tryPack(turn.shard, key)) count += 1;
    if (count === sweepLimits.countMax) return planSweep(turn);
  }
}

function planSweep({ context }: Turn): void {
  context.setTimer('sweep', { afterMs: sweepLimits.pauseMs }, 'sweep', context.key);
}

function tryPack({ runs }: AnyShard, key: string): boolean {
  const run = runs.get(key);
  const text = typeof run === 'object' ? packRun(run) : undefined;
  if (text !== undefined) runs.set(key, text);
  return text !== undefined;
}

/** The run that has been longest in a list of ended runs. */
export function oldestOf(shard: Shard, { keys: [oldest] }: RetainedRuns): Run {
  return indexedRun(shard, must(oldest, 'the limits have room for one run'));
}

/** The keys of the oldest runs in a list, without copying the rest. */
export function firstKeysOf(list: RetainedRuns | undefined, count: number): string[] {
  const keys: string[] = [];
  for (const key of list?.keys ?? []) {
    if (keys.length === count) break;
    keys.push(key);
  }
  return keys;
}
