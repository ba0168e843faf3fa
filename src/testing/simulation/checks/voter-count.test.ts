// When the rule on voters lets a joining node lose its vote. The world has only what the rule
// reads.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ownGeneration } from '../../../base/release.ts';
import type { Layers } from '../../../node/layers.ts';
import { type ConfState, Role } from '../../../raft/types.ts';
import type { World } from '../world.ts';
import { checkVoterCount, noteSilence, noteWishes } from './voter-count.ts';

const electionMs = 300;
const nodeIds = ['a', 'b', 'c'];
const violation = { message: /fewer voters only on request/ };

const votersOf = (...voters: number[]): ConfState => ({
  voters,
  votersOutgoing: [],
  learners: [],
  learnersNext: [],
  autoLeave: false,
});

/** `a` leads partition 0, and `c` votes in partition 1. */
function stage(phase = 'joiningAsVoter') {
  const time = { nowMs: 100_000, monotonicMs: () => time.nowMs };
  const peer = { isConnected: true, gossipedVersions: { generation: ownGeneration } };
  const raft = { role: Role.leader as Role };
  const calls = new Map<number, object>();
  const layers = {
    settings: { nodeId: 'a', electionMs, clock: time },
    peers: { table: new Map([['c', peer]]), calls },
    replicas: { partitions: new Map([[0, { raft }]]) },
  } as object as Layers;
  const [before, after] = [votersOf(1, 2, 3), votersOf(1, 2)];
  const configuration = { confState: before };
  const world = {
    time,
    settings: { electionMs },
    coverage: { votersLowered: 0 },
    safety: { nodeIdOf: (replicaId: number) => nodeIds[replicaId - 1] },
    hosts: new Map([['a', { nodeProcess: { layers } }]]),
    fleet: {
      membership: { members: [{ nodeId: 'c', replicaId: 3, phase }] },
      wantedRoles: new Map(nodeIds.map((nodeId) => [nodeId, { role: 'voter' }])),
      configurations: new Map([[1, configuration]]),
      unwantedAtMs: new Map(),
    },
  } as object as World;
  return {
    ...{ time, peer, raft, configuration },
    step: () => noteSilence(world, layers),
    ask: () => calls.set(1, { peer: 'c', wait: { deadlineMs: time.nowMs + electionMs } }),
    takeVote: () => {
      noteWishes(world);
      checkVoterCount(world, 1, { before, after });
    },
  };
}

test('a joining node that is heard must keep its vote', () => {
  const { time, ask, takeVote } = stage();
  assert.throws(takeVote, violation);
  ask();
  time.nowMs += electionMs / 4;
  assert.throws(takeVote, violation);
});

test('a joining node that leaves a call unanswered may lose its vote', () => {
  const { time, ask, takeVote } = stage();
  ask();
  time.nowMs += electionMs;
  assert.doesNotThrow(takeVote);
});

test('a joining node that has lost its connection may lose its vote, but only soon after', () => {
  const { time, peer, step, takeVote } = stage();
  peer.isConnected = false;
  step();
  peer.isConnected = true;
  assert.doesNotThrow(takeVote);
  time.nowMs += 21 * electionMs;
  assert.throws(takeVote, violation);
});

test('the silence of a joining node before its first vote excuses nothing', () => {
  const { peer, configuration, step, takeVote } = stage();
  const { confState } = configuration;
  configuration.confState = votersOf(1, 2);
  peer.isConnected = false;
  step();
  configuration.confState = confState;
  peer.isConnected = true;
  assert.throws(takeVote, violation);
});

test('a joining node must keep its vote if only a follower of partition 0 does not hear it', () => {
  const { peer, raft, takeVote } = stage();
  raft.role = Role.follower;
  peer.isConnected = false;
  assert.throws(takeVote, violation);
});

test('a member that is silent must keep its vote', () => {
  const { peer, takeVote } = stage('member');
  peer.isConnected = false;
  assert.throws(takeVote, violation);
});
