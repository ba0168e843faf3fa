// Starting, cancelling and removing runs, and for how long an ended run and its id are kept.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import {
  call,
  child,
  done,
  failed,
  failure,
  leaseMs,
  neighbours,
  sleep,
  undoable,
  WorkflowService,
} from '../../../test/support/workflow-service.ts';
import type { Change } from './entries.ts';
import { idLimits } from './ids.ts';
import type { Started } from './run-commands.ts';
import { limits, shardOf } from './state.ts';

const [first = '', second = '', third = '', fourth = ''] = neighbours(4);

function keptOf(flows: WorkflowService): string[] {
  return [first, second, third, fourth].filter((name) => flows.has(name));
}

test('a second start finds the first run, and is refused if its input is another', () => {
  const flows = new WorkflowService();
  assert.deepEqual(flows.command('start', 'b'), { stamp: flows.run('b').stamp });
  const start = (input: number) => flows.command('start', 'a', { input, leaseMs }) as Started;
  const { stamp, token } = start(1);
  assert.equal(token, flows.tokenOf('a') ?? assert.fail('its starter holds it'));
  assert.deepEqual([start(1), start(2)], [{ stamp, ending: undefined }, 'OTHER_INPUT']);
  flows.save('a', 'completed', [], { result: 7 });
  const ending = { run: 'a/1', stamp, status: 'completed', result: 7, error: undefined };
  assert.deepEqual([start(1), flows.endings], [{ stamp, ending }, [ending]]);
});

test('the event of an end leaves out a large result, and one with a Buffer', () => {
  for (const result of ['x'.repeat(4_087), Buffer.of(1), 'x'.repeat(4_086)]) {
    const flows = new WorkflowService();
    flows.save('a', 'completed', [], { result });
    const [ending] = flows.endings as { result?: unknown; isPartial?: boolean }[];
    const expected = result.length === 4_086 ? [result, undefined] : [undefined, true];
    assert.deepEqual([ending?.result, ending?.isPartial], expected);
  }
});

test('workers are told when a workflow has a ready run again, and not of each', () => {
  const flows = new WorkflowService();
  const ids = Array.from({ length: 400 }, (_, at) => `${at + 2}`);
  const id = ids.find((each) => shardOf(`a/${each}`) === shardOf('a/1'));
  flows.command('start', 'a');
  flows.command('start', 'a', { id });
  flows.take('a', { count: 2 });
  assert.deepEqual(flows.events, ['ready a']);
  flows.save('a', 'ready');
  assert.deepEqual(flows.events, ['ready a', 'ready a']);
  assert.equal(flows.timers.size, 1, 'the other lease is still checked');
});

test('a cancellation ends a run at once, unless something must be undone or waited for', () => {
  const statusAfter = (changes: Change[], status: 'waiting' | 'running' = 'waiting'): string => {
    const flows = new WorkflowService();
    flows.isDelayed = true;
    flows.save('a', status, [done('plain'), sleep('z'), ...changes]);
    assert.equal(flows.command('cancel', 'a'), true);
    const hasEnded = flows.run('a').status === 'cancelled';
    assert.equal(flows.command('cancel', 'a'), !hasEnded);
    const { history, arrived = [] } = flows.run('a');
    const stops = [...history, ...arrived].filter(({ kind }) => kind === 'cancel');
    return `${flows.run('a').status} ${stops.length}`;
  };
  assert.deepEqual([statusAfter([]), statusAfter([call('c')])], ['cancelled 0', 'cancelled 0']);
  assert.equal(statusAfter([done('s', undoable)]), 'ready 1');
  assert.equal(statusAfter([child('c')]), 'ready 1');
  assert.equal(statusAfter([], 'running'), 'running 1');
});

test('a run whose worker was lost may have begun steps, which a cancellation does not hide', () => {
  for (const [force, story] of [
    [false, 'ready: cancel'],
    [true, 'cancelled: lost'],
  ] as const) {
    const flows = new WorkflowService();
    flows.save('a', 'running');
    flows.advance(leaseMs + 1_000);
    flows.command('cancel', 'a', { force });
    assert.equal(flows.story('a'), story);
  }
});

test('a forced cancellation takes the lease, and names all that may remain', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running', [done('s', undoable)], { running: [['t', 0, false]] });
  flows.command('cancel', 'a', { force: true });
  assert.deepEqual(flows.remaining('a'), ['s not-undone', 't unknown', '? unknown']);
  assert.deepEqual([flows.inspect('a').isUnsettled, flows.timers.size], [true, 0]);
  assert.equal(flows.command('retry', 'a'), false);
  flows.save('b', 'running');
  flows.command('cancel', 'b', { force: true });
  assert.deepEqual(flows.remaining('b'), ['? unknown']);
});

test('a run is unsettled only by what has an undo, and no longer once it is retried', () => {
  const flows = new WorkflowService();
  flows.save('a', 'failed', [done('plain'), done('s', undoable), failure(), done('undo:s')]);
  assert.deepEqual(
    [flows.remaining('a'), flows.inspect('a').isUnsettled],
    [['plain no-undo'], undefined],
  );
  flows.save('b', 'failed', [done('plain'), done('s', undoable), failure(), failed('undo:s')]);
  assert.equal(flows.inspect('b').isUnsettled, true);
  flows.command('retry', 'b');
  assert.equal(flows.inspect('b').isUnsettled, undefined);
  flows.save('c', 'completed', [done('s', undoable)]);
  assert.deepEqual([flows.remaining('c'), flows.inspect('c').isUnsettled], [[], undefined]);
});

test('only a run that has ended is removed, and its id is then free', () => {
  const flows = new WorkflowService();
  flows.command('start', 'a', { input: 1 });
  assert.deepEqual([flows.command('remove', 'a'), flows.command('retry', 'a')], [false, false]);
  flows.save('a', 'completed');
  assert.deepEqual(
    [1, 2].map(() => flows.command('remove', 'a')),
    [true, 'NO_SUCH_RUN'],
  );
  assert.equal(flows.shardOf('a').lines.size, 0);
  flows.command('start', 'a', { input: 2 });
  assert.equal(flows.story('a'), 'ready:');
});

test('the oldest ended runs give way, and failed ones only to other failed ones', (t) => {
  lowerLimits(t, limits, { keptCountMax: 2 });
  const flows = new WorkflowService();
  flows.save(first, 'failed', [failure()]);
  for (const name of [second, third]) flows.save(name, 'completed');
  assert.deepEqual(keptOf(flows), [first, second, third]);
  flows.save(fourth, 'completed');
  assert.deepEqual(keptOf(flows), [first, third, fourth]);
});

test('in version 5, a run beyond the size of all stays only until the next one ends', (t) => {
  const flows = new WorkflowService({ version: 5 });
  flows.save(first, 'completed');
  lowerLimits(t, limits, { keptSizeMax: flows.run(first).size + 1_000 });
  flows.save(second, 'completed', [done('s', { size: 9_000 })]);
  assert.deepEqual(keptOf(flows), [first, second]);
  flows.save(third, 'completed');
  Object.assign(limits, { keptSizeMax: flows.shardOf(first).finished.size });
  assert.deepEqual(keptOf(flows), [first, third]);
  flows.save(fourth, 'completed');
  assert.deepEqual(keptOf(flows).slice(-1), [fourth]);
  assert.equal(flows.has(first), false);
});

test('the id of a dropped run prevents a start for its lifetime, unless it is removed', (t) => {
  lowerLimits(t, limits, { keptCountMax: 1 });
  const flows = new WorkflowService();
  const start = (name: string, input = 1) => flows.command('start', name, { input }) as Started;
  flows.command('start', first, { input: 1, idLifetimeMs: 5_000 });
  for (const name of [first, second, third, fourth]) {
    start(name);
    flows.save(name, 'completed', [], { result: 7 });
  }
  flows.advance(4_000);
  assert.deepEqual([start(first).ending?.result, start(first, 2)], [7, 'OTHER_INPUT']);
  assert.equal(flows.command('remove', second), true);
  flows.advance(idLimits.usualLifetimeMs - 5_000);
  for (const name of [first, second, third]) start(name);
  assert.deepEqual(keptOf(flows), [first, second, fourth]);
});

test('a dropped child leaves no id behind', (t) => {
  lowerLimits(t, limits, { keptCountMax: 1 });
  const flows = new WorkflowService();
  flows.save('parent', 'waiting', [child(first)]);
  for (const name of [first, second]) flows.save(name, 'completed');
  assert.equal(flows.command('remove', first), 'NO_SUCH_RUN');
});

test('a workflow keeps its counts when one of its runs is removed', () => {
  const flows = new WorkflowService();
  const ids = Array.from({ length: 999 }, (_, at) => `${at + 2}`);
  flows.save('a', 'completed');
  flows.command('start', 'a', { id: ids.find((id) => shardOf(`a/${id}`) === shardOf('a/1')) });
  flows.command('remove', 'a');
  assert.equal(flows.take('a').claims.length, 1);
});

test('a run without a parent that is cancelled at once notes nothing as unused', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running', [call('c'), call('d')]);
  flows.reply();
  flows.command('cancel', 'a', { force: true });
  flows.reply();
  assert.equal(flows.story('a'), 'cancelled: c waiting, d waiting, lost, c done, d done');
});
