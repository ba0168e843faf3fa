// The timelines of docs/internals/raft.md#counterexamples, in which replicas 1 to 5 are A to E.
// Each would break a rule of `core-safety.ts`, but for one protection that the paper lacks.

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { campaign } from '../../../src/raft/raft.ts';
import type { ReplicaId } from '../../../src/raft/types.ts';
import {
  act,
  addVoter,
  type CoreCluster,
  crash,
  deliver,
  deliverAll,
  elect,
  heal,
  intercept,
  ledCluster,
  newCluster,
  partition,
  plainElections,
  proposeChange,
  proposeTexts,
  remove,
  replicaOf,
  restart,
  settle,
  stateOf,
  tickOne,
  turn,
  work,
  workApply,
  workDisk,
} from '../../support/core-cluster.ts';

const [a, b, c, d, e] = [1, 2, 3, 4, 5] as const;

function textsOf(cluster: CoreCluster, id: ReplicaId): readonly string[] {
  return replicaOf(cluster, id).machine.texts;
}

/** A campaign that may be lost, among the replicas of `group` alone. */
function campaignAmong(cluster: CoreCluster, id: ReplicaId, group: readonly ReplicaId[]): void {
  partition(cluster, group);
  act(cluster, id, campaign);
  settle(cluster);
}

describe('elections and heartbeats', () => {
  it('a heartbeat does not commit the entry of a deposed leader', () => {
    const cluster = ledCluster(plainElections);
    partition(cluster, [a]);
    proposeTexts(cluster, a, 'X');
    elect(cluster, b);
    assert.equal(stateOf(cluster, b).log.commitIndex, stateOf(cluster, a).log.lastIndex);

    heal(cluster);
    tickOne(cluster, b, 2);
    settle(cluster);
    assert.equal(stateOf(cluster, a).leader, b);
    assert.deepEqual(textsOf(cluster, a), []);
  });

  it('a candidate that forgets its term in a crash gives no index to two entries', () => {
    const cluster = newCluster({ ...plainElections, voters: [a, b, c] });
    replicaOf(cluster, a).isDiskStalled = true;
    cluster.isLost = ({ type, to }) => to === c && type !== 'requestVote';
    act(cluster, a, campaign);
    settle(cluster);
    proposeTexts(cluster, a, 'X');
    settle(cluster);

    crash(cluster, a);
    replicaOf(cluster, a).isDiskStalled = false;
    restart(cluster, a);
    campaignAmong(cluster, a, [a, c]);
    proposeTexts(cluster, a, 'Y');
    heal(cluster);
    tickOne(cluster, a, 2);
    settle(cluster);
    assert.equal(stateOf(cluster, a).currentTerm, 2);
    for (const id of [a, b, c]) assert.deepEqual(textsOf(cluster, id), ['Y']);
  });

  it('a vote from before a crash does not elect a log that has lost a committed entry', () => {
    const cluster = newCluster({ ...plainElections, voters: [a, b, c] });
    elect(cluster, b);
    replicaOf(cluster, a).isDiskStalled = true;
    proposeTexts(cluster, b, 'X');
    settle(cluster);
    assert.deepEqual(textsOf(cluster, b), ['X']);

    partition(cluster, [b]);
    act(cluster, a, campaign);
    work(cluster, a);
    deliverAll(cluster);
    work(cluster, c);
    const [vote] = intercept(cluster, 'requestVoteResponse');
    assert.equal(vote?.rejected, false);

    crash(cluster, a);
    replicaOf(cluster, a).isDiskStalled = false;
    restart(cluster, a);
    campaignAmong(cluster, a, [a]);
    assert.equal(stateOf(cluster, a).currentTerm, vote.term);
    deliver(cluster, vote);
    assert.equal(stateOf(cluster, a).role, 'candidate');
  });
});

describe('membership changes', () => {
  it('a second change does not let two quorums part', () => {
    const cluster = ledCluster({ ...plainElections, learners: [d, e] });
    const { commitIndex } = stateOf(cluster, a).log;
    // B stores the changes, and hears of no commit. C hears nothing.
    cluster.isLost = (message) =>
      message.to === c ||
      (message.to === b && 'leaderCommit' in message && message.leaderCommit > commitIndex);
    proposeChange(cluster, a, [addVoter(d)]);
    proposeChange(cluster, a, [addVoter(e)]);
    settle(cluster);
    proposeTexts(cluster, a, 'X');
    settle(cluster);

    campaignAmong(cluster, b, [b, c]);
    assert.equal(stateOf(cluster, b).role, 'leader');
    assert.deepEqual(textsOf(cluster, a), []);
  });

  it('single changes of two terms do not let two quorums part (hazard 50)', () => {
    const cluster = ledCluster({ preVote: false, voters: [a, b, c, d] });
    partition(cluster, [a]);
    proposeChange(cluster, a, [remove(d)]);
    // C votes for B, and gets none of its entries.
    cluster.isLost = ({ type, from, to }) =>
      from === a || to === a || (to === c && type !== 'requestVote');
    elect(cluster, b);
    proposeChange(cluster, b, [remove(a)]);
    proposeTexts(cluster, b, 'X');
    settle(cluster);

    // A steps down when C tells it of the later term.
    partition(cluster, [a, c]);
    tickOne(cluster, a, 2);
    settle(cluster);
    campaignAmong(cluster, a, [a, c]);
    assert.equal(stateOf(cluster, c).votedFor, a);
    assert.equal(stateOf(cluster, a).role, 'candidate');
    assert.deepEqual(textsOf(cluster, b), []);
  });

  it('a replica that restarts after a joint change is not elected by the old voters', () => {
    const cluster = restartedAfterReplacement();
    work(cluster, b);
    campaignAmong(cluster, b, [b, c]);
    assert.notEqual(stateOf(cluster, b).role, 'leader');
  });

  it('a replica that has yet to apply a joint change is not elected by the old voters', () => {
    const cluster = restartedAfterReplacement();
    replicaOf(cluster, b).isDiskCold = true;
    campaignAmong(cluster, b, [b, c]);
    assert.notEqual(stateOf(cluster, b).role, 'leader');
  });
});

/** D has replaced C, which knows nothing of that. A and D have committed X while B was down. */
function restartedAfterReplacement(): CoreCluster {
  const cluster = ledCluster({ ...plainElections, learners: [d] });
  partition(cluster, [c]);
  proposeChange(cluster, a, [addVoter(d), remove(c)]);
  do {
    for (const id of [a, d]) work(cluster, id);
    workWithLazyCommit(cluster, b);
  } while (deliverAll(cluster));
  assert.deepEqual(stateOf(cluster, a).confState.voters, [a, b, d]);
  crash(cluster, b);
  proposeTexts(cluster, a, 'X');
  settle(cluster);
  assert.deepEqual(textsOf(cluster, a), ['X']);
  restart(cluster, b);
  return cluster;
}

/** Within one term, a node stores a hard state with its entries only if the core demands that. */
function workWithLazyCommit(cluster: CoreCluster, id: ReplicaId): void {
  const replica = replicaOf(cluster, id);
  while (turn(cluster, id)) {
    replica.appendWork = replica.appendWork.map((request) =>
      request.mustKeepCommit ? request : { ...request, hardState: undefined },
    );
    while (workDisk(cluster, id) || workApply(cluster, id));
  }
}
