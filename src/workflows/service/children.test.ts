// A child runs once for its parent: through retries, undos, cancellations and late answers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  call,
  child,
  done,
  failed,
  failure,
  lost,
  timedOut,
  undoable,
  WorkflowService,
  waitFor,
} from '../../../test/support/workflow-service.ts';
import type { Change, Entry } from './entries.ts';
import { shardOf } from './state.ts';

/** The parent "p" waits for its child "c". */
function family(more: Partial<Change> = {}): WorkflowService {
  const flows = new WorkflowService();
  flows.save('p', 'waiting', [child('c', more)]);
  return flows;
}

/** Both have failed, the child with this history. */
function failedFamily(history: Change[], more: Partial<Change> = {}): WorkflowService {
  const flows = family(more);
  flows.save('c', 'failed', history, { error: 'no' });
  flows.save('p', 'failed', [failure('c', [])]);
  return flows;
}

function askAgain(flows: WorkflowService, more: Partial<Change> = {}, force = false): void {
  assert.equal(flows.command('retry', 'p', { force }), true);
  flows.save('p', 'waiting', [child('c', more)]);
}

/** The last answer that the parent has. */
function answerIn(flows: WorkflowService): Entry | undefined {
  const { history, arrived = [] } = flows.run('p');
  const last = [...history, ...arrived].findLast(({ kind }) => kind === 'child');
  return last?.state === 'waiting' ? undefined : last;
}

const isKept = (flows: WorkflowService, name: string): boolean =>
  flows.shardOf(name).finished.keys.has(`${name}/1`);

test('a child gets its input, and its parent its result, unless that is too large', () => {
  for (const [result, expected] of [
    ['small', ['done', 'small', undefined]],
    ['x'.repeat(70_000), ['done', undefined, 'RESULT_UNAVAILABLE']],
  ] as const) {
    const flows = family({ value: 5 });
    assert.equal(flows.inspect('c').input, 5);
    flows.save('c', 'completed', [], { result });
    const { state, value, error } = answerIn(flows) ?? {};
    assert.deepEqual([state, value, error?.code], expected);
    assert.equal(isKept(flows, 'c'), true);
  }
});

test('a parent learns how its child has ended, and the worst of what that has left', () => {
  const flows = failedFamily([done('s'), failed('t', timedOut), failure('t', [])]);
  const { error, value, left } = answerIn(flows) ?? {};
  assert.deepEqual(
    [error?.code, error?.message],
    ['WORKFLOW_FAILED', 'the child c has failed: no'],
  );
  assert.deepEqual(error?.fields, { workflow: 'c', runId: '1', runStatus: 'failed' });
  assert.deepEqual([value, left], [failure().error, 'unknown']);
  assert.deepEqual(flows.inspect('p').remaining, [{ name: 'c', reason: 'unknown', target: 'c/1' }]);
  const cancelled = family();
  cancelled.command('cancel', 'c');
  const answer = answerIn(cancelled);
  assert.deepEqual(
    [answer?.error?.message, answer?.left],
    ['the child c was cancelled', 'nothing'],
  );
});

test('a retry of the parent resumes the same child, which alone may not be retried', () => {
  const flows = failedFamily([done('s'), failed('t'), failure('t', [])]);
  const { uid } = flows.run('c');
  assert.match(String(flows.command('retry', 'c')), /^RETRY_UNSAFE: it is a child of the run p\/1/);
  askAgain(flows);
  assert.deepEqual([flows.story('c'), flows.run('c').uid], ['ready: s done', uid]);
  flows.save('c', 'completed');
  assert.equal(answerIn(flows)?.state, 'done');
});

test('a child that cannot be retried safely stops the retry of its parent, unless forced', () => {
  const flows = failedFamily([failed('t'), done('refund'), failure('t', ['refund'])]);
  assert.match(String(flows.command('retry', 'p')), /its child "c" cannot be retried: .*"refund"/);
  askAgain(flows, {}, true);
  assert.equal(flows.story('c'), 'ready: refund done');
});

test('a child refuses to be resumed if that has become unsafe since its answer', () => {
  const flows = family();
  flows.save('c', 'waiting', [call('pay')]);
  flows.command('cancel', 'c', { force: true });
  const parent = { run: 'p/1', stamp: flows.run('p').stamp, name: 'c' };
  flows.isDelayed = true;
  flows.command('startChild', 'c', { parent });
  assert.match(JSON.stringify(flows.underWay), /the child c cannot be retried: its call/);
  assert.equal(flows.run('c').status, 'cancelled');
});

test('a child begins again only if its earlier run has left nothing, or with force', () => {
  const outcomeOf = (history: Change[], change: 'input' | 'removed', force = false): string => {
    const flows = failedFamily([...history, failure()], { value: 1 });
    if (change === 'removed') flows.command('remove', 'c');
    askAgain(flows, { value: change === 'input' ? 2 : 1 }, force);
    return answerIn(flows)?.error?.message ?? flows.story('c');
  };
  for (const change of ['input', 'removed'] as const) {
    assert.equal(outcomeOf([], change), 'ready:');
    assert.equal(outcomeOf([done('s')], change, true), 'ready:');
  }
  assert.match(outcomeOf([done('s')], 'input'), /again: its input has changed.*with force/);
  assert.match(outcomeOf([done('s')], 'removed'), /again: its earlier run .* no longer kept/);
});

test('another input replaces neither a child that runs nor one that has completed', () => {
  for (const status of ['waiting', 'completed'] as const) {
    const flows = family({ value: 1 });
    flows.save('c', status, [waitFor('x')]);
    const { uid } = flows.run('c');
    const force = status === 'waiting';
    flows.command('startChild', 'c', { parent: flows.run('c').parent, input: 2, force });
    assert.equal(flows.run('c').uid, uid);
    assert.equal(answerIn(flows)?.state, status === 'waiting' ? 'failed' : 'done');
  }
});

test('a completed child answers again, and does not run again', () => {
  const flows = family();
  flows.save('c', 'running');
  flows.isDelayed = true;
  flows.save('c', 'completed', [], { result: 7 });
  flows.underWay.length = 0;
  flows.isDelayed = false;
  flows.command('startChild', 'c', { parent: flows.run('c').parent, hasUndo: true });
  assert.deepEqual([answerIn(flows)?.value, isKept(flows, 'c')], [7, false]);
});

test('a child that first has to repeat an undo goes forward after it, without an answer', () => {
  const undoing = [done('s', undoable), failed('t'), failure('t', [])];
  const flows = failedFamily([...undoing, failed('undo:s')], undoable);
  assert.equal(flows.inspect('p').isUnsettled, undefined, 'the child reports it');
  askAgain(flows, undoable);
  flows.save('c', 'failed', [failed('undo:s')]);
  assert.deepEqual([answerIn(flows)?.left, flows.run('c').status], ['not-undone', 'failed']);
  flows.save('p', 'failed', [failure('c', [])]);
  askAgain(flows, undoable);
  flows.save('c', 'failed', [done('undo:s')]);
  assert.deepEqual([flows.story('c'), answerIn(flows)], ['ready:', undefined]);
  assert.deepEqual([flows.run('c').repeats?.get('s'), flows.run('c').isPinned], [1, true]);
  flows.save('c', 'failed', [failure()]);
  assert.equal(answerIn(flows)?.state, 'failed');
});

test('after its undos a child goes forward only if that is safe or forced, and still wanted', () => {
  const statusAfter = (sequels: string[], how: 'retried' | 'forced' | 'cancelled'): string => {
    const flows = failedFamily([done('s', undoable), failure('t', sequels), failed('undo:s')]);
    askAgain(flows, {}, how === 'forced');
    if (how === 'cancelled') flows.command('cancel', 'p');
    flows.save('c', 'failed', [done('undo:s')]);
    return flows.run('c').status;
  };
  assert.equal(statusAfter(['refund'], 'retried'), 'failed');
  assert.equal(statusAfter(['refund'], 'forced'), 'ready');
  assert.equal(statusAfter([], 'cancelled'), 'failed');
});

/** The child has completed with an undo, and the parent has failed and asks for that undo. */
function undoing(before: (flows: WorkflowService) => unknown = () => {}): WorkflowService {
  const flows = family(undoable);
  flows.save('c', 'completed', [done('s', undoable)], { result: 'a result' });
  before(flows);
  flows.save('p', 'waiting', [failure(), child('undo:c')]);
  return flows;
}

test('a child that is undone is resumed under its own id, with new keys for its steps', () => {
  const flows = undoing();
  assert.deepEqual([flows.story('c'), flows.run('c').result], ['ready: s done, cancel', undefined]);
  flows.save('c', 'cancelled', [done('undo:s')]);
  assert.deepEqual([answerIn(flows)?.state, isKept(flows, 'c')], ['done', true]);
  flows.save('p', 'failed');
  assert.deepEqual(flows.remaining('p'), []);
  askAgain(flows, undoable);
  assert.deepEqual([flows.run('p').repeats, flows.run('c').repeats?.get('s')], [undefined, 1]);
});

test('the undo of a child that has failed is repeated, until it has nothing left to undo', () => {
  const flows = undoing();
  flows.save('c', 'failed', [failed('undo:s')]);
  const repeatUndo = (): void => {
    flows.save('p', 'failed');
    assert.deepEqual(flows.remaining('p'), ['c not-undone']);
    flows.command('retry', 'p');
    flows.save('p', 'waiting', [child('undo:c')]);
  };
  repeatUndo();
  assert.equal(flows.story('c'), 'ready: s done, cancel');
  flows.save('c', 'failed', [failed('undo:s')]);
  assert.equal(flows.command('retry', 'c'), true, 'an operator may repeat its undos');
  flows.save('c', 'cancelled', [done('undo:s')]);
  repeatUndo();
  assert.deepEqual([answerIn(flows)?.state, flows.run('c').status], ['done', 'cancelled']);
});

test('an undo that was cut short by force is repeated when the parent asks again', () => {
  const flows = undoing();
  flows.command('cancel', 'c', { force: true });
  assert.deepEqual([answerIn(flows)?.state, answerIn(flows)?.left], ['done', 'not-undone']);
  flows.command('undoChild', 'c', { parent: flows.run('c').parent });
  assert.deepEqual([flows.story('c'), flows.run('c').isForced], ['ready: s done, cancel', false]);
});

test('the undo of a child that was removed fails', () => {
  const flows = undoing((each) => each.command('remove', 'c'));
  assert.equal(answerIn(flows)?.error?.message, 'the child c is no longer kept');
});

test('a child with an undo, and its own children, stay until no parent can undo them', () => {
  const endings: ((flows: WorkflowService) => unknown)[] = [
    (flows) => flows.save('p', 'completed'),
    (flows) => flows.save('p', 'ready', [], { next: {} }),
    (flows) => flows.command('remove', 'c'),
  ];
  for (const end of endings) {
    const flows = family(undoable);
    flows.save('c', 'waiting', [child('g', undoable)]);
    for (const name of 'gc') flows.save(name, 'completed');
    assert.deepEqual([isKept(flows, 'c'), isKept(flows, 'g')], [false, false]);
    end(flows);
    assert.deepEqual([isKept(flows, 'c'), isKept(flows, 'g')], [flows.has('c'), true]);
  }
});

test('a child that completes just as its parent ends is released by its answer', () => {
  for (const isRemoved of [false, true]) {
    const flows = family(undoable);
    flows.isDelayed = true;
    flows.command('cancel', 'p', { force: true });
    if (isRemoved) flows.command('remove', 'p');
    flows.underWay.length = 0;
    flows.save('c', 'completed');
    flows.deliver();
    assert.equal(isKept(flows, 'c'), true);
  }
});

test('a cancelled parent stops its child once, and waits for what that has under way', () => {
  const flows = family();
  flows.save('c', 'waiting', [call('pay')]);
  flows.command('cancel', 'p');
  assert.equal(flows.story('c'), 'ready: pay waiting, cancel');
  flows.isDelayed = true;
  flows.save('p', 'waiting');
  assert.deepEqual([flows.underWay, flows.story('p')], [[], 'waiting: c waiting, cancel']);
});

test('a parent that stops again stops the children of its second attempt too', () => {
  const flows = family();
  flows.send('due', { run: 'p/1', name: '' });
  flows.save('p', 'running', [failure()]);
  flows.save('p', 'running');
  flows.save('p', 'failed');
  askAgain(flows);
  assert.equal(flows.run('c').status, 'ready');
  flows.command('cancel', 'p');
  assert.equal(flows.run('c').status, 'cancelled');
});

test('a child that no answer can reach any more has an unknown outcome', () => {
  const flows = new WorkflowService();
  flows.isDelayed = true;
  const history = [done('s', undoable), child('c'), failure(), failed('undo:s')];
  flows.save('p', 'failed', history);
  flows.command('retry', 'p');
  flows.save('p', 'waiting');
  const { state, left, error } = answerIn(flows) ?? {};
  assert.deepEqual([state, left, error?.code], ['failed', 'unknown', 'ABORTED']);
  assert.equal(flows.save('p', 'waiting')?.isHeld, false);
});

test('a parent learns when its ended child has left more or less than it had told', () => {
  const flows = family();
  flows.save('c', 'failed', [call('first'), call('second'), failure()]);
  flows.take('p');
  const lefts = [{ refusal: { code: 'POOR' } }, { result: 1 }].map((outcome) => {
    flows.reply(outcome);
    return answerIn(flows)?.left;
  });
  assert.deepEqual(lefts, ['unknown', 'no-undo']);
});

test('a parent that has continued as new learns what became of an open child', () => {
  const endings = [
    [{}, 'completed', ['c no-undo']],
    [undoable, 'completed', ['c not-undone']],
    [{}, 'failed', []],
  ] as const;
  for (const [more, status, expected] of endings) {
    const flows = new WorkflowService();
    flows.save('p', 'running', [failed('s', timedOut), child('c', more)]);
    flows.isDelayed = true;
    flows.save('p', 'ready', [], { next: {} });
    flows.save('p', 'running', [done('next')]);
    flows.save('c', status, status === 'failed' ? [failure()] : []);
    flows.deliver();
    assert.deepEqual(flows.remaining('p'), ['s unknown', ...expected]);
  }
});

test('what a child has done before it continued as new remains if the child is undone', () => {
  const flows = family(undoable);
  flows.save('c', 'ready', [done('s', undoable), done('plain')], { next: {} });
  flows.save('c', 'ready', [failed('t', timedOut)], { next: {} });
  flows.save('c', 'completed');
  assert.deepEqual(
    [flows.remaining('c'), flows.inspect('c').isUnsettled],
    [['t unknown'], undefined],
  );
  flows.save('p', 'waiting', [failure(), child('undo:c')]);
  assert.deepEqual(flows.remaining('c'), ['t unknown', 's not-undone']);
  assert.deepEqual([answerIn(flows)?.left, flows.inspect('c').isUnsettled], ['not-undone', true]);
});

test('a child that is cancelled at once is resumed without the failures that this caused', () => {
  const flows = family();
  flows.save('c', 'waiting', [child('g')]);
  flows.command('cancel', 'c', { force: true });
  flows.save('p', 'failed', [failure('c', [])]);
  askAgain(flows);
  assert.equal(flows.story('c'), 'ready:');
});

test('a failure stops the open children at once, but neither a call nor the undo of a child', () => {
  const flows = new WorkflowService();
  flows.isDelayed = true;
  flows.save('p', 'running', [child('undo:c'), call('pay'), child('open')]);
  flows.underWay.length = 0;
  flows.save('p', 'running', [failure()]);
  const sent = flows.underWay.map(({ command, input }) => [command, input]);
  assert.deepEqual(sent, [['abandon', { workflow: 'open', id: '1' }]]);
  flows.deliver();
  assert.equal(flows.has('open'), false, 'a child that is gone is passed over');
});

test('a child whose answer has arrived is no orphan, and neither is a sleep', () => {
  const flows = family();
  flows.send('due', { run: 'p/1', name: '' });
  flows.save('p', 'running', [waitFor('x')]);
  flows.command('cancel', 'p');
  flows.save('p', 'waiting');
  assert.equal(flows.story('p'), 'running: c waiting, x waiting, cancel, c failed');
  assert.equal(flows.save('p', 'waiting')?.isHeld, false);
});

test('a correction reaches the entry of its own child, and is sent only if it is one', () => {
  const flows = new WorkflowService();
  flows.save('p', 'waiting', [child('c'), child('d')]);
  flows.save('c', 'failed', [call('first'), call('second'), failure()]);
  flows.save('d', 'failed', [failed('s', timedOut), failure()]);
  flows.isDelayed = true;
  const sentCounts = [1, 2].map(() => {
    flows.reply();
    return flows.underWay.length;
  });
  flows.deliver();
  const lefts = flows.run('p').history.map(({ left }) => left);
  assert.deepEqual(
    [sentCounts, lefts],
    [
      [0, 1],
      [undefined, undefined, 'no-undo', 'unknown'],
    ],
  );
});

test('a completed child does not answer again for the late answer to its own call', () => {
  const flows = family();
  flows.save('c', 'completed', [call('pay')]);
  flows.isDelayed = true;
  flows.reply();
  assert.deepEqual(flows.underWay, []);
});

test('the late answer of a child to a removed parent does not touch a new run with its id', () => {
  const flows = family();
  flows.save('c', 'failed', [call('pay'), failure()]);
  flows.save('p', 'completed');
  flows.command('remove', 'p');
  flows.command('start', 'p');
  flows.reply();
  assert.deepEqual([flows.story('p'), flows.remaining('p')], ['ready:', []]);
});

test('a parent releases children in any shard, but none that is being undone or is gone', () => {
  const flows = new WorkflowService();
  const names = ['c', 'd', 'gone', 'busy'];
  flows.save(
    'p',
    'waiting',
    names.map((name) => child(name, undoable)),
  );
  for (const name of names) flows.save(name, 'completed', [done('s', undoable)]);
  flows.command('remove', 'gone');
  flows.save('p', 'failed', [failure(), child('undo:busy')]);
  const states = [isKept(flows, 'c'), isKept(flows, 'd'), flows.run('busy').isPinned];
  assert.deepEqual(states, [true, true, true]);
});

test('a release goes on in another message after a child with children of its own', () => {
  const flows = new WorkflowService();
  const ids = Array.from({ length: 999 }, (_, at) => `${at + 2}`);
  const key = ids.find((id) => shardOf(`c/${id}`) === shardOf('c/1')) ?? assert.fail();
  flows.save('p', 'waiting', [
    child('c', undoable),
    child('c2', { ...undoable, target: 'c', key }),
  ]);
  const [, other] = flows.take('c', { count: 2 }).claims;
  flows.send('save', { run: other?.run, token: other?.token, changes: [], status: 'completed' });
  flows.save('c', 'waiting', [child('g', undoable)]);
  for (const name of 'gc') flows.save(name, 'completed');
  flows.isDelayed = true;
  flows.save('p', 'completed');
  flows.send('release', flows.underWay.shift()?.input);
  const sentIds = flows.underWay.map(({ input }) => (input as { ids: string[] }).ids);
  assert.deepEqual(sentIds, [['1'], [key]]);
});

test('a resumed child without an undo is dropped like any run, and is not forced', () => {
  const flows = failedFamily([done('s', undoable), failure(), failed('undo:s')]);
  askAgain(flows);
  flows.save('c', 'failed', [done('undo:s')]);
  flows.save('c', 'completed');
  assert.deepEqual([isKept(flows, 'c'), flows.run('c').isRetryForced], [true, false]);
});

test('a child that has left nothing begins again, whatever else its parent has left', () => {
  const flows = failedFamily([failure()]);
  flows.command('remove', 'c');
  flows.command('retry', 'p');
  flows.save('p', 'waiting', [lost('s'), child('c')]);
  assert.equal(flows.story('c'), 'ready:');
});

test('a child whose parent has completed is retried alone, but not by version 2', () => {
  for (const isSecondVersion of [false, true]) {
    const flows = new WorkflowService({ version: isSecondVersion ? 2 : 4 });
    flows.save('p', 'waiting', [child('c')]);
    flows.save('c', 'failed', [failed('t'), failure('t', [])]);
    const answer = flows.command('retry', 'c', { hasParentCompleted: true });
    assert.match(String(answer), isSecondVersion ? /^RETRY_UNSAFE/ : /^true$/);
    assert.equal(flows.run('c').parent !== undefined, isSecondVersion);
  }
});
