// What a history says about the effects that remain.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  call,
  child,
  done,
  failed,
  lost,
  retrying,
  timedOut,
  undoable,
} from '../../../test/support/workflow-service.ts';
import { kommanderProblem } from '../problems.ts';
import { type Change, noteOf } from './entries.ts';
import { effectsIn, usedEffectsIn } from './remaining-effects.ts';

function reasonsOf(...history: Change[]): string {
  return effectsIn(history, false)
    .map(({ reason }) => reason)
    .join();
}

test('a step remains unless it has surely failed, or its undo has surely succeeded', () => {
  assert.equal(reasonsOf(retrying('s')), '');
  assert.equal(reasonsOf(retrying('s', timedOut), failed('s')), 'unknown');
  assert.equal(reasonsOf(lost('s'), done('s')), 'no-undo');
  assert.equal(reasonsOf(done('s', undoable), lost('undo:s')), 'not-undone');
  assert.equal(reasonsOf(done('s', undoable), lost('undo:s'), done('undo:s')), '');
});

test('a child of version 1 that has failed may have left anything', () => {
  const reasonsAfter = (more: Partial<Change>) =>
    reasonsOf(child('c'), child('c', { state: 'failed', ...more }));
  const error = kommanderProblem('WORKFLOW_FAILED', 'it has failed');
  assert.deepEqual([{ error }, { error, left: 'nothing' } as const, {}].map(reasonsAfter), [
    'unknown',
    '',
    '',
  ]);
});

test('a call and a child are named with their targets', () => {
  const history = [retrying('s', timedOut), call('pay'), child('c')];
  const targets = effectsIn(history, false).map(({ target }) => target);
  assert.deepEqual(targets, [undefined, 'bank.pay', 'c/1']);
});

test('an effect counts as used only if the function has had its result', () => {
  const history = [done('used', undoable), done('s', undoable), noteOf('unused', 's')];
  assert.deepEqual(usedEffectsIn(history), [{ name: 'used', reason: 'not-undone' }]);
});
