// What a follower does when the connection to its leader is lost: it campaigns soon, and disturbs
// nobody who lives. And which messages of an election are repeated.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  act,
  crash,
  deliver,
  intercept,
  leadersOf,
  ledCluster,
  newCluster,
  partition,
  pass,
  proposeTexts,
  settle,
  stateOf,
  tickOne,
  work,
} from '../../test/support/core-cluster.ts';
import { must } from '../base/assert.ts';
import { campaign, repeatVoteRequests, reportUnreachable, transferLeadership } from './raft.ts';

const electionTicks = 20;

test('a follower whose connection to the leader broke campaigns long before an election timeout', () => {
  const cluster = ledCluster({ electionTicks, preVote: true, checkQuorum: true, seed: 7 });
  crash(cluster, 1);
  for (const id of [2, 3]) reportUnreachable(stateOf(cluster, id), 1);
  pass(cluster, Math.ceil(electionTicks / 4) + 1);
  settle(cluster);
  const roles = [2, 3].map((id) => stateOf(cluster, id).role).sort();
  assert.deepEqual(roles, ['follower', 'leader']);
});

test('a follower that alone lost its connection deposes nobody', () => {
  const cluster = ledCluster({ electionTicks, preVote: true, checkQuorum: true, seed: 7 });
  const term = stateOf(cluster, 1).currentTerm;
  partition(cluster, [2]);
  reportUnreachable(stateOf(cluster, 2), 1);
  pass(cluster, electionTicks);
  assert.equal(stateOf(cluster, 1).role, 'leader');
  assert.equal(stateOf(cluster, 1).currentTerm, term);
  assert.equal(stateOf(cluster, 2).currentTerm, term, 'a pre-vote changes no term');
  assert.equal(stateOf(cluster, 3).leader, 1);
});

test('a suspicion ends with the next message of the leader', () => {
  const cluster = ledCluster({ electionTicks, preVote: true, checkQuorum: true, seed: 7 });
  reportUnreachable(stateOf(cluster, 2), 1);
  assert.equal(stateOf(cluster, 2).leader, undefined);
  pass(cluster, 2);
  settle(cluster);
  assert.equal(stateOf(cluster, 2).leader, 1);
  assert.equal(stateOf(cluster, 1).role, 'leader');
});

test('without pre-votes, a lost connection makes nobody disloyal', () => {
  const cluster = newCluster({
    voters: [1, 2, 3],
    electionTicks,
    checkQuorum: true,
    preVote: false,
  });
  pass(cluster, 4 * electionTicks);
  const leader = must(leadersOf(cluster)[0], 'somebody was elected');
  const follower = leader === 2 ? 3 : 2;
  reportUnreachable(stateOf(cluster, follower), leader);
  assert.equal(stateOf(cluster, follower).leader, leader);
});

test('only a candidate repeats its requests, until a quorum has answered', () => {
  const cluster = ledCluster({ preVote: false, checkQuorum: false });
  const repeated = (id: number) => {
    act(cluster, id, repeatVoteRequests);
    work(cluster, id);
    return intercept(cluster, 'requestVote');
  };
  assert.deepEqual([...repeated(1), ...repeated(2)], []);
  proposeTexts(cluster, 1, 'makes 1 refuse its vote');
  act(cluster, 2, campaign);
  work(cluster, 2);
  const requests = intercept(cluster, 'requestVote');
  assert.deepEqual(repeated(2), requests);
  deliver(cluster, must(requests[0], '1 is asked'));
  work(cluster, 1);
  for (const refusal of intercept(cluster, 'requestVoteResponse')) deliver(cluster, refusal);
  assert.equal(stateOf(cluster, 2).role, 'candidate');
  assert.deepEqual(repeated(2), []);
});

test('timeoutNow is repeated during a transfer, if that is set and the transferee has the log', () => {
  const sentCount = (repeatTimeoutNow: boolean, isBehind: boolean) => {
    const cluster = ledCluster({
      electionTicks,
      repeatTimeoutNow,
      checkQuorum: false,
      preVote: false,
    });
    if (isBehind) proposeTexts(cluster, 1, 'never arrives');
    act(cluster, 1, (state) => transferLeadership(state, 2));
    tickOne(cluster, 1, 2 * electionTicks);
    work(cluster, 1);
    return intercept(cluster, 'timeoutNow').length;
  };
  assert.equal(sentCount(true, false), electionTicks - 1);
  assert.equal(sentCount(false, false), 1);
  assert.equal(sentCount(true, true), 0);
});
