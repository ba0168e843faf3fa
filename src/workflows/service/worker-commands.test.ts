// What workers may write and when they lose a run: leases, news, stuck runs and late results.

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
  lost,
  neighbours,
  sleep,
  timedOut,
  undoable,
  WorkflowService,
  waitFor,
} from '../../../test/support/workflow-service.ts';
import type { Change } from './entries.ts';
import type { Running } from './inputs.ts';
import { limits, shardOf } from './state.ts';
import type { Taken } from './worker-commands.ts';

/** The check after the last one that the lease covers. */
const lapseMs = leaseMs + 1_000;

function renew(flows: WorkflowService, running?: Running[], token = flows.tokenOf('a')): unknown {
  return flows.send('renew', { shard: shardOf('a/1'), leases: [['a/1', token, running]] });
}

function late(flows: WorkflowService, change: Change, more: object = {}): string {
  flows.send('late', { run: 'a/1', uid: flows.run('a').uid, repeat: 0, change, ...more });
  return flows.story('a');
}

test('runs are taken in the order in which they became ready, as many as are asked for', () => {
  const flows = new WorkflowService();
  const [first = '', second = '', third = ''] = neighbours(3);
  for (const name of [second, first, third]) {
    flows.command('start', name, { input: name });
    flows.advance(1);
  }
  const wanted = { workflows: ['other', first, second, third], codeMarks: [0, 7, 0, 0], count: 2 };
  const inputsOf = ({ claims, hasMore }: Taken) => [claims.map(({ input }) => input), hasMore];
  assert.deepEqual(inputsOf(flows.take(first, wanted)), [[second, first], true]);
  assert.deepEqual(inputsOf(flows.take(first, wanted)), [[third], false]);
  assert.equal(flows.shardOf(first).leases.get(`${first}/1`)?.codeMark, 7);
});

test('an answer takes no further run once its inputs and entries fill a batch', () => {
  const flows = new WorkflowService();
  const workflows = neighbours(3);
  for (const name of workflows) {
    flows.command('start', name, { input: 'x'.repeat(limits.batchSize / 2 - 1_000) });
    flows.save(name, 'ready', [done('s', { size: 990 })]);
  }
  const { claims, hasMore } = flows.take('w0', { workflows, count: 9 });
  assert.deepEqual([claims.length, hasMore], [2, true]);
});

test('a lease lapses after its checks, and each write or renewal begins them again', () => {
  const flows = new WorkflowService();
  flows.advance(300);
  for (const isWrite of [true, false, true]) {
    if (isWrite) flows.save('a', 'running');
    else assert.deepEqual(renew(flows), [false]);
    flows.advance(leaseMs);
  }
  // The checks are at whole seconds.
  flows.advance(699);
  assert.equal(flows.run('a').status, 'running');
  flows.advance(1);
  assert.deepEqual([flows.run('a').status, flows.timers.size], ['ready', 0]);
});

test('a worker that has lost its lease changes nothing, whether or not another has the run', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running');
  const token = flows.tokenOf('a');
  const stale = { run: 'a/1', token, status: 'completed', changes: [done('s')] };
  flows.advance(lapseMs);
  for (const status of ['ready', 'running']) {
    assert.deepEqual([flows.send('save', stale), renew(flows, [], token)], [undefined, [null]]);
    assert.equal(flows.story('a'), `${status}:`);
    flows.take('a');
  }
  assert.equal(flows.send('save', { ...stale, run: 'gone/1' }), undefined);
});

test('the next worker learns which steps may have run, and whether others may have', () => {
  const flows = new WorkflowService();
  const lossesNow = (codeMark: number): unknown => {
    flows.advance(60_000);
    const { wasLost, losses } = flows.take('a', { codeMarks: [codeMark] }).claims[0] ?? {};
    return wasLost && losses;
  };
  flows.command('start', 'a');
  assert.equal(lossesNow(1), false);
  flows.save('a', 'running', [], { running: [['old', 0, false]] });
  renew(flows, [['older', 0, false]]);
  flows.save('a', 'running', [], { running: [['written', 0, false]] });
  renew(flows, [['passed', 0, false]]);
  renew(flows, [['renewed', 0, false]]);
  const steps = ['written', 'renewed'];
  assert.deepEqual(lossesNow(2), { steps, codeMarks: [] });
  assert.deepEqual(lossesNow(3), { steps, codeMarks: [2] });
  lossesNow(4);
  assert.deepEqual(lossesNow(5), { steps, codeMarks: [2, 3] });
  flows.save('a', 'ready', [lost('written')]);
  assert.notEqual(lossesNow(5), false, 'a note is no progress');
  flows.save('a', 'ready', [lost('written'), done('written')]);
  assert.deepEqual([lossesNow(5), flows.run('a').losses], [false, undefined]);
  assert.notEqual(lossesNow(5), false);
  flows.save('a', 'waiting');
  assert.equal(flows.run('a').lossCount, 0, 'a worker has replayed the run up to its waits');
});

test('a worker that got news, or has listed a hundred steps, may have begun unlisted ones', () => {
  const many = Array.from(
    { length: limits.shownStepsMax },
    (_, at): Running => [`s${at}`, 0, false],
  );
  for (const [running, hasNews] of [
    [[], true],
    [[...many, ['more', 0, false] as const].slice(1), false],
  ] as const) {
    const flows = new WorkflowService();
    flows.save('a', 'running', [call('c')]);
    if (hasNews) flows.reply();
    flows.save('a', 'running', [], { running });
    renew(flows, [...running, ['renewed', 0, false]]);
    flows.advance(lapseMs);
    const { codeMarks, steps } = flows.run('a').losses ?? {};
    assert.deepEqual([codeMarks, steps?.length], [[0], hasNews ? 1 : limits.shownStepsMax]);
  }
});

test('a run that keeps losing its workers waits longer each time, and is stuck at last', () => {
  const flows = new WorkflowService();
  flows.command('start', 'a');
  const pausesMs: number[] = [];
  while (flows.take('a').claims.length > 0) {
    flows.advance(lapseMs);
    const [timer] = flows.timers.values();
    pausesMs.push((timer?.dueMs ?? flows.timeMs) - flows.timeMs);
    flows.advance(pausesMs.at(-1) ?? 0);
  }
  const doubling = [1, 2, 4, 8, 16, 32, 64, 128].map((seconds) => seconds * 1_000);
  assert.deepEqual(pausesMs, [0, ...doubling, 0]);
  flows.send('review', { shard: shardOf('a/1') });
  assert.match(`${flows.run('a').status}: ${flows.run('a').error}`, /^stuck: 10 workers in a row/);
  assert.equal(flows.command('retry', 'a'), true);
  assert.deepEqual([flows.take('a').claims[0]?.wasLost, flows.run('a').error], [true, undefined]);
});

test('what arrives for a held run follows the next write, which then keeps the run', () => {
  for (const status of ['waiting', 'failed', 'running'] as const) {
    const flows = new WorkflowService();
    flows.save('a', 'running', [call('c'), call('d')]);
    flows.reply();
    flows.reply();
    assert.deepEqual([renew(flows), flows.events], [[true], ['ready a', 'arrived a/1']]);
    const { isHeld, length, entries = [] } = flows.save('a', status, [done('s')]) ?? {};
    assert.deepEqual([isHeld, length, entries.map(({ name }) => name)], [true, 5, ['c', 'd']]);
    assert.equal(flows.story('a'), 'running: c waiting, d waiting, s done, c done, d done');
  }
});

test('an answer does not hold up a run that returns, but a cancellation does', () => {
  const statusAfter = (status: 'completed' | 'ready' | 'stuck', news: string, more = {}) => {
    const flows = new WorkflowService();
    flows.save('a', 'running', [call('c')]);
    if (news === 'answer') flows.reply();
    else flows.command('cancel', 'a');
    const { isHeld } = flows.save('a', status, [], more) ?? {};
    return `${isHeld ? 'held' : 'free'} ${flows.story('a')}`;
  };
  assert.equal(statusAfter('completed', 'answer'), 'free completed: c waiting, c done, unused c');
  assert.equal(statusAfter('ready', 'answer', { next: {} }), 'free ready:');
  assert.equal(statusAfter('ready', 'cancel'), 'free ready: c waiting, cancel');
  assert.equal(statusAfter('stuck', 'cancel'), 'free stuck: c waiting, cancel');
  assert.equal(statusAfter('completed', 'cancel'), 'held running: c waiting, cancel');
  assert.equal(statusAfter('ready', 'cancel', { next: {} }), 'held running: c waiting, cancel');
});

test('a write with a value that cannot be stored changes nothing', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running', [], { progress: { value: 'first' } });
  const bad = () => {};
  const unread = [{ name: 'x', data: bad }];
  for (const more of [
    { result: bad },
    { progress: { value: bad } },
    { next: { input: bad } },
    { next: { unread } },
  ])
    assert.throws(() => flows.save('a', 'ready', [done('s')], more), { code: 'INVALID_ARGUMENT' });
  flows.save('a', 'running');
  assert.deepEqual([flows.story('a'), flows.inspect('a').progress], ['running:', 'first']);
  flows.save('a', 'running', [], { progress: { value: 2 } });
  assert.equal(flows.inspect('a').progress, 2);
});

test('in version 4, a stuck run tries ten times, ever later, and again after progress or a review', () => {
  const flows = new WorkflowService({ version: 4 });
  const pauseMs = (changes: Change[] = []): number | undefined => {
    flows.save('a', 'stuck', changes, { error: 'other code' });
    const [timer] = flows.timers.values();
    assert.equal(flows.run('a').error, 'other code');
    const afterMs = timer && timer.dueMs - flows.timeMs;
    flows.advance(afterMs ?? 0);
    return afterMs;
  };
  const pausesMs = Array.from({ length: 11 }, () => pauseMs());
  assert.deepEqual([pausesMs[0], pausesMs[9], pausesMs[10]], [1_000, 512_000, undefined]);
  const review = () => flows.send('review', { shard: shardOf('a/1') });
  review();
  assert.deepEqual([pauseMs(), pauseMs(), pauseMs([done('s')])], [1_000, 2_000, 1_000]);
  flows.take('a');
  review();
  assert.equal(pauseMs(), 1_000);
  assert.equal(flows.take('a').claims[0]?.wasLost, false);
  flows.save('a', 'stuck', [], { hasLostWork: true });
  flows.command('retry', 'a');
  assert.equal(flows.take('a').claims[0]?.wasLost, true);
  assert.equal(pauseMs(), 1_000);
});

test('a review wakes one of the runs that wait at each point of the code', () => {
  const flows = new WorkflowService();
  const shard = shardOf('a/1');
  const ids = Array.from({ length: 400 }, (_, at) => `${at}`).filter(
    (id) => shardOf(`a/${id}`) === shard,
  );
  const waits = ['x1', 'x22', 'y', undefined];
  for (const [at, name] of waits.entries()) {
    const id = ids[at];
    const { token } = flows.command('start', 'a', { id, leaseMs }) as { token: number };
    const changes = name === undefined ? [] : [waitFor(name)];
    flows.send('save', { run: `a/${id}`, token, changes, status: name ? 'waiting' : 'completed' });
  }
  flows.send('review', { shard });
  const ready = flows.shardOf('a').lines.get('a')?.ready ?? [];
  assert.deepEqual([...ready], [`a/${ids[0]}`, `a/${ids[2]}`]);
});

test('a run that continues as new has new keys and no history, and carries what it has left', () => {
  const flows = new WorkflowService();
  flows.command('start', 'a', { input: 'first' });
  const { uid } = flows.run('a');
  flows.save('a', 'running', [done('used', undoable), failed('slow', timedOut), sleep('z')]);
  flows.save('a', 'running', [call('answered'), call('open')]);
  flows.reply();
  flows.save('a', 'ready', [], { next: { input: 'the second' } });
  flows.reply();
  assert.deepEqual([flows.story('a'), flows.timers.size], ['ready:', 0]);
  const left = ['slow unknown', 'answered no-undo', 'open unknown'];
  assert.deepEqual(flows.remaining('a'), left);
  const [claim] = flows.take('a').claims;
  assert.deepEqual([claim?.input, claim?.uid === uid], ['the second', false]);
  const many = Array.from({ length: 99 }, (_, at) => failed(`s${at}`, timedOut));
  flows.save('a', 'ready', many, { next: { input: 3 } });
  assert.deepEqual(flows.remaining('a').slice(0, 2), ['open unknown', 's0 unknown']);
  flows.command('cancel', 'a');
  assert.equal(flows.remaining('a').length, limits.carriedMax, 'a used step is not left over');
});

test('a run that continues as new begins without losses, repeats or stopped children', () => {
  const flows = new WorkflowService();
  flows.save('a', 'failed', [done('s', undoable), failure('s', []), done('undo:s')]);
  flows.command('retry', 'a', { force: true });
  flows.save('a', 'running', [child('first')]);
  flows.advance(lapseMs);
  flows.save('a', 'ready', [], { next: {} });
  const { wasLost, repeats } = flows.take('a').claims[0] ?? {};
  assert.deepEqual([wasLost, repeats, flows.run('a').isRetryForced], [false, undefined, false]);
  flows.save('a', 'completed', [child('second')]);
  assert.deepEqual([flows.story('first'), flows.story('second')], ['cancelled:', 'cancelled:']);
});

test('a late result counts once, and only under the idempotency key of its attempt', () => {
  const flows = new WorkflowService();
  flows.save('a', 'waiting', [done('known'), failed('s', timedOut), waitFor('x')]);
  const before = flows.story('a');
  assert.equal(late(flows, done('s'), { uid: 'of an earlier run' }), before);
  assert.equal(late(flows, done('s'), { repeat: 1 }), before);
  assert.equal(late(flows, done('s'), { run: 'gone/1' }), before);
  assert.equal(late(flows, done('known')), before);
  flows.command('signal', 'a', { name: 'x' });
  flows.save('a', 'running');
  for (const value of ['first', 'second']) late(flows, done('s', { value }));
  late(flows, done('unseen'));
  flows.save('a', 'running');
  assert.match(flows.story('a'), /x done, late s, late unseen$/);
  assert.equal(flows.inspect('a').steps[1]?.result, 'first');
});

test('a late result reopens a failed run for its undo, and no other run', () => {
  const storyAfter = (end: 'failed' | 'completed' | 'forced', more: object): string => {
    const flows = new WorkflowService();
    flows.save('a', 'running', [
      failed('s', timedOut),
      ...(end === 'completed' ? [] : [failure('s')]),
    ]);
    flows.save('a', end === 'forced' ? 'ready' : end);
    if (end === 'forced') flows.command('cancel', 'a', { force: true });
    return `${late(flows, done('s', more))}; ${flows.remaining('a').join()}`;
  };
  const history = 's failed, failure s, late s';
  assert.equal(storyAfter('failed', undoable), `ready: ${history}; `);
  assert.equal(storyAfter('failed', {}), `failed: ${history}; s no-undo`);
  assert.equal(storyAfter('forced', undoable), `cancelled: ${history}; s not-undone`);
  assert.equal(storyAfter('completed', undoable), 'completed: s failed, late s; s not-undone');
});

test('the late result of an undo settles its step, once', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running', [done('s', undoable), failure(), failed('undo:s', timedOut)]);
  late(flows, done('other', undoable));
  flows.save('a', 'running', [done('undo:other')]);
  flows.save('a', 'failed');
  assert.equal(flows.inspect('a').isUnsettled, true);
  const story = late(flows, done('undo:s'));
  assert.deepEqual([flows.remaining('a'), flows.inspect('a').isUnsettled], [[], undefined]);
  assert.equal(late(flows, done('undo:s')), story);
});

test('one check ends a bounded number of leases, and the next ends the others', (t) => {
  lowerLimits(t, limits, { batchCountMax: 2 });
  const flows = new WorkflowService();
  for (const name of neighbours(3)) flows.save(name, 'running');
  const heldCounts = [lapseMs, 1_000].map((durationMs) => {
    flows.advance(durationMs);
    return flows.shardOf('w0').leases.size;
  });
  assert.deepEqual(heldCounts, [1, 0]);
});

test('a step that a worker runs is shown with the time at which it began', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running', [], { running: [['s', 700, false]] });
  const [{ status, sinceMs } = {}] = flows.inspect('a').steps;
  assert.deepEqual([status, sinceMs], ['running', flows.timeMs - 700]);
});

test('notes are optional, so that a worker of release 0.4.0 passes over them', () => {
  const flows = new WorkflowService();
  flows.save('a', 'running', [lost('s'), done('s')]);
  assert.deepEqual(
    flows.run('a').history.map(({ isOptional }) => isOptional),
    [true, undefined],
  );
});
