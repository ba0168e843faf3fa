// The bounds of the service, reached on one replica without a node, and those of a run's function.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { KommanderError } from '../../src/index.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { defineWorkflow } from '../../src/workflows/index.ts';
import type { LinkEvent } from '../../src/workflows/link.ts';
import { release, startChild } from '../../src/workflows/service/children.ts';
import type { Save } from '../../src/workflows/service/inputs.ts';
import { cancel, retry, start } from '../../src/workflows/service/run-commands.ts';
import { indexedRun } from '../../src/workflows/service/shard-runs.ts';
import { signal, signalOnce } from '../../src/workflows/service/signals.ts';
import {
  limits,
  type Run,
  type State,
  shardIn,
  type Turn,
} from '../../src/workflows/service/state.ts';
import { onTimerDue } from '../../src/workflows/service/waits.ts';
import { check, renew, review, save, take } from '../../src/workflows/service/worker-commands.ts';
import { taskLimits } from '../../src/workflows/worker/invocation.ts';
import { submitAttemptsMax, submitLateResult } from '../../src/workflows/worker/late-results.ts';
import { Replay } from '../../src/workflows/worker/replay.ts';
import { RunWorker, relistingCountMax } from '../../src/workflows/worker/worker.ts';
import { quickStart } from '../support/quick-start.ts';
import { checkShard } from '../support/workflow-invariants.ts';

function newTurn(): Turn {
  const ignore = (): void => {};
  const context = {
    ...{ timeMs: 0, newId: () => 'uid', random: () => 0, refuse: assert.fail },
    ...{ emit: ignore, setTimer: ignore, cancelTimer: ignore },
  };
  const state: State = new Map();
  return { shard: shardIn(state, ''), state, version: 3, context: context as never };
}

function started(turn: Turn, id: string, input?: unknown): Run {
  start(turn, { workflow: 'w', id, input });
  return turn.shard.runs.get(`w/${id}`) as Run;
}

test('the oldest finished runs are dropped, by their number and by their size', () => {
  const turn = newTurn();
  const end = (id: string, input?: unknown) => cancel(turn, started(turn, id, input), {});
  for (let at = 0; at <= limits.keptCountMax; at++) end(`${at}`);
  assert.deepEqual(
    [turn.shard.runs.size, turn.shard.runs.has('w/0')],
    [limits.keptCountMax, false],
  );
  for (let at = 0; at < 20; at++) end(`large ${at}`, 'x'.repeat(250_000));
  assert.equal(turn.shard.lines.get('w')?.counts.cancelled, 16);
});

test('a run keeps a bounded number of signals', () => {
  const turn = newTurn();
  const run = started(turn, 'a');
  const send = () => signal(turn, run, { workflow: 'w', id: 'a', name: 's' });
  for (let at = 0; at < limits.signalsMax; at++) send();
  assert.throws(send, /TOO_MANY_SIGNALS/);
});

test('a new worker or a retry gives a stuck run all its tries again', (t) => {
  const turn = newTurn();
  const run = started(turn, 'a');
  const timers = t.mock.method(turn.context, 'setTimer').mock;
  const countTries = (whileHeld?: () => void): number => {
    for (let count = 0; ; count++) {
      take(turn, { shard: '', workflows: ['w'], count: 1, leaseMs: 2_000 });
      if (count === 0) whileHeld?.();
      timers.resetCalls();
      save(turn, { run: run.key, token: turn.shard.lastToken, changes: [], status: 'stuck' });
      if (timers.callCount() === 0) return count;
      onTimerDue(turn, { run: run.key, name: '' });
    }
  };
  assert.equal(countTries(), limits.stuckCountMax);
  review(turn);
  assert.equal(countTries(), limits.stuckCountMax);
  retry(turn, run);
  assert.equal(countTries(), limits.stuckCountMax);
  onTimerDue(turn, { run: run.key, name: '' });
  assert.equal(
    countTries(() => review(turn)),
    limits.stuckCountMax,
  );
});

test('a run that loses ten workers in a row is stuck until it is retried', () => {
  const turn = newTurn();
  const run = started(turn, 'a');
  for (let at = 0; at < limits.lossesMax; at++) {
    onTimerDue(turn, { run: run.key, name: '' });
    const { claims } = take(turn, { shard: '', workflows: ['w'], count: 1, leaseMs: 2_000 });
    assert.equal(claims[0]?.wasLost, at > 0);
    for (const _ of [1, 2, 3]) check(turn);
  }
  review(turn);
  assert.equal(run.status, 'stuck');
  retry(turn, run);
  assert.equal(run.status, 'ready');
});

for (const [size, count] of [
  [0, taskLimits.countMax],
  [1_048_576, 17],
] as const)
  test(`an endless loop fails after ${count} steps of ${size} bytes (slow)`, async () => {
    const endless = defineWorkflow('w', async (flow) => {
      for (let at = 0; ; at++) await flow.step(`${at}`, () => {});
    });
    const replay = new Replay(endless, { run: 'w/a', uid: '', stamp: '', length: 0, entries: [] });
    for (let at = 0; at < count; at++)
      replay.addEntry({ name: `${at}`, kind: 'step', state: 'done', size });
    await replay.advance();
    assert.match(replay.usageError?.error.message ?? '', /divide the work among several runs/);
  });

// The runner of the tests would take the rejection for its own.
test('a rejection that a function leaves unhandled fails its run, and not the process (slow)', async () => {
  const from = (file: string): string =>
    new URL(`../../src/workflows/${file}`, import.meta.url).href;
  const program = `
    const { Replay } = await import('${from('worker/replay.ts')}');
    const body = async (flow) => {
      ['a'].forEach(async (name) => await flow.step(name, () => {}));
      await flow.sleep('nap', 1);
    };
    const replay = new Replay({ body }, { run: 'w/a', uid: '', stamp: '0' });
    replay.addEntry({ name: 'a', kind: 'step', state: 'failed', error: { name: 'Error', message: 'no' } });
    await replay.advance();
    console.log(replay.usageError.error.message, process.listenerCount('unhandledRejection'));`;
  const { stdout } = await promisify(execFile)(process.execPath, [
    quickStart,
    '--input-type=module',
    '-e',
    program,
  ]);
  assert.match(stdout, /^"a" has failed \(no\) while nothing awaited it.* 0\n$/);
});

test('a run remembers a bounded number of keys of signals', () => {
  const turn = newTurn();
  const run = started(turn, 'a');
  const isAccepted = (key: number): boolean => {
    run.signals = [];
    signalOnce(turn, run, { workflow: 'w', id: 'a', name: 's', idempotencyKey: `${key}` });
    return run.signals.length > 0;
  };
  for (let key = 0; key <= limits.signalKeysMax; key++) isAccepted(key);
  assert.deepEqual([isAccepted(1), isAccepted(0)], [false, true]);
});

/** Takes the only ready run, and writes. Without `listening`, that is as release 0.4.0 does. */
function write(turn: Turn, run: Run, written: Omit<Save, 'run' | 'token'>): void {
  take(turn, { shard: '', workflows: ['w'], count: 1, leaseMs: 2_000 });
  save(turn, { run: run.key, token: turn.shard.lastToken, ...written });
  checkShard(turn.shard);
}

test('a worker that names no listening waits gets signals for all its waits', () => {
  const turn = newTurn();
  const run = started(turn, 'a');
  const send = (name: string) => signal(turn, run, { workflow: 'w', id: 'a', name });
  const changes = ['early', 'late'].map(
    (name) => ({ name, kind: 'signal', state: 'waiting', target: name, size: 0 }) as const,
  );
  send('early');
  write(turn, run, { changes, status: 'waiting' });
  send('late');
  write(turn, run, { changes: [], status: 'waiting' });
  assert.deepEqual([run.waits, run.signals], [undefined, []]);
});

test('a worker that names no listening waits gets signals and timeouts as they have come', () => {
  const turn = newTurn();
  const run = started(turn, 'a');
  const waitFor = (name: string, target: string, dueMs?: number) =>
    ({ name, kind: 'signal', state: 'waiting', target, dueMs, size: 0 }) as const;
  const sendAt = (timeMs: number, name: string): void => {
    Object.assign(turn.context, { timeMs });
    signal(turn, run, { workflow: 'w', id: 'a', name });
  };
  const changes = [
    waitFor('last', 'c'),
    waitFor('removed', 'a'),
    waitFor('in time', 'a', 20),
    waitFor('too late', 'b', 20),
  ];
  write(turn, run, { changes, status: 'waiting' });
  sendAt(10, 'a');
  Object.assign(turn.context, { timeMs: 20 });
  for (const name of ['in time', 'too late']) onTimerDue(turn, { run: run.key, name });
  sendAt(30, 'b');
  sendAt(40, 'c');
  take(turn, { shard: '', workflows: ['w'], count: 1, leaseMs: 2_000 });
  const token = turn.shard.lastToken;
  // It may be in a long step, and then writes only if it is told to.
  assert.deepEqual(renew(turn, { shard: '', leases: [[run.key, token]] }), [true]);
  const saved = save(turn, { run: run.key, token, changes: [], status: 'waiting' });
  assert.deepEqual(
    saved?.entries.map(({ name, state }) => `${name}: ${state}`),
    ['in time: done', 'too late: failed', 'last: done'],
  );
  checkShard(turn.shard);
});

test('a timeout does not overtake a signal while its run pauses after lost workers', () => {
  const turn = newTurn();
  const run = started(turn, 'a');
  const wait = { name: 's', kind: 'signal', state: 'waiting', target: 's', size: 0 } as const;
  const listening = { waits: ['s'] };
  write(turn, run, { changes: [{ ...wait, dueMs: 20 }], status: 'ready', listening });
  while (run.status === 'ready') {
    take(turn, { shard: '', workflows: ['w'], count: 1, leaseMs: 0 });
    check(turn);
  }
  signal(turn, run, { workflow: 'w', id: 'a', name: 's' });
  Object.assign(turn.context, { timeMs: 20 });
  for (const name of ['s', '']) onTimerDue(turn, { run: run.key, name });
  write(turn, run, { changes: [], status: 'waiting', listening });
  assert.equal(run.history.at(-1)?.state, 'done');
});

test('a child that its parent may undo outlasts the limits, until it is released', () => {
  const turn = newTurn();
  Object.assign(turn.context, { send() {} });
  const parent = { run: 'p/1', stamp: '', name: 'child' };
  startChild(turn, { workflow: 'w', id: 'child', input: undefined, parent, hasUndo: true });
  write(turn, indexedRun(turn.shard, 'w/child'), { changes: [], status: 'completed' });
  const isKeptAfterOthers = (prefix: string): boolean => {
    for (let at = 0; at < 20; at++)
      cancel(turn, started(turn, prefix + at, 'x'.repeat(250_000)), {});
    checkShard(turn.shard);
    return turn.shard.runs.has('w/child');
  };
  assert.equal(isKeptAfterOthers('a'), true);
  release(turn, { shard: '', workflow: 'w', ids: ['child'] });
  assert.equal(isKeptAfterOthers('b'), false);
});

test('a late result is handed in a bounded number of times', async () => {
  let count = 0;
  const late = (): Promise<never> => {
    count += 1;
    return Promise.reject(
      new KommanderError('not now', { code: 'STATE_FULL', details: { reason: '' } }),
    );
  };
  const link = { service: { late }, pause: async () => {} };
  const change = { name: 'a', kind: 'step', state: 'done', size: 0 } as const;
  await assert.rejects(submitLateResult(link as never, { version: 2 } as never, change), {
    code: 'STATE_FULL',
  });
  assert.equal(count, submitAttemptsMax);
});

test('a worker replays a bounded number of runs at once for their unlisted signals', async () => {
  const answer = Promise.withResolvers<undefined>();
  let [hear, askedCount] = [(_event: LinkEvent): void => {}, 0];
  const link = {
    runCountMax: () => Infinity,
    clock: virtualClock(),
    listen: (listener: typeof hear) => {
      hear = listener;
      return () => {};
    },
    resubscribe() {},
    service: { script: () => ++askedCount && answer.promise },
  };
  const workflows = new Map([['w', defineWorkflow('w', async () => {})]]);
  const worker = new RunWorker(link as never, workflows, {}, () => {});
  const tell = (): void => hear({ name: 'unlisted', key: '', data: 'w/1' });
  for (let count = 0; count <= relistingCountMax; count++) tell();
  assert.equal(askedCount, relistingCountMax);
  answer.resolve(undefined);
  await link.clock.settle();
  tell();
  assert.equal(askedCount, relistingCountMax + 1);
  await worker.stop({ timeoutMs: 0 });
});
