// §8 of the paper and chapter 6 of the dissertation: reads that are linearizable without a log
// entry. 6.4: the leader proves by a round of heartbeats that it still leads.

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { campaign, readIndex, stepDown } from '../../../src/raft/raft.ts';
import type { ReplicaId } from '../../../src/raft/types.ts';
import {
  act,
  type CoreCluster,
  deliver,
  elect,
  heal,
  inBothModes,
  intercept,
  leadersOf,
  ledCluster,
  newCluster,
  partition,
  pass,
  plainElections,
  proposeTexts,
  replicaOf,
  settle,
  stateOf,
  tickOne,
  turn,
  work,
  workDisk,
} from '../../support/core-cluster.ts';

function ask(cluster: CoreCluster, id: ReplicaId, context: number): 'pending' | 'dropped' {
  return act(cluster, id, (state) => readIndex(state, context));
}

function answersOf(cluster: CoreCluster, id: ReplicaId): [number, number][] {
  work(cluster, id);
  return replicaOf(cluster, id).readStates.map(({ context, index }) => [context, index]);
}

describe('§8, thesis 6.4: the read index', () => {
  inBothModes((name, mode) => {
    it(`a read is answered after a round of heartbeats, with the commit index of before, with ${name}`, () => {
      const cluster = ledCluster(mode);
      proposeTexts(cluster, 1, 'a');
      settle(cluster);
      assert.equal(ask(cluster, 1, 7), 'pending');
      assert.deepEqual(answersOf(cluster, 1), []);
      settle(cluster);
      assert.deepEqual(answersOf(cluster, 1), [[7, 3]]);
    });

    it(`a follower asks its leader, and so does a learner, with ${name}`, () => {
      const cluster = ledCluster({ ...mode, learners: [4] });
      for (const id of [2, 4]) {
        ask(cluster, id, id);
        settle(cluster);
        assert.deepEqual(answersOf(cluster, id), [[id, 2]]);
      }
    });

    it(`a voter that makes a quorum with its leader needs no round, with ${name}`, () => {
      const cases = [
        { options: {}, reader: 2, answers: [[7, 2]] },
        { options: { learners: [4] }, reader: 4, answers: [] },
        { options: { voters: [1, 2, 3, 4] }, reader: 2, answers: [] },
      ];
      for (const { options, reader, answers } of cases) {
        const cluster = ledCluster({ ...mode, ...options });
        cluster.isLost = ({ type }) => type === 'heartbeat';
        ask(cluster, reader, 7);
        settle(cluster);
        assert.deepEqual(answersOf(cluster, reader), answers);
      }
    });

    it(`a deposed leader answers no voter that has helped to depose it, with ${name}`, () => {
      const cluster = ledCluster(mode);
      partition(cluster, [1]);
      elect(cluster, 2);
      proposeTexts(cluster, 2, 'newer');
      settle(cluster);
      assert.equal(stateOf(cluster, 1).role, 'leader');
      const term = stateOf(cluster, 3).currentTerm;
      deliver(cluster, { type: 'readIndex', from: 3, to: 1, term, context: 7 });
      work(cluster, 1);
      assert.deepEqual(intercept(cluster, 'readIndexResponse'), []);
      assert.equal(stateOf(cluster, 1).role, 'follower');
    });

    it(`a leader that lost its majority answers no read, with ${name}`, () => {
      const cluster = ledCluster(mode);
      partition(cluster, [1]);
      ask(cluster, 1, 7);
      elect(cluster, 2);
      proposeTexts(cluster, 2, 'newer');
      settle(cluster);
      tickOne(cluster, 1, 4);
      assert.deepEqual(answersOf(cluster, 1), []);
      heal(cluster);
      pass(cluster, 4);
      assert.deepEqual(answersOf(cluster, 1), [], 'not later either: it does not lead any more');
    });
  });

  it('a new leader answers no read before an entry of its own term is committed', () => {
    const cluster = newCluster({ ...plainElections, voters: [1, 2, 3] });
    cluster.isLost = ({ type }) => type === 'appendEntries';
    act(cluster, 1, campaign);
    settle(cluster);
    assert.equal(ask(cluster, 1, 7), 'pending');
    settle(cluster);
    tickOne(cluster, 1, 2);
    settle(cluster);
    assert.deepEqual(answersOf(cluster, 1), []);
    heal(cluster);
    pass(cluster, 2);
    assert.deepEqual(answersOf(cluster, 1), [[7, 2]]);
  });

  it('an answer to a heartbeat of before the question counts for nothing', () => {
    const cluster = ledCluster();
    tickOne(cluster, 1, 2);
    for (const id of [1]) work(cluster, id);
    for (const heartbeat of intercept(cluster, 'heartbeat')) deliver(cluster, heartbeat);
    for (const id of [2, 3]) work(cluster, id);
    const older = intercept(cluster, 'heartbeatResponse');
    ask(cluster, 1, 7);
    work(cluster, 1);
    for (const answer of older) deliver(cluster, answer);
    assert.deepEqual(answersOf(cluster, 1), []);
    settle(cluster);
    assert.deepEqual(answersOf(cluster, 1), [[7, 2]]);
  });

  it('an answer to an older round does not confirm a younger one', () => {
    const cluster = ledCluster();
    ask(cluster, 1, 7);
    work(cluster, 1);
    for (const heartbeat of intercept(cluster, 'heartbeat')) deliver(cluster, heartbeat);
    for (const id of [2, 3]) work(cluster, id);
    const older = intercept(cluster, 'heartbeatResponse');
    proposeTexts(cluster, 1, 'a');
    ask(cluster, 1, 8);
    for (const answer of older) deliver(cluster, answer);
    assert.deepEqual(
      answersOf(cluster, 1).map(([context]) => context),
      [7],
    );
  });

  it('an answer to a younger round confirms the older ones, each with its own index', () => {
    const cluster = ledCluster();
    ask(cluster, 1, 7);
    work(cluster, 1);
    intercept(cluster, 'heartbeat');
    proposeTexts(cluster, 1, 'a');
    settle(cluster);
    ask(cluster, 1, 8);
    settle(cluster);
    assert.deepEqual(answersOf(cluster, 1), [
      [7, 2],
      [8, 3],
    ]);
  });

  it('a lost heartbeat only delays a read until the next one', () => {
    const cluster = ledCluster();
    ask(cluster, 1, 7);
    work(cluster, 1);
    intercept(cluster, 'heartbeat');
    pass(cluster, 2);
    assert.deepEqual(answersOf(cluster, 1), [[7, 2]]);
  });

  it('an echo of a round that was never begun counts for nothing', () => {
    const cluster = ledCluster();
    cluster.isLost = () => true;
    ask(cluster, 1, 7);
    for (const from of [2, 3]) {
      deliver(cluster, { type: 'heartbeatResponse', from, to: 1, term: 2, readRound: 99 });
    }
    assert.deepEqual(answersOf(cluster, 1), []);
  });

  it('answers of learners confirm nothing', () => {
    const cluster = ledCluster({ voters: [1, 2, 3], learners: [4, 5] });
    partition(cluster, [2, 3]);
    ask(cluster, 1, 7);
    settle(cluster);
    assert.deepEqual(answersOf(cluster, 1), []);
  });

  it('a single voter answers at once, but not before it committed in its term', () => {
    const cluster = newCluster({ ...plainElections, voters: [1] });
    act(cluster, 1, campaign);
    turn(cluster, 1);
    workDisk(cluster, 1);
    assert.deepEqual(leadersOf(cluster), [1]);
    replicaOf(cluster, 1).isDiskStalled = true;
    ask(cluster, 1, 7);
    assert.deepEqual(answersOf(cluster, 1), []);
    replicaOf(cluster, 1).isDiskStalled = false;
    settle(cluster);
    assert.deepEqual(answersOf(cluster, 1), [[7, 2]]);
    ask(cluster, 1, 8);
    assert.deepEqual(answersOf(cluster, 1).at(-1), [8, 2]);
  });

  it('without a known leader a question is refused', () => {
    const cluster = newCluster({ ...plainElections, voters: [1, 2, 3] });
    assert.equal(ask(cluster, 1, 7), 'dropped');
    act(cluster, 1, campaign);
    assert.equal(ask(cluster, 1, 8), 'dropped');
  });

  it('questions that wait for a leader that stepped down are not answered', () => {
    const cluster = ledCluster();
    ask(cluster, 1, 7);
    work(cluster, 1);
    act(cluster, 1, stepDown);
    settle(cluster);
    assert.deepEqual(answersOf(cluster, 1), []);
    elect(cluster, 1);
    pass(cluster, 4);
    assert.deepEqual(answersOf(cluster, 1), []);
  });

  it('at most so many questions wait: the next one is refused, also when one round carries many', () => {
    const cluster = newCluster({ ...plainElections, voters: [1, 2, 3], pendingReadsMax: 3 });
    cluster.isLost = ({ type }) => type === 'appendEntries';
    act(cluster, 1, campaign);
    settle(cluster);
    for (const context of [1, 2, 3]) assert.equal(ask(cluster, 1, context), 'pending');
    assert.equal(ask(cluster, 1, 4), 'dropped');
    // The first commit puts all three into one round, which is not answered.
    cluster.isLost = ({ type }) => type === 'heartbeatResponse';
    tickOne(cluster, 1, 10);
    deliver(cluster, { type: 'heartbeatResponse', from: 2, to: 1, term: 2, readRound: undefined });
    settle(cluster);
    assert.equal(stateOf(cluster, 1).reads.rounds.length, 1);
    assert.equal(ask(cluster, 1, 5), 'dropped');
    heal(cluster);
    pass(cluster, 2);
    assert.equal(answersOf(cluster, 1).length, 3);
    assert.equal(ask(cluster, 1, 6), 'pending');
  });
});
