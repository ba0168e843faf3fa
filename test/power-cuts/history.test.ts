// The judge of the power cuts: it must see a lost, an undone and a damaged write, and accuse nobody
// else.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { judge, newHistory, settle } from './history.ts';

const nothing = { text: undefined, index: 0 };

test('an acknowledged write must be found as it was written, or a later one whose fate is open', () => {
  const history = newHistory('k');
  assert.equal(judge(history, nothing), undefined);
  history.acknowledged = { text: 'k#2', index: 7 };
  history.open = ['k#1', 'k#3'];
  assert.equal(judge(history, { text: 'k#2', index: 7 }), undefined);
  assert.equal(judge(history, { text: 'k#3', index: 8 }), undefined);
  assert.match(judge(history, nothing) ?? '', /^k: found nothing; acknowledged was "k#2"/);
  assert.match(judge(history, { text: 'k#1', index: 6 }) ?? '', /index 6/);
  assert.match(judge(history, { text: 'k#4', index: 8 }) ?? '', /k#4/);
  assert.match(judge(history, { text: 'k#', index: 7 }) ?? '', /of 2 characters/);
});

test('a deleted key stays deleted, and a key is deleted only by a delete', () => {
  const history = newHistory('k');
  history.acknowledged = { text: undefined, index: 9 };
  assert.equal(judge(history, nothing), undefined);
  assert.match(judge(history, { text: 'k#1', index: 8 }) ?? '', /acknowledged was a delete/);
  history.acknowledged = { text: 'k#2', index: 10 };
  history.open = [undefined];
  assert.equal(judge(history, nothing), undefined);
});

test('what was found after all processes had ended is not undone later', () => {
  const history = newHistory('k');
  history.acknowledged = { text: 'k#1', index: 3 };
  history.open = ['k#2', undefined];
  settle(history, { text: 'k#2', index: 4 });
  assert.equal(judge(history, { text: 'k#2', index: 4 }), undefined);
  assert.match(judge(history, { text: 'k#1', index: 3 }) ?? '', /acknowledged was "k#2"/);
  assert.match(judge(history, nothing) ?? '', /acknowledged was "k#2"/);
});
