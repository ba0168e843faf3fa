// What a retry runs again, under which idempotency key, and when it is refused.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  call,
  done,
  failed,
  failure,
  lost,
  place,
  sleep,
  timedOut,
  undoable,
  WorkflowService,
} from '../../../test/support/workflow-service.ts';
import { type Change, noteOf, sizeOf } from './entries.ts';

function failedWith(...history: Change[]): WorkflowService {
  const flows = new WorkflowService();
  flows.save('a', 'running', history);
  flows.save('a', 'failed');
  return flows;
}

/** The story after a retry, with the steps that have got new keys; or the refusal. */
function retried(flows: WorkflowService, force = false): string {
  const answer = flows.command('retry', 'a', { force });
  if (answer !== true) return String(answer);
  const repeats = Array.from(
    flows.run('a').repeats ?? [],
    ([name, count]) => `; ${name} #${count}`,
  );
  return flows.story('a') + repeats.join('');
}

test('a retry repeats what has failed or was undone, and only the undone gets a new key', () => {
  const undone = [done('paid', undoable), failed('s'), failure('s', []), done('undo:paid')];
  const flows = failedWith(done('mailed'), failed('caught'), ...undone);
  assert.equal(retried(flows), 'ready: mailed done, caught failed; paid #1');
  flows.save('a', 'failed', undone);
  assert.equal(retried(flows), 'ready: mailed done, caught failed; paid #2');
  flows.save('a', 'completed');
});

test('a step that may have taken effect keeps its key, and stays in doubt', () => {
  const flows = failedWith(failed('s', { ...timedOut, ...undoable }), failure('s', []));
  assert.equal(retried(flows), 'ready: lost s');
  assert.deepEqual(
    flows.run('a').history.map(({ isOptional }) => isOptional),
    [true, true],
  );
  flows.save('a', 'failed', [failure()]);
  assert.deepEqual([flows.remaining('a'), flows.inspect('a').isUnsettled], [['s unknown'], true]);
});

test('while an undo has failed, a retry repeats only that undo', () => {
  const steps = [done('x', undoable), done('y', undoable), failed('s'), failure('s', ['refund'])];
  const flows = failedWith(...steps, done('undo:y'), failed('undo:x'));
  assert.equal(retried(flows), 'ready: x done, y done, s failed, failure s, undo:y done');
  assert.equal(flows.inspect('a').isStopping, true);
});

test('a retry is refused after a possible compensation, unless it is forced', () => {
  const sequels = ['one', 'two', 'three', 'four'];
  const flows = failedWith(failed('s'), done('one'), failure('s', sequels));
  assert.match(retried(flows), /^RETRY_UNSAFE: .* has done "one", "two", "three", which may be/);
  assert.equal(retried(flows, true), 'ready: one done');
});

test('after a worker of release 0.4.0, all effects since the failed step count as that', () => {
  const refusalFor = (...later: Change[]): string =>
    /"\w+"(, "\w+")*|^ready/.exec(
      retried(failedWith(done('before'), done('began', { state: 'due' }), failed('s'), ...later)),
    )?.[0] ?? '';
  assert.equal(refusalFor(done('refund'), done('mail'), failure('s')), '"refund", "mail"');
  assert.equal(refusalFor(done('began'), failure('s')), 'ready');
  assert.equal(refusalFor(failed('refund'), sleep('z'), lost('other'), failure('s')), 'ready');
  const beside = done('y', { since: 0 });
  assert.equal(refusalFor(done('x', undoable), failure('s'), done('undo:x'), beside), 'ready');
  assert.equal(refusalFor(done('refund'), failure()), 'ready', 'no step has failed the run');
});

test('a retry is refused until an open call has been answered, and then keeps its outcome', () => {
  const flows = failedWith(call('c'), failure());
  assert.equal(retried(flows), 'RETRY_UNSAFE: its call "c" has not been answered yet');
  flows.reply();
  assert.equal(retried(flows), 'ready: c waiting, c done');
});

test('the answer to a call from before a forced retry does not end its repetition', () => {
  const flows = failedWith(call('c'), failure());
  assert.equal(retried(flows, true), 'ready: lost c');
  flows.save('a', 'waiting', [call('c')]);
  flows.reply();
  assert.equal(flows.story('a'), 'waiting: lost c, c waiting');
  flows.reply();
  assert.equal(flows.story('a'), 'ready: lost c, c waiting, c done');
});

test('a retry repeats open waits, places, lost results and failures that were never seen', () => {
  const withoutResult = done('big', { size: sizeOf('big') });
  const flows = new WorkflowService();
  flows.save('a', 'running', [place('p', 1), sleep('z'), withoutResult, failed('unseen')]);
  flows.save('a', 'running', [noteOf('unused', 'unseen')]);
  flows.save('a', 'failed', [failure(), failed('aborted'), done('finished')]);
  assert.equal(retried(flows), 'ready: finished done, lost big');
});

test('a failure that the function has caught stays, although its late result was undone', () => {
  const late = noteOf('late', 's', true);
  const flows = failedWith(failed('s', timedOut), late, failure(), done('undo:s'));
  assert.equal(retried(flows), 'ready: s failed, late s, undo:s done');
});

test('the notes about a step go with it only if it was undone', () => {
  const [late, rest] = [noteOf('late', 's', true), [failed('s', timedOut), failure('s', [])]];
  assert.equal(retried(failedWith(late, ...rest, lost('undo:s'), done('undo:s'))), 'ready:; s #1');
  assert.equal(retried(failedWith(late, ...rest)), 'ready: late s, lost s');
});

test('the function need not ask for what followed a removed entry', () => {
  const flows = failedWith(done('before'), failed('s'), done('beside'), failure('s', []));
  retried(flows);
  assert.deepEqual(
    flows.run('a').history.map(({ isOptional }) => isOptional),
    [undefined, true, true],
  );
});

const afterUndone = (...later: Change[]): Change[] => [
  done('paid', undoable),
  ...later,
  failed('s'),
  failure('s', []),
  done('undo:paid'),
];

test('a retry is refused if a step after an undone one may have taken effect', () => {
  const refusalAfter = (change: Change): string => retried(failedWith(...afterUndone(change)));
  assert.match(refusalAfter(failed('capture', timedOut)), /keep whatever "capture" may have done/);
  assert.match(refusalAfter(noteOf('lost', undefined)), /keep whatever a lost step may have done/);
  assert.equal(refusalAfter(failed('capture')), 'ready:; paid #1');
});

test('an older note does not hide that a step has followed an undone one', () => {
  const flows = failedWith(lost('mail'), ...afterUndone(done('mail')));
  assert.match(retried(flows), /keep the result of "mail"/);
});

test('a run that has failed under version 2 keeps its later results, but not its signals', () => {
  const retriedLater = (...later: Change[]): string => {
    const earlier = new WorkflowService({ version: 2 });
    earlier.save('a', 'running', afterUndone(...later));
    earlier.save('a', 'failed');
    const flows = new WorkflowService();
    for (const [key, shard] of earlier.state) flows.state.set(key, structuredClone(shard));
    return `${retried(earlier)} / ${retried(flows)}`;
  };
  assert.equal(retriedLater(done('mail')), 'ready: mail done; paid #1 / ready: mail done; paid #1');
  assert.match(retriedLater(done('ok', { kind: 'signal' })), /^ready: ok done.* \/ RETRY_UNSAFE/);
});

test('a retry notes each name that leaves the history, once', () => {
  const flows = failedWith(...afterUndone());
  retried(flows);
  flows.save('a', 'failed', afterUndone());
  retried(flows);
  const notes = flows.run('a').history.map(({ kind, target }) => `${kind} ${target}`);
  assert.deepEqual(notes, ['reached s', 'reached paid']);
});
