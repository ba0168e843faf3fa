// Which ended runs stay: large ones, those that need an administrator, and all under a full memory.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import {
  done,
  failed,
  failure,
  neighbours,
  undoable,
  WorkflowService,
} from '../../../test/support/workflow-service.ts';
import { droppedReportMs, healthOf } from './health.ts';
import { planShedding, sheddableSizesOf } from './retention.ts';
import type { Started } from './run-commands.ts';
import { limits, shardOf } from './state.ts';
import { backlogsOf, listOf } from './views.ts';

const names = neighbours(12);
const [first = '', second = '', third = ''] = names;
const key = shardOf(`${first}/1`);

/** The positions in `names` of the runs that are kept. */
function keptOf(flows: WorkflowService): number[] {
  return names.flatMap((name, at) => (flows.has(name) ? at : []));
}

function fail(flows: WorkflowService, name: string, size = 100): void {
  flows.save(name, 'failed', [done('s', { size }), failure()]);
}

function failToUndo(flows: WorkflowService, name: string, size = 100): void {
  flows.save(name, 'failed', [done('s', { ...undoable, size }), failure(), failed('undo:s')]);
}

function droppedIn({ state, timeMs }: WorkflowService): string[] {
  const findings = healthOf(state, { timeMs })?.findings ?? [];
  return findings
    .filter(({ cause }) => cause === 'runs-dropped')
    .map(({ summary, evidence }) => `${summary}: ${evidence.join()}`);
}

for (const size of [9_000, 50_000])
  test(`a run of ${size} bytes stays until later runs fill the room by themselves`, (t) => {
    lowerLimits(t, limits, { keptSizeMax: 10_000 });
    const flows = new WorkflowService();
    fail(flows, first, size);
    for (const name of names.slice(1, 5)) fail(flows, name, 2_000);
    assert.deepEqual(keptOf(flows), [0, 1, 2, 3, 4]);
    fail(flows, names[5] ?? '', 2_000);
    assert.deepEqual(keptOf(flows), [1, 2, 3, 4, 5]);
  });

test('a completed run counts towards the size limit, unless it exceeds that alone', (t) => {
  lowerLimits(t, limits, { keptSizeMax: 10_000 });
  const flows = new WorkflowService();
  for (const [at, size] of [6_000, 6_000, 50_000, 100].entries())
    flows.save(names[at] ?? '', 'completed', [done('s', { size })]);
  assert.deepEqual(keptOf(flows), [1, 2, 3]);
});

test('of two runs beyond the size limit, the older goes, and the small ones stay', (t) => {
  lowerLimits(t, limits, { keptSizeMax: 10_000 });
  const flows = new WorkflowService();
  for (const [at, size] of [100, 60_000, 100, 50_000].entries()) fail(flows, names[at] ?? '', size);
  assert.deepEqual(keptOf(flows), [0, 2, 3]);
});

const needingAdministrator: Record<string, (flows: WorkflowService) => void> = {
  'has failed': (flows) => failToUndo(flows, first),
  'was cancelled'(flows) {
    flows.save(first, 'waiting', [done('s', undoable)]);
    flows.command('cancel', first, { force: true });
  },
  'was restored'(flows) {
    flows.command('start', first);
    flows.send('recovered', { key, hasLostWrites: true, isRestore: true });
    flows.save(first, 'completed');
  },
};

for (const [how, end] of Object.entries(needingAdministrator))
  for (const version of [5, 6, 7])
    test(`version ${version} ${version === 5 ? 'drops' : 'keeps'} an unsettled run that ${how}`, (t) => {
      lowerLimits(t, limits, { keptCountMax: 1 });
      const flows = new WorkflowService({ version });
      end(flows);
      fail(flows, second);
      flows.save(third, 'completed');
      const unsettled = listOf(flows.state, { unsettled: true }).map(({ workflow }) => workflow);
      assert.deepEqual(unsettled, version === 5 ? [] : [first]);
      assert.deepEqual([droppedIn(flows), backlogsOf(flows.state)], [[], []]);
    });

test('a run that an administrator has settled is dropped like any other', (t) => {
  lowerLimits(t, limits, { keptCountMax: 1 });
  const flows = new WorkflowService();
  needingAdministrator['was restored']?.(flows);
  failToUndo(flows, second);
  fail(flows, third);
  flows.save(names[3] ?? '', 'completed');
  for (const name of [first, second]) assert.equal(flows.command('retry', name), true);
  flows.save(second, 'failed', [done('undo:s')]);
  assert.deepEqual(keptOf(flows), [0, 1]);
  fail(flows, names[4] ?? '');
  flows.save(names[5] ?? '', 'completed');
  assert.deepEqual(keptOf(flows), [4, 5]);
});

for (const lowered of [{ unsettledCountMax: 2 }, { unsettledSizeMax: 3_000 }])
  test(`beyond ${Object.keys(lowered).join()}, version 6 drops the oldest unsettled runs, and a finding says so`, (t) => {
    lowerLimits(t, limits, { keptCountMax: 1, ...lowered });
    const flows = new WorkflowService({ version: 6 });
    for (const name of names.slice(0, 3)) failToUndo(flows, name, 2_000);
    assert.deepEqual([keptOf(flows), droppedIn(flows)], [[0, 1, 2], []]);
    for (const name of names.slice(3, 5)) failToUndo(flows, name, 2_000);
    assert.deepEqual(keptOf(flows), [2, 3, 4]);
    for (const name of names.slice(2, 5)) flows.command('remove', name);
    flows.advance(droppedReportMs.unsettled - 1);
    assert.match(droppedIn(flows).join(), RegExp(`^unsettled runs.* 2 so far; .*"${second}"`));
    flows.advance(1);
    assert.deepEqual(droppedIn(flows), []);
  });

function shedHalf(flows: WorkflowService, rank: number): void {
  for (const input of planShedding(flows.state, rank, flows.timeMs)) flows.send('shed', input);
}

test('a full memory drops the older half of one kind, and spares fresh and unsettled runs', () => {
  // From version 7 on, an unsettled run is not in these lists at all.
  const flows = new WorkflowService({ version: 6 });
  for (const [at, end] of [failToUndo, fail, fail, fail].entries())
    end(flows, names[at] ?? '', 20_000 - 1_000 * at);
  for (const name of names.slice(4, 8)) flows.save(name, 'completed', [], { result: 7 });
  flows.advance(limits.keptMsMin - 1);
  assert.deepEqual(planShedding(flows.state, 0, flows.timeMs), []);
  flows.send('shed', { key, list: 'finished', count: 4 });
  flows.advance(1);
  flows.send('shed', { key, list: 'failed', count: 1 });
  assert.deepEqual([keptOf(flows).length, droppedIn(flows)], [8, []]);
  shedHalf(flows, 0);
  assert.deepEqual(keptOf(flows), [0, 1, 2, 3, 6, 7]);
  assert.equal((flows.command('start', names[4] ?? '') as Started).ending?.result, 7);
  shedHalf(flows, 1);
  assert.deepEqual(keptOf(flows), [0, 3, 6, 7]);
  assert.equal(sheddableSizesOf(flows.state)[1], flows.run(names[3] ?? '').size);
  assert.match(droppedIn(flows).join(), /^finished runs were dropped early/);
  flows.advance(droppedReportMs.shed);
  assert.deepEqual(droppedIn(flows), []);
});

test('half of the runs stay also if no shard has more than one', () => {
  const flows = new WorkflowService();
  const spread = ['a', 'b', 'c', 'd', 'e', 'f'];
  for (const name of spread) {
    fail(flows, name);
    flows.advance(limits.keptMsMin);
  }
  shedHalf(flows, 1);
  assert.deepEqual(
    spread.filter((name) => flows.has(name)),
    ['d', 'e', 'f'],
  );
});
