// What a run does next: when it retries, what becomes of steps after its end, when its undos begin,
// in which order, and how it ends.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { lowerLimits } from '../../../test/support/lower-limits.ts';
import {
  fail,
  hang,
  PlannedRun,
  pay,
  refund,
  withUndo,
} from '../../../test/support/planned-run.ts';
import {
  call,
  child,
  done,
  failed,
  failure,
  lost,
  retrying,
  timedOut,
  undoable,
} from '../../../test/support/workflow-service.ts';
import { defineWorkflow, type Flow, type StepContext, type StepOptions } from '../definition.ts';
import { type Change, noteOf, sizeOf } from '../service/entries.ts';
import { limits } from '../service/state.ts';
import { stopLimits } from './planner.ts';

const cancel: Change = { name: '', kind: 'cancel', state: 'done', size: 0 };
const due = (name: string): Change => done(name, { state: 'due' });
const late = (target: string, value?: unknown): Change =>
  done('', { kind: 'late', target, value, ...undoable });
const other = defineWorkflow('c', async () => {});

function oneStep(work: (context: StepContext) => unknown, options?: StepOptions): PlannedRun {
  return new PlannedRun((flow) => flow.step('s', work, options));
}

test('a step is attempted five times under one key, and its pauses double', async () => {
  const seen: StepContext[] = [];
  const run = oneStep((context) => seen.push(context) && fail());
  const pausesMs = [];
  for (const entries of [[], [due('s')], [due('s')], [due('s')]]) {
    assert.equal(await run.work(...entries), 'waiting: s waiting');
    pausesMs.push(run.unsaved.changes[0]?.afterMs);
  }
  assert.equal(await run.work(due('s')), 'failed: s failed, failure s');
  assert.deepEqual(pausesMs, [1_000, 2_000, 4_000, 8_000]);
  assert.deepEqual(
    seen.map(({ attempt }) => attempt),
    [1, 2, 3, 4, 5],
  );
  const keys = new Set(seen.map(({ idempotencyKey }) => idempotencyKey));
  assert.deepEqual(
    [...keys],
    ['7b55f55d1277ce3a509e5c14274f8858'],
    'runs outlast releases, so the key never changes',
  );
  assert.equal(run.planner.releaseStatus()?.error, 'at "s": no');
});

test('a step is not attempted again if its rule says so or throws, or the run is full', async (t) => {
  const ending = 'failed: s failed, failure s';
  assert.equal(await oneStep(fail, { retryIf: () => true }).work(), 'waiting: s waiting');
  assert.equal(await oneStep(fail, { retryIf: () => false }).work(), ending);
  const mistaken = oneStep(fail, { retryIf: () => JSON.parse('') as boolean });
  assert.equal(await mistaken.work(), ending);
  assert.match(mistaken.planner.releaseStatus()?.error ?? '', /JSON/);
  lowerLimits(t, limits, { runSizeMax: retrying('s').size + due('s').size });
  assert.equal(await oneStep(fail).work(retrying('s'), due('s')), ending);
});

test('a step that has timed out may have taken effect, and hands in a late result', async () => {
  const answer = Promise.withResolvers<number>();
  const signals: AbortSignal[] = [];
  const work = ({ signal }: StepContext) => signals.push(signal) && answer.promise;
  const run = oneStep(work, { ...withUndo, timeout: 500 });
  await run.work();
  await run.clock.run(499);
  assert.equal(await run.work(), 'held:');
  await run.clock.run(1);
  assert.deepEqual([await run.work(), signals[0]?.aborted], ['failed: s failed, failure s', true]);
  assert.match(run.planner.releaseStatus()?.error ?? '', /500 ms; "s" may have taken effect/);
  answer.resolve(7);
  await run.clock.settle();
  const handedIn = run.handedIn.map(({ change }) => [change.value, change.hasUndo]);
  assert.deepEqual([handedIn, run.steps.hasOutcomes], [[[7, true]], false]);
});

test('a late result takes the place of the next attempt', async () => {
  const run = oneStep(fail);
  assert.equal(await run.work(retrying('s'), late('s', 7), due('s')), 'completed: s done');
  assert.equal(run.planner.releaseStatus()?.result, 7);
});

test('a worker that has lost the run hands in its results, but no failure and no wait', async () => {
  const answer = Promise.withResolvers<number>();
  const run = new PlannedRun((flow) =>
    Promise.all([
      flow.step('queued', () => 1),
      flow.step('failing', fail),
      flow.step('running', () => answer.promise),
    ]),
  );
  await run.hear();
  run.steps.startPending();
  await run.clock.settle();
  Object.assign(run.hold, { isLost: true });
  run.steps.handInResults([done('unsaved'), failed('f'), call('c', { state: 'done' })]);
  answer.resolve(2);
  await run.clock.settle();
  assert.deepEqual(
    run.handedIn.map(({ change }) => change.name),
    ['unsaved', 'queued', 'running'],
  );
});

/** The steps "x", "plain" and "y" run side by side, and then "z" fails. */
function saga(undo: StepOptions['undo'] = () => {}, attempts = 1): PlannedRun {
  return new PlannedRun(async (flow) => {
    const steps = ['x', 'y'].map((name) => flow.step(name, () => name, { undo, attempts }));
    await Promise.all([...steps, flow.step('plain', () => {})]);
    await flow.step('z', fail, withUndo);
  });
}

test('what has succeeded is undone in reverse, one at a time, and with its result', async () => {
  const undone: unknown[] = [];
  const run = saga((result) => undone.push(result));
  const history = [done('y', { value: 'why' }), done('plain'), done('x', { value: 'ex' })];
  assert.equal(await run.work(...history), 'failed: z failed, failure z, undo:x done, undo:y done');
  assert.deepEqual(undone, ['ex', 'why']);
  assert.equal(run.planner.releaseStatus()?.error, 'at "z": no');
});

test('an undo is retried before the next one begins, and its last failure is told', async () => {
  const run = saga((result) => result === 'y' && fail(), 2);
  assert.match(await run.work(), /^waiting: .*failure z, undo:y waiting$/);
  assert.equal(await run.work(due('undo:y')), 'failed: undo:y failed, undo:x done');
  assert.equal(run.planner.releaseStatus()?.error, 'at "z": no; the undo of "y" has failed: no');
});

test('another worker goes on with the undos, and repeats none', async () => {
  const history = [done('x'), done('y'), cancel, done('undo:y')];
  assert.equal(await saga().work(...history), 'cancelled: undo:x done');
  const run = saga();
  assert.equal(await run.work(...history, failed('undo:x')), 'failed:');
  assert.match(run.planner.releaseStatus()?.error ?? '', /^it was cancelled; the undo of "x"/);
});

test('a late result is undone too, after the undo that has begun', async () => {
  const run = saga();
  const history = [done('x'), failed('y', timedOut), failure('y'), retrying('undo:x')];
  assert.equal(await run.work(...history), 'waiting:');
  assert.equal(await run.work(late('y')), 'waiting:');
  assert.equal(await run.work(due('undo:x')), 'failed: undo:x done, undo:y done');
  const finished = saga();
  await finished.work(failed('y', timedOut), failure('y'));
  await finished.hear(late('y'));
  assert.equal(finished.planner.undos.isFinished, false);
  assert.equal(await finished.work(), 'failed: undo:y done');
});

test('a lost step that another worker has run after the undos began is undone too', async () => {
  const run = saga();
  assert.equal(await run.work(done('x'), cancel, retrying('undo:x')), 'waiting:');
  const others = [lost('y'), done('y', undoable), due('undo:x')];
  assert.equal(await run.work(...others), 'cancelled: undo:x done, undo:y done');
});

test('an abandoned branch fits if it went on during a step that is now removed', async () => {
  const runOf = (removed: string[], end: (error: unknown) => unknown): PlannedRun =>
    new PlannedRun(
      (flow) => {
        const branch = flow.step('x', () => {}, withUndo).then(() => flow.step('y', hang));
        return Promise.all([flow.step('s', fail), branch]).catch(end);
      },
      { removed },
    );
  const history = [failed('s'), done('x', undoable), done('y')];
  const rethrow = (error: unknown): never => assert.fail(error as Error);
  assert.match(await runOf(['old'], () => {}).work(...history), /^completed/);
  assert.equal(await runOf(['old'], () => {}).work(...history, cancel), 'cancelled: undo:x done');
  assert.equal(await runOf(['old'], rethrow).work(...history), 'failed: failure s, undo:x done');
  // A new bug, or an end that no removed step explains, must undo nothing.
  assert.equal(await runOf(['old'], fail).work(...history), 'stuck:');
  assert.equal(await runOf([], rethrow).work(...history), 'stuck:');
});

test('after a stop, only a lost step with an undo runs, so that it can be undone', async () => {
  assert.equal(await saga().work(cancel), 'cancelled:');
  const history = [done('y'), lost('x'), lost('plain'), cancel];
  assert.equal(await saga().work(...history), 'cancelled: x done, undo:x done, undo:y done');
  assert.equal(await saga().work(lost('x'), late('x'), cancel), 'cancelled: undo:x done');
  assert.equal(await saga().work(lost('x'), retrying('x'), due('x'), cancel), 'cancelled:');
  const dueAgain = [retrying('x'), lost('x'), due('x'), cancel];
  assert.equal(await saga().work(...dueAgain), 'cancelled: x done, undo:x done');
});

test('a step whose result cannot be stored fails the run, and is undone with that result', async () => {
  const [result, undone] = [() => {}, [] as unknown[]];
  const undo = (given: unknown) => undone.push(given) && hang();
  const run = oneStep(() => result, { undo });
  assert.equal(await run.work(), 'held: s done, failure s');
  assert.match(run.replay.records.stop?.error?.message ?? '', /is not data: it has a function/);
  assert.equal(run.planner.undos.stepAtRisk(), 's');
  await run.hear(done('undo:s'));
  assert.equal(run.planner.undos.stepAtRisk(), undefined);
  const other = oneStep(() => 'again', { undo });
  await other.work(done('s', { size: sizeOf('s') }));
  assert.deepEqual([undone, other.planner.undos.stepAtRisk()], [[result, 'again'], undefined]);
});

test('undos wait for the answers of calls and children, and get what was sent', async () => {
  const body = (flow: Flow) =>
    Promise.all([
      flow.call('pay', pay, 'the new input', { undo: refund }),
      flow.child('c', other, undefined),
    ]);
  const run = new PlannedRun(body);
  assert.equal(await run.work(call('pay', { value: 5 }), child('c'), cancel), 'waiting:');
  assert.equal(await run.work(call('pay', { state: 'done' })), 'waiting:');
  assert.equal(await run.work(child('c', { state: 'failed' })), 'waiting: undo:pay waiting');
  const [{ command, value } = {}] = run.unsaved.changes;
  assert.deepEqual([command, value], ['refund', 5]);
  assert.equal(await run.work(call('undo:pay', { state: 'done' })), 'cancelled:');
  const first = new PlannedRun(body, { isFirstVersion: true });
  assert.equal(await first.work(call('pay'), child('c'), cancel), 'waiting:');
  assert.equal(await first.work(call('pay', { state: 'failed' })), 'cancelled:');
});

test('the undo of another command than the one that was called fails, and is not sent', async () => {
  const run = new PlannedRun(async (flow) => {
    await flow.step('s', () => {}, withUndo);
    await flow.call('pay', pay, undefined, { undo: refund });
  });
  const called = [call('pay', { command: 'lend' }), call('pay', { state: 'done' })];
  assert.equal(
    await run.work(done('s'), ...called, cancel),
    'failed: undo:pay failed, undo:s done',
  );
});

test('a failure names a step whose undo the code no longer has', async () => {
  const run = oneStep(() => {});
  await run.work(done('s', undoable), failure());
  assert.equal(
    run.planner.releaseStatus()?.error,
    'no; "s" is not undone, because the code no longer has its undo',
  );
});

test('a stop aborts a step only for a cancellation and if it has no undo', async () => {
  const { abortedMs, runningMs } = stopLimits;
  const cases = [
    [cancel, {}, true, abortedMs],
    [cancel, withUndo, false, runningMs],
    [failure(), {}, false, runningMs],
    [failure(), { timeout: 2 * runningMs }, false, 2 * runningMs],
    [cancel, { timeout: 500 }, true, 500],
    [cancel, { timeout: 2 * abortedMs }, true, abortedMs],
  ] as const;
  for (const [stop, options, isAborted, waitedMs] of cases) {
    const signals: AbortSignal[] = [];
    const run = oneStep(({ signal }) => signals.push(signal) && hang(), options);
    await run.work();
    assert.deepEqual([await run.work(stop), signals[0]?.aborted], ['held:', isAborted]);
    await run.clock.run(waitedMs - 1);
    assert.equal(await run.work(), 'held:');
    await run.clock.run(1);
    assert.match(await run.work(), /^(cancelled|failed): s failed$/);
    assert.equal(run.clock.timerCount, 0);
  }
});

test('whatever an aborted step throws, its outcome is unknown', async () => {
  const run = oneStep(({ signal }) => once(signal, 'abort').then(fail));
  await run.work();
  await run.work(cancel);
  assert.equal(run.unsaved.changes[0]?.error?.code, 'ABORTED');
});

test('no undo begins while a step runs, and an undo has no time limit from the stop', async () => {
  const answer = Promise.withResolvers<void>();
  const run = new PlannedRun(async (flow) => {
    await flow.step('first', () => {}, { undo: hang });
    await flow.step('slow', () => answer.promise, withUndo);
  });
  await run.work();
  assert.equal(await run.work(cancel), 'held:');
  answer.resolve();
  assert.equal(await run.work(), 'held: slow done, undo:slow done');
  assert.equal(run.clock.timerCount, 0);
});

const race = (flow: Flow): Promise<unknown> =>
  Promise.race([
    flow.step('slow', hang),
    flow.step('quick', () => 1),
    flow.step('second', () => 2),
  ]);

test('a function that returns gives up the steps that run, and notes what it has not used', async () => {
  const run = new PlannedRun(race);
  const expected = 'completed: quick done, unused slow, second done, slow failed, unused second';
  assert.equal(await run.work(), expected);
  const first = new PlannedRun(race, { isFirstVersion: true });
  assert.equal(await first.work(), 'completed: quick done, second done, slow failed');
  assert.equal(await new PlannedRun(race).work(done('quick')), 'completed:');
});

test('what does not fit into one write follows in the next', async (t) => {
  lowerLimits(t, limits, { batchSize: 1 });
  const waiting = new PlannedRun((flow) => Promise.all([flow.sleep('x', 1), flow.sleep('y', 1)]));
  assert.deepEqual(
    [await waiting.work(), await waiting.work()],
    ['held: x waiting', 'waiting: y waiting'],
  );
  const run = new PlannedRun(race);
  const history = ['quick', 'second', 'slow'].map((name) => done(name));
  assert.equal(await run.work(...history), 'running: unused slow');
  assert.equal(await run.work(), 'completed: unused second');
});

test('code that does not fit the history begins nothing, and undoes nothing', async () => {
  const run = saga();
  assert.equal(await run.work(done('x'), done('of other code'), cancel), 'stuck:');
  assert.match(run.planner.releaseStatus()?.error ?? '', /has "of other code" in its history/);
});

test('a run continues as new only with a service that can, unless it has stopped', async () => {
  const body = (flow: Flow) => flow.continueAsNew(7);
  const run = new PlannedRun(body);
  assert.equal(await run.work(), 'ready:');
  assert.deepEqual(run.planner.releaseStatus()?.next, { input: 7, unread: [] });
  const first = new PlannedRun(body, { isFirstVersion: true });
  assert.deepEqual([await first.work(), await first.work(cancel)], ['stuck:', 'cancelled:']);
});

test('a worker that is closing gives a run back instead of beginning its step', async () => {
  const run = await oneStep(hang).hear();
  assert.equal(run.planner.releaseStatus(), undefined);
  Object.assign(run.hold.host, { isStopping: true });
  assert.deepEqual(run.planner.releaseStatus(), { status: 'ready' });
});

test('the history says which effects have an undo, unless they have surely failed', async () => {
  const run = new PlannedRun((flow) =>
    Promise.allSettled([
      flow.call('undoable', pay, 1, { undo: refund }),
      flow.call('plain', pay, 1),
      flow.step('failing', fail, withUndo),
    ]),
  );
  await run.work();
  assert.deepEqual(
    run.unsaved.changes.map(({ hasUndo }) => hasUndo),
    [true, undefined, undefined],
  );
});

test('a failure does not blame the code for what was undone, or what a child has left', async () => {
  const run = new PlannedRun((flow) =>
    Promise.all([
      flow.child('c', other, undefined, { undo: true }),
      flow.step('s', fail, withUndo),
    ]),
  );
  const answer = child('c', { state: 'failed', left: 'unknown' });
  await run.work(child('c', undoable), answer, failed('s', undoable), failure());
  assert.equal(run.planner.releaseStatus()?.error, 'no');
});

test('an attempt that was given up ends once, whatever it throws later', async () => {
  const answer = Promise.withResolvers<void>();
  const run = oneStep(() => answer.promise, { timeout: 500 });
  await run.work();
  await run.clock.run(500);
  answer.reject(new Error('too late'));
  assert.equal(await run.work(), 'waiting: s waiting');
});

test('a step that the stop has waited for in vain may have taken effect', async () => {
  const run = oneStep(hang, withUndo);
  await run.work();
  await run.work(cancel);
  await run.clock.run(stopLimits.runningMs);
  await run.work();
  const [{ error, hasUndo } = {}] = run.unsaved.changes;
  assert.deepEqual([error?.code, hasUndo], ['ABORTED', true]);
});

test('undos wait neither for a sleep nor for a signal', async () => {
  const run = new PlannedRun(async (flow) => {
    await flow.step('s', () => {}, withUndo);
    await Promise.all([flow.sleep('z', 1), flow.waitFor('x')]);
  });
  assert.equal(await run.work(), 'waiting: s done, z waiting, x waiting');
  assert.deepEqual(run.replay.receivingWaits(), { waits: ['x'] });
  assert.equal(await run.work(cancel), 'cancelled: undo:s done');
});

test('under version 1 of the service, the function gets an error as it will be stored', async () => {
  const work = () => Promise.reject(Object.assign(new Error('no'), { status: 404 }));
  for (const isFirstVersion of [false, true]) {
    const run = new PlannedRun((flow) => flow.step('s', work), { isFirstVersion });
    await run.work();
    const { message, fields } = run.unsaved.changes[0]?.error ?? {};
    assert.deepEqual([message, fields?.status], ['no', isFirstVersion ? undefined : 404]);
  }
});

test('a guarded step that was reached is skipped only if older code has gone past it', async () => {
  const guarded = async (flow: Flow, name: string): Promise<void> => {
    if (!flow.hasPassed(`screen ${name}`)) await flow.step(`screen ${name}`, hang);
    await flow.step(`pay ${name}`, hang);
  };
  const run = new PlannedRun((flow) => Promise.all([guarded(flow, 'a'), guarded(flow, 'b')]));
  const paid = { name: 'pay b', kind: 'step', state: 'done', size: 1 } as const;
  await run.hear(noteOf('reached', 'screen a'), noteOf('reached', 'screen b'), paid);
  assert.deepEqual(
    [[...run.replay.invocation.open.keys()], run.replay.invocation.historyMismatch()],
    [['screen a'], undefined],
  );
});

test('guarded steps that older code has gone past together are all skipped', async () => {
  const run = new PlannedRun(async (flow) => {
    await flow.map(['a', 'b'], (name) => flow.hasPassed(name) || flow.step(name, hang));
    await flow.step('pay', hang);
    await flow.step('mail', hang);
  });
  await run.hear(noteOf('reached', 'a'), noteOf('reached', 'b'), done('pay'));
  assert.deepEqual(
    [[...run.replay.invocation.open.keys()], run.replay.invocation.historyMismatch()],
    [['mail'], undefined],
  );
});
