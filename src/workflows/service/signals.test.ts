// Signals reach a run once and in their order, and never go to a wait that has lost a race.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import {
  call,
  done,
  leaseMs,
  retrying,
  sleep,
  WorkflowService,
  waitFor,
} from '../../../test/support/workflow-service.ts';
import type { Change } from './entries.ts';
import { limits, shardOf } from './state.ts';
import type { Saved } from './worker-commands.ts';

function started(): WorkflowService {
  const flows = new WorkflowService();
  flows.command('start', 'a');
  return flows;
}

/** The first letter of the data is the name of the signal. */
function signal(flows: WorkflowService, ...all: string[]): unknown[] {
  return all.map((data) => flows.command('signal', 'a', { name: data.slice(0, 1), data }));
}

/** A write of the worker, which says that these waits are listening. */
function listen(flows: WorkflowService, waits: string, changes: Change[] = [], yielding?: string) {
  const listening = { waits: waits.split(' '), yielding: yielding?.split(' ') };
  return flows.save('a', 'waiting', changes, { listening });
}

/** The outcomes that the worker gets. */
function newsIn(saved: Saved | undefined): string[] {
  return (saved?.entries ?? []).map(({ name, value, error }) =>
    `${name} ${(value as string | undefined) ?? error?.code ?? ''}`.trim(),
  );
}

function unread(flows: WorkflowService): unknown[] {
  return flows.run('a').signals?.map(({ value }) => value) ?? [];
}

test('a run at rest takes a signal at once, and the next one waits for its worker', () => {
  const flows = started();
  listen(flows, 'x y', [waitFor('x'), waitFor('y')]);
  signal(flows, 'z1', 'y1', 'x1');
  assert.equal(flows.story('a'), 'ready: x waiting, y waiting, y done');
  assert.deepEqual([flows.run('a').history[2]?.value, unread(flows)], ['y1', ['z1', 'x1']]);
  assert.equal(flows.take('a').claims[0]?.hasBacklog, true);
  assert.deepEqual(newsIn(listen(flows, 'x')), ['x x1']);
});

for (const [version, outcome] of [
  [3, 'y'],
  [4, 'y a1'],
] as const)
  test(`a signal that is late for the oldest wait that lists it, in version ${version}`, () => {
    const flows = new WorkflowService({ version });
    flows.command('start', 'a');
    const waitForAny = (name: string, afterMs: number): Change =>
      waitFor(name, { target: undefined, signals: ['a'], afterMs });
    const listening = { waits: ['x', 'y'] };
    flows.save('a', 'running', [waitForAny('x', 100), waitForAny('y', 300)], { listening });
    signal(flows, 'z1');
    flows.advance(200);
    signal(flows, 'a1');
    flows.advance(200);
    const news = [listen(flows, 'x y'), listen(flows, 'y')].flatMap(newsIn);
    assert.deepEqual(news, ['x', outcome]);
  });

test('queued signals are given one with each write, the oldest first', () => {
  const flows = started();
  signal(flows, 'y1', 'x1', 'y2');
  const first = listen(flows, 'x y', [waitFor('x'), waitFor('y')]);
  assert.deepEqual([newsIn(first), first?.hasBacklog], [['y y1'], true]);
  const second = listen(flows, 'x');
  assert.deepEqual([newsIn(second), second?.hasBacklog], [['x x1'], undefined]);
  assert.deepEqual(unread(flows), ['y2']);
});

test('a wait that has lost a race takes no signal, and a later wait of that name does', () => {
  const flows = started();
  listen(flows, 'y', [waitFor('x'), waitFor('y'), call('c', { target: 'x' })]);
  signal(flows, 'x1', 'y1');
  assert.deepEqual(newsIn(listen(flows, 'c x2', [waitFor('x2')])), ['x2 x1']);
});

test('a yielding wait does not overtake an unread signal of another name', () => {
  const flows = started();
  signal(flows, 'x1', 'y1');
  assert.equal(listen(flows, 'y', [waitFor('y')], 'y')?.isHeld, false);
  signal(flows, 'y2');
  assert.deepEqual([flows.run('a').status, unread(flows)], ['waiting', ['x1', 'y1', 'y2']]);
  const oldest = started();
  listen(oldest, 'y', [waitFor('y')], 'y');
  signal(oldest, 'y1', 'y2');
  assert.deepEqual(newsIn(listen(oldest, 'y2', [waitFor('y2')], 'y2')), ['y2 y2']);
});

test('a wait that only other code lists a signal for does not take it once it is abandoned', () => {
  const flows = started();
  listen(flows, 'x', [{ ...waitFor('x'), signals: ['x'] }]);
  signal(flows, 'y1');
  flows.send('relist', { run: 'a/1', stamp: flows.run('a').stamp, changed: [['x', ['x', 'y']]] });
  assert.deepEqual([newsIn(listen(flows, 'x', [], 'x')), unread(flows)], [[], ['y1']]);
});

test('no signal is given while the function has an outcome that it has not seen', () => {
  const flows = started();
  const listening = { waits: ['x'] };
  flows.save('a', 'running', [waitFor('x'), call('c')], { listening });
  flows.reply();
  signal(flows, 'x1');
  assert.deepEqual(newsIn(listen(flows, 'x')), ['c answer']);
  flows.save('a', 'ready', [], { listening });
  assert.deepEqual(unread(flows), ['x1'], 'a worker that gives the run back gets none');
});

test('a run that waits after a lost worker takes no signal, for its history may be unseen', () => {
  const flows = started();
  flows.save('a', 'running', [waitFor('x')], { listening: { waits: ['x'] } });
  flows.advance(leaseMs + 1_000);
  flows.take('a');
  flows.advance(leaseMs + 1_000);
  signal(flows, 'x1');
  assert.deepEqual([flows.run('a').status, unread(flows)], ['waiting', ['x1']]);
});

test('a stuck run keeps what its last sound worker has said about its waits', () => {
  const flows = started();
  flows.save('a', 'running', [waitFor('x')], { listening: { waits: [] } });
  flows.save('a', 'stuck');
  signal(flows, 'x1');
  flows.command('retry', 'a');
  listen(flows, '');
  assert.deepEqual(unread(flows), ['x1']);
});

test('the worker of a held run is called once for the signals that a wait may take', () => {
  const flows = started();
  const listening = { waits: ['x'] };
  const isCalled = () =>
    flows.send('renew', { shard: shardOf('a/1'), leases: [['a/1', flows.tokenOf('a')]] });
  flows.save('a', 'running', [sleep('z', { afterMs: 60_000 }), waitFor('x')], { listening });
  signal(flows, 'y1');
  assert.deepEqual(isCalled(), [false]);
  signal(flows, 'x1', 'x2');
  assert.deepEqual([isCalled(), flows.events], [[true], ['ready a', 'arrived a/1']]);
  flows.save('a', 'running', [], { listening });
  assert.deepEqual(isCalled(), [false]);
});

test('a signal that came in time beats the timeout, although no worker has looked yet', () => {
  const flows = started();
  const listening = { waits: ['x'] };
  flows.save('a', 'ready', [waitFor('x', { afterMs: 1_000 })], { listening });
  flows.advance(999);
  signal(flows, 'x1');
  flows.advance(5_000);
  assert.deepEqual(newsIn(listen(flows, 'x')), ['x x1']);
  assert.equal(listen(flows, '')?.isHeld, false);
});

test('a wait does not time out beside an unread signal before a worker has said what it lists', () => {
  const flows = started();
  listen(flows, 'x', [waitFor('x', { afterMs: 1_000 })]);
  signal(flows, 'y1');
  flows.advance(5_000);
  assert.equal(flows.story('a'), 'ready: x waiting');
  assert.deepEqual(newsIn(listen(flows, 'x')), ['x WAIT_TIMEOUT']);
});

test('timers that were due before a signal end first, in their order', () => {
  const flows = started();
  const waits = [sleep('later', { afterMs: 1_500 }), sleep('with', { afterMs: 2_000 })];
  const others = [waitFor('w', { afterMs: 1_000 }), sleep('future', { afterMs: 9_000 })];
  signal(flows, 'y1');
  flows.save('a', 'ready', [...waits, ...others, waitFor('x')], { listening: { waits: ['x'] } });
  flows.advance(2_000);
  assert.equal(flows.take('a').claims[0]?.hasBacklog, true);
  signal(flows, 'x1');
  const news = [1, 2, 3, 4].map(() => newsIn(listen(flows, 'x')));
  assert.deepEqual(news, [['w WAIT_TIMEOUT', 'later'], ['x x1'], ['with'], []]);
});

test('a timer ends at once if no signal can come before it', () => {
  const stories = [
    { status: 'waiting', listening: { waits: [] }, queued: ['y1'] },
    { status: 'ready', listening: { waits: [] }, queued: [] },
    { status: 'ready', listening: undefined, queued: ['y1'] },
  ] as const;
  for (const { status, listening, queued } of stories) {
    const flows = started();
    signal(flows, ...queued);
    flows.save('a', status, [sleep('z')], { listening });
    flows.advance(1_000);
    assert.equal(flows.story('a'), 'ready: z waiting, z done');
  }
});

test('the next attempt of a step waits for no signal', () => {
  const flows = started();
  signal(flows, 'y1');
  flows.save('a', 'ready', [retrying('s')], { listening: { waits: [] } });
  flows.advance(1_000);
  assert.equal(flows.story('a'), 'ready: s waiting, s due');
});

test('for a worker of release 0.4.0, every open wait takes signals', () => {
  const flows = started();
  signal(flows, 'y1', 'x1');
  const waits = [waitFor('x'), waitFor('y'), waitFor('z'), waitFor('z2')];
  assert.deepEqual(newsIn(flows.save('a', 'waiting', waits)).sort(), ['x x1', 'y y1']);
  flows.save('a', 'waiting');
  signal(flows, 'z1');
  flows.save('a', 'waiting');
  assert.match(flows.story('a'), /z2 done$/);
});

test('a worker of release 0.4.0 gets signals and timers in the order in which they came', () => {
  const flows = started();
  const sleeps = [sleep('early'), sleep('late', { afterMs: 3_000 })];
  flows.save('a', 'ready', [waitFor('x'), waitFor('y'), ...sleeps]);
  signal(flows, 'x1');
  flows.advance(2_000);
  signal(flows, 'y1', 'z1');
  flows.advance(2_000);
  assert.deepEqual(newsIn(flows.save('a', 'waiting')), ['x x1', 'early', 'y y1', 'late']);
});

test('signals that the function has not seen go before newer ones in its next history', () => {
  const flows = started();
  signal(flows, 'x2');
  flows.save('a', 'ready', [], { next: { unread: [{ name: 'x', data: 'x1' }] } });
  assert.deepEqual(unread(flows), ['x1', 'x2']);
});

test('signals are refused beyond their number or the size of the run, and after its end', (t) => {
  const flows = started();
  signal(flows, 'x1');
  const signalBytes = flows.run('a').signals?.[0]?.size ?? 0;
  lowerLimits(t, limits, { signalsMax: 2, runSizeMax: 100_000 });
  assert.deepEqual(signal(flows, 'x2', 'x3'), [undefined, 'TOO_MANY_SIGNALS']);
  Object.assign(limits, { signalsMax: 9, runSizeMax: flows.run('a').size + signalBytes });
  assert.deepEqual(signal(flows, 'x3', 'x4'), [undefined, 'TOO_MANY_SIGNALS']);
  flows.save('a', 'completed', [done('s')]);
  assert.deepEqual(signal(flows, 'x4'), ['RUN_ENDED']);
  assert.equal(flows.command('signal', 'b', { name: 'x' }), 'NO_SUCH_RUN');
});

test('a signal with a key counts once, also after the end, unless it was refused', (t) => {
  lowerLimits(t, limits, { signalKeysMax: 3, signalsMax: 1 });
  const flows = started();
  const once = (data: string, idempotencyKey: string): unknown =>
    flows.command('signalOnce', 'a', { name: data.slice(0, 1), data, idempotencyKey });
  assert.deepEqual([once('x1', 'k'), once('x2', 'l')], [undefined, 'TOO_MANY_SIGNALS']);
  Object.assign(limits, { signalsMax: 9 });
  const sent = [
    ['x3', 'l'],
    ['y4', 'k'],
    ['x5', 'k'],
    ['x6', 'longer'],
    ['x7', 'l'],
    ['x8', 'k'],
  ];
  for (const [data = '', key = ''] of sent) once(data, key);
  assert.deepEqual(unread(flows), ['x1', 'x3', 'y4', 'x6', 'x8']);
  flows.save('a', 'completed');
  assert.deepEqual([once('x9', 'k'), once('x9', 'new')], [undefined, 'RUN_ENDED']);
});

test('a timer that must wait for the worker calls it, and then leaves no backlog', () => {
  const flows = started();
  const listening = { waits: [] };
  signal(flows, 'y1');
  const waits = [waitFor('x', { afterMs: 1_000 }), waitFor('z'), call('c', { target: 'y' })];
  flows.save('a', 'running', waits, { listening });
  flows.advance(1_000);
  assert.deepEqual(flows.events, ['ready a', 'arrived a/1']);
  const { entries = [], hasBacklog } = flows.save('a', 'running', [], { listening }) ?? {};
  assert.deepEqual([entries.map(({ state }) => state), hasBacklog], [['failed'], undefined]);
});

test('a worker that takes a run which release 0.4.0 has left is called for its signals', () => {
  const flows = started();
  flows.save('a', 'waiting', [waitFor('x')]);
  signal(flows, 'x1');
  flows.take('a');
  assert.equal(flows.events.at(-1), 'arrived a/1');
});
