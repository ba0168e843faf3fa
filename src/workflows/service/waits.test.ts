// How sleeps, calls and places begin and end, also when an answer comes early, late or never.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  call,
  child,
  done,
  failure,
  place,
  sleep,
  undoable,
  WorkflowService,
  waitFor,
} from '../../../test/support/workflow-service.ts';
import { shardOf } from './state.ts';

const tooEarly = { refusal: { code: '_TOO_EARLY', details: 'it needs version 2' } };

function calling(...changes: ReturnType<typeof call>[]): WorkflowService {
  const flows = new WorkflowService();
  flows.save('a', 'waiting', changes);
  return flows;
}

test('a sleep ends at its time, and a timer from before a retry does not end it early', () => {
  const flows = calling(sleep('y', { afterMs: 5_000 }), sleep('z'), waitFor('x'));
  for (const name of ['z', 'x', 'gone']) flows.send('due', { run: 'a/1', name });
  flows.send('due', { run: 'gone/1', name: '' });
  flows.advance(999);
  assert.equal(flows.story('a'), 'waiting: y waiting, z waiting, x waiting');
  flows.advance(1);
  assert.equal(flows.story('a'), 'ready: y waiting, z waiting, x waiting, z done');
  flows.save('a', 'completed');
  flows.send('due', { run: 'a/1', name: '' });
  assert.deepEqual([flows.run('a').status, flows.timers.size], ['completed', 0]);
});

test('a signal takes the timer of its timeout with it', () => {
  const flows = new WorkflowService();
  flows.save('a', 'waiting', [waitFor('x', { afterMs: 1_000 })], { listening: { waits: ['x'] } });
  flows.command('signal', 'a', { name: 'x' });
  assert.equal(flows.timers.size, 0);
});

test('a call goes to its command, with the version that the code has taken it from', () => {
  const flows = calling(call('c', { value: 5, version: 3 }));
  const { tag: _, ...sent } = flows.calls[0] ?? {};
  const address = { service: 'bank', command: 'pay', key: 'ann', _version: 3 };
  assert.deepEqual(sent, { ...address, input: 5, onReply: 'reply' });
});

test('the outcome of a call says whether it has taken effect, and why not', () => {
  const outcomeOf = (outcome: object): unknown[] => {
    const flows = calling(call('c', undoable));
    flows.reply(outcome);
    const { state, value, error, hasUndo } = flows.run('a').history[1] ?? assert.fail();
    assert.equal(hasUndo, true);
    return [state, error?.refusal ? error.message : error?.code, value];
  };
  const refused = (code: string, details?: unknown) => outcomeOf({ refusal: { code, details } });
  assert.deepEqual(outcomeOf({ result: 7 }), ['done', undefined, 7]);
  assert.deepEqual(outcomeOf({ result: new Error() }), ['done', 'RESULT_UNAVAILABLE', undefined]);
  assert.deepEqual(refused('RESULT_UNAVAILABLE'), ['done', 'RESULT_UNAVAILABLE', undefined]);
  assert.deepEqual(refused('COMMAND_FAILED'), ['failed', 'COMMAND_FAILED', undefined]);
  const text = 'the command was refused: ';
  assert.deepEqual(refused('POOR', 'x'), ['failed', `${text}POOR`, 'x']);
  assert.deepEqual(refused('POOR', new Error()), ['failed', `${text}POOR`, undefined]);
  assert.deepEqual(refused('INVALID_ARGUMENT', 'x'), ['failed', `${text}INVALID_ARGUMENT: x`, 'x']);
  assert.deepEqual(refused('INVALID_ARGUMENT', 1), ['failed', `${text}INVALID_ARGUMENT`, 1]);
});

test('the answer to a call of an earlier history does not end a call of the same name', () => {
  const flows = calling(call('c'));
  const address = { run: 'a/1', name: 'c' };
  flows.send('reply', { ...address, stamp: 'before a retry' }, { result: 7 });
  assert.equal(flows.story('a'), 'waiting: c waiting');
  flows.send('reply', { ...address, stamp: flows.run('a').stamp }, { result: 7 });
  assert.equal(flows.story('a'), 'ready: c waiting, c done');
});

test('a call that cannot be sent fails at once, and has left nothing', () => {
  const flows = calling(call('c', { value: 'x'.repeat(70_000) }));
  assert.equal(flows.run('a').history[1]?.error?.code, 'INVALID_ARGUMENT');
  flows.save('a', 'failed', [failure('c')]);
  assert.deepEqual([flows.calls, flows.remaining('a')], [[], []]);
});

test('a run that has stopped begins no call and no child, but for its undos', () => {
  const flows = calling(done('s', undoable), waitFor('x'));
  flows.command('cancel', 'a');
  flows.save('a', 'running', [call('c'), child('k'), call('undo:s'), waitFor('y')]);
  assert.match(flows.story('a'), /y waiting, c failed, k failed$/);
  assert.deepEqual([flows.calls.length, flows.has('k')], [1, false]);
  flows.reply();
  flows.save('a', 'running');
  flows.save('a', 'cancelled');
  assert.deepEqual(flows.remaining('a'), []);
});

test('a call that came too early is sent again ever later, and reported after a minute', () => {
  const flows = calling(call('c'), call('d'));
  const isReported = () => flows.shardOf('a').lines.get('a')?.early?.has('a/1') === true;
  flows.calls.pop();
  const pausesMs = [0, 3_500, 54_999, 0, 600_000].map((onTheWayMs) => {
    flows.advance(onTheWayMs);
    flows.reply(tooEarly);
    const [pauseMs = 0] = Array.from(flows.timers.values(), ({ dueMs }) => dueMs - flows.timeMs);
    flows.advance(pauseMs);
    flows.send('due', { run: 'a/1', name: 'c' });
    assert.equal(flows.calls.length, 1, 'it is under way once');
    return [pauseMs, isReported()];
  });
  const expected = [500, 1_000, 14_999.75, 18_749.6875, 30_000];
  assert.deepEqual(
    pausesMs,
    expected.map((pauseMs, at) => [pauseMs, at > 2]),
  );
  assert.equal(flows.inspect('a').steps[0]?.error, 'it needs version 2');
  flows.reply();
  assert.deepEqual([isReported(), flows.run('a').earlyCalls], [false, undefined]);
});

test('a stop gives up the calls that have come back, and waits for those under way', () => {
  const flows = calling(done('s', undoable), call('again'), call('back'), call('sent'));
  flows.reply(tooEarly);
  flows.advance(500);
  flows.reply(tooEarly);
  flows.command('cancel', 'a');
  assert.match(flows.story('a'), /cancel, back failed$/);
  flows.reply();
  flows.reply(tooEarly);
  flows.save('a', 'waiting', [call('undo:s')]);
  flows.reply(tooEarly);
  flows.send('due', { run: 'a/1', name: '' });
  flows.save('a', 'waiting');
  flows.advance(500);
  assert.match(flows.story('a'), /back failed, sent done, again failed, undo:s waiting$/);
  assert.deepEqual([flows.calls.length, flows.timers.size], [1, 0], 'an undo is sent again');
});

test('a run that ends sends no call again, but still records the answers', () => {
  const flows = calling(call('again'), call('back'), call('sent'));
  flows.reply(tooEarly);
  flows.advance(500);
  flows.reply(tooEarly);
  flows.command('cancel', 'a', { force: true });
  assert.deepEqual(flows.remaining('a'), ['again unknown', 'sent unknown']);
  assert.equal(flows.run('a').earlyCalls, undefined);
  flows.reply();
  flows.reply(tooEarly);
  assert.deepEqual([flows.remaining('a'), flows.timers.size], [['sent no-undo'], 0]);
});

test('an answer that comes after a run has completed is noted as unused', () => {
  const flows = new WorkflowService();
  flows.save('a', 'completed', [call('c', undoable), call('d'), call('e')]);
  flows.reply();
  flows.reply({ refusal: { code: 'POOR' } });
  assert.match(flows.story('a'), /^completed: .*, c done, unused c, d failed$/);
  assert.deepEqual(flows.remaining('a'), ['c not-undone', 'e unknown']);
  flows.command('remove', 'a');
  flows.reply(tooEarly);
  assert.equal(flows.timers.size, 0);
});

/** Which of the runs have got their place. */
function holders(flows: WorkflowService, names: string): string {
  return Array.from(names)
    .filter((name) => flows.story(name).includes('place done'))
    .join('');
}

test('places go to runs in their order, and the newest run says how many there are', () => {
  const flows = new WorkflowService();
  for (const name of 'abcd') flows.save(name, 'waiting', [place('p', 1)]);
  flows.command('cancel', 'b');
  assert.equal(holders(flows, 'abcd'), 'a');
  flows.save('a', 'completed');
  assert.equal(holders(flows, 'bcd'), 'c');
  flows.save('e', 'waiting', [place('p', 2)]);
  assert.equal(holders(flows, 'cde'), 'cd');
  for (const name of 'cde') flows.command('cancel', name);
  flows.send('leave', { place: 'p', run: 'a/1' });
  assert.equal(flows.state.get(shardOf('p'))?.places.size, 0);
});

test('a run that continues as new keeps its place, unless it asks for another', () => {
  const flows = new WorkflowService();
  for (const name of 'ab') flows.save(name, 'waiting', [place('p', 1)]);
  const holdersWith = (target: string): string => {
    flows.save('a', 'ready', [], { next: {} });
    flows.save('a', 'waiting', [place(target, 1)]);
    return holders(flows, 'ab');
  };
  assert.deepEqual(['p', 'q'].map(holdersWith), ['a', 'ab']);
});

function recover(flows: WorkflowService, hasLostWrites: boolean): void {
  for (const key of [...flows.state.keys()]) flows.send('recovered', { key, hasLostWrites });
}

test('after a recovery, a wait that may lack its answer is unsettled until it ends', () => {
  const flows = calling(call('c'), call('d'));
  flows.save('signalled', 'waiting', [waitFor('x')]);
  flows.save('timed', 'waiting', [sleep('z')]);
  flows.save('ended', 'completed', [call('c')]);
  flows.command('start', 'new');
  const unsettled = () =>
    ['a', 'signalled', 'timed', 'ended', 'new'].filter((name) => flows.inspect(name).isUnsettled);
  recover(flows, false);
  flows.reply();
  assert.deepEqual(unsettled(), ['a']);
  recover(flows, true);
  flows.reply();
  assert.deepEqual(unsettled(), ['signalled']);
  assert.deepEqual(
    [1, 2].map(() => flows.command('retry', 'signalled')),
    [true, false],
  );
  recover(flows, true);
  flows.command('cancel', 'signalled');
  assert.deepEqual(unsettled(), []);
});

test('after lost writes, the places of runs that are gone are freed', () => {
  const flows = new WorkflowService();
  for (const name of 'abcd') flows.save(name, 'waiting', [place('p', 1)]);
  for (const name of 'ab') flows.state.delete(shardOf(`${name}/1`));
  recover(flows, false);
  assert.equal(holders(flows, 'cd'), '');
  flows.isDelayed = true;
  recover(flows, true);
  assert.equal(flows.underWay.length, 4, 'those in the queue are asked too');
  flows.deliver();
  assert.equal(holders(flows, 'cd'), 'c');
});

test('the answer to one early call leaves another to be sent again', () => {
  const flows = calling(call('c'), call('d'));
  flows.reply(tooEarly);
  flows.advance(500);
  flows.reply(tooEarly);
  flows.reply();
  flows.advance(500);
  flows.reply();
  assert.equal(flows.story('a'), 'ready: c waiting, d waiting, c done, d done');
});
