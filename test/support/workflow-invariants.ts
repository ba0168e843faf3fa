// The rules that hold between the workflow runs of a shard and its indexes after every command.
// Checking them reads the whole shard, so only tests and the simulator do.

import { assert } from '../../src/base/assert.ts';
import { isFinal, isStop } from '../../src/workflows/service/entries.ts';
import { indexedRun } from '../../src/workflows/service/shard-runs.ts';
import {
  isEnd,
  nameOf,
  type RetainedRuns,
  type Run,
  runStatuses,
  type Shard,
} from '../../src/workflows/service/state.ts';

/** @throws AssertionError */
export function checkShard(shard: Shard): void {
  const runs = Array.from(shard.runs.keys(), (key) => indexedRun(shard, key));
  for (const run of runs) checkRun(shard, run);
  const running = runs.filter(({ status }) => status === 'running');
  assert(shard.leases.size === running.length, 'only running runs have leases');
  for (const [workflow, line] of shard.lines) {
    const workflowRuns = runs.filter(({ key }) => nameOf(key).workflow === workflow);
    for (const status of runStatuses) {
      const count = workflowRuns.filter((run) => run.status === status).length;
      assert(line.counts[status] === count, 'a line counts the runs of each status');
    }
    const children = workflowRuns.filter(({ status, depth }) => status === 'running' && depth);
    assert((line.runningChildCount ?? 0) === children.length, 'a line counts its running children');
    const held = shard.held?.get(workflow);
    const heldCounts = [...(held?.values() ?? [])].map(({ keys }) => keys.size);
    assert(held?.size !== 0 && !heldCounts.includes(0), 'a queue of held runs is not empty');
    const readyCount = heldCounts.reduce((sum, count) => sum + count, line.ready.size);
    assert(readyCount === line.counts.ready, 'a ready run is in its line, or held');
    for (const [level, { openSize }] of line.usages ?? []) {
      const runsOfLevel = workflowRuns.filter(({ depth = 0 }) => depth === level);
      const size = runsOfLevel.reduce((sum, { counted = 0 }) => sum + counted, 0);
      assert(openSize === size, 'a level sums up the growth of its runs');
    }
    assert(line.stuck.size === line.counts.stuck, 'a line has exactly its stuck runs');
  }
  for (const { keys, size, largest } of listsOf(shard)) {
    const sum = runs.reduce((all, run) => (keys.has(run.key) ? all + run.size : all), 0);
    assert(size === sum, 'the size of the kept runs is the sum of theirs');
    if (largest === undefined) continue;
    const sizes = runs.filter(({ key }) => keys.has(key)).map((run) => run.size);
    assert(keys.has(largest.key) && largest.size === Math.max(...sizes), 'the largest is known');
  }
}

function listsOf({ failed, finished, setAside, shrunk }: Shard): RetainedRuns[] {
  return [failed, finished, setAside, shrunk].filter((list) => list !== undefined);
}

function checkRun(shard: Shard, run: Run): void {
  const { key, status, waits } = run;
  const entries = [...run.history, ...(run.arrived ?? [])];
  const listCount = listsOf(shard).filter(({ keys }) => keys.has(key)).length;
  assert(shard.leases.has(key) === (status === 'running'), 'a running run has a lease');
  assert(run.arrived === undefined || status === 'running', 'only a held run has arrivals');
  assert(listCount === Number(isEnd(status) && !run.isPinned), 'an ended run is kept or pinned');
  assert((run.isStopping === true) === entries.some(isStop), 'a run stops by an entry');
  assert(!run.isShrunk || isEnd(status), 'a shrunk run stays ended');
  assert(run.counted === undefined || !isEnd(status), 'an ended run does not count as open');
  assert(waits?.length !== 0, 'a run without waits has no list of them');
  for (const name of shard.lines.get(nameOf(key).workflow)?.doubted?.get(key) ?? [])
    assert(waits?.some((wait) => wait.name === name) === true, 'only an open wait is in doubt');
  const last = new Map(entries.map((entry) => [entry.name, entry]));
  for (const { name, kind } of waits ?? []) {
    assert(last.get(name)?.state === 'waiting', 'an open wait has no outcome');
    assert(!isEnd(status) || kind === 'call' || kind === 'child', 'an ended run only has answers');
  }
  const outcomes = entries.filter((entry) => entry.name !== '' && isFinal(entry));
  assert(
    new Set(outcomes.map(({ name }) => name)).size === outcomes.length,
    'a name has one outcome',
  );
}
