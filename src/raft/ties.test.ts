// Of two replicas whose requests cross, exactly one goes first.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  act,
  intercept,
  ledCluster,
  proposeTexts,
  stateOf,
  tickOne,
  work,
} from '../../test/support/core-cluster.ts';
import { campaign, stepDown } from './raft.ts';
import { breakTie } from './ties.ts';

/** What replicas 1 and 2 decide when they campaign together. */
function decisions({ preVote = false, isFirstLonger = false, ticks = 0 }, groupNumber?: number) {
  const cluster = ledCluster({ preVote, electionTicks: 10, checkQuorum: false });
  if (isFirstLonger) proposeTexts(cluster, 1, 'only here');
  act(cluster, 1, stepDown);
  for (const id of [1, 2]) {
    act(cluster, id, campaign);
    tickOne(cluster, id, ticks);
    work(cluster, id);
  }
  return [1, 2].map((to) => {
    const [request] = intercept(cluster, 'requestVote', { to });
    assert.ok(request);
    return breakTie(stateOf(cluster, to), request, groupNumber);
  });
}

test('of two equal logs the lower id wins, but the higher in the odd ones of many groups', () => {
  assert.deepEqual(decisions({}), [undefined, 'yield']);
  assert.deepEqual(decisions({}, 2), [undefined, 'yield']);
  assert.deepEqual(decisions({}, 3), ['yield', undefined]);
  assert.deepEqual(decisions({ preVote: true }, 2), ['insist', 'withdraw']);
  assert.deepEqual(decisions({ preVote: true }, 3), ['withdraw', 'insist']);
});

test('the longer log wins whatever the ids are', () => {
  for (const groupNumber of [undefined, 2, 3])
    assert.deepEqual(decisions({ isFirstLonger: true }, groupNumber), [undefined, 'yield']);
});

test('a pre-vote is answered for another log, and after half a timeout', () => {
  assert.deepEqual(decisions({ preVote: true, isFirstLonger: true }), [undefined, 'withdraw']);
  assert.deepEqual(decisions({ preVote: true, ticks: 4 }), ['insist', 'withdraw']);
  assert.deepEqual(decisions({ preVote: true, ticks: 5 }), [undefined, undefined]);
});
