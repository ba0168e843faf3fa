// The verbs by which a node tells its core what the paper has no message for: splits, removals and
// sleep.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  compact,
  crash,
  ledCluster,
  proposeTexts,
  settle,
  stateOf,
} from '../../test/support/core-cluster.ts';
import { must } from '../base/assert.ts';
import {
  checkInvariants,
  leaveGroup,
  offerSnapshot,
  openRaft,
  type Raft,
  reportSilent,
  seedLog,
  shrink,
  step,
  tick,
} from './raft.ts';
import { coreStateOf } from './recording/core-state.ts';
import { recordOf } from './recording/recording-reader.ts';
import { emptyConfState, emptyHardState, type HardState, Role, type Snapshot } from './types.ts';

const seed: Snapshot = {
  index: 9,
  term: 4,
  confState: { ...emptyConfState, voters: [1, 2, 3] },
  data: new Uint8Array(0),
};
const checked = { checkQuorum: true, preVote: true, electionTicks: 10 };

function openEmpty(hardState: HardState = emptyHardState): Raft {
  const log = { compacted: { index: 0, term: 0 }, lastIndex: 0, termRuns: [], appliedIndex: 0 };
  return openRaft({
    ...stateOf(ledCluster(), 2).config,
    initial: { hardState, confState: emptyConfState, ...log },
    recordingBytesMax: 8_192,
  });
}

/** Whether the replica grants a pre-vote to one whose log is shorter by `missingCount` entries. */
function grants(raft: Raft, missingCount = 0): boolean {
  const { id: to, currentTerm, log } = raft;
  const position = { lastLogIndex: log.lastIndex - missingCount, lastLogTerm: currentTerm };
  step(raft, {
    type: 'requestVote',
    from: 3,
    to,
    term: currentTerm + 1,
    preVote: true,
    leadershipTransfer: false,
    ...position,
  });
  const response = raft.messagesAfterAppend.at(-1);
  return response?.type === 'requestVoteResponse' && !response.rejected;
}

test('a seed gives an empty log its position, term and members, once', () => {
  const raft = openEmpty();
  seedLog(raft, seed);
  seedLog(raft, { ...seed, index: 20, term: 6 });
  checkInvariants(raft);
  assert.deepEqual([raft.currentTerm, raft.log.lastIndex, raft.log.commitIndex], [4, 9, 9]);
  assert.deepEqual(raft.confState, seed.confState);
  assert.equal(raft.log.pendingSnapshot, seed);
});

test('a seed keeps a vote of its own term or a later one', () => {
  for (const term of [4, 5]) {
    const raft = openEmpty({ term, votedFor: 3, commitIndex: 0 });
    seedLog(raft, seed);
    assert.deepEqual([raft.currentTerm, raft.votedFor, raft.log.lastIndex], [term, 3, 9]);
  }
});

test('only a leader offers a snapshot, once, and to a member that is behind it', () => {
  const cluster = ledCluster();
  crash(cluster, 3);
  proposeTexts(cluster, 1, 'x');
  settle(cluster);
  const offers = [1, 2].flatMap((id) => {
    compact(cluster, id);
    const raft = stateOf(cluster, id);
    for (const peer of [1, 2, 3, 3, 4]) offerSnapshot(raft, peer);
    return raft.messages.map(({ type, from, to }) => [type, from, to]);
  });
  assert.deepEqual(offers, [['installSnapshot', 1, 3]]);
});

test('a replica that has left its group never campaigns, keeps its vote, and votes by its log', () => {
  const raft = stateOf(ledCluster(checked), 1);
  const { currentTerm } = raft;
  leaveGroup(raft);
  for (let count = 0; count < 50; count++) tick(raft);
  checkInvariants(raft);
  assert.deepEqual(
    [raft.role, raft.currentTerm, raft.votedFor, raft.messages],
    [Role.follower, currentTerm, 1, []],
  );
  assert.deepEqual([grants(raft, 1), grants(raft)], [false, true]);
});

test('a follower helps to replace a leader that is reported silent', () => {
  const raft = stateOf(ledCluster(checked), 2);
  reportSilent(raft, 3);
  assert.equal(grants(raft), false);
  reportSilent(raft, 1);
  assert.equal(grants(raft), true);
});

test('a leader steps down at its next check if a majority is reported silent', () => {
  const roles = [[2], [2, 3]].map((peers) => {
    const raft = stateOf(ledCluster(checked), 1);
    for (const peer of peers) reportSilent(raft, peer);
    for (let count = 0; count < checked.electionTicks; count++) tick(raft);
    return raft.role;
  });
  assert.deepEqual(roles, [Role.leader, Role.follower]);
});

test('a core that has shrunk records from that state on', () => {
  const raft = openEmpty();
  seedLog(raft, seed);
  shrink(raft);
  const state = coreStateOf(raft);
  assert.deepEqual(recordOf(raft)?.begin, state);
  shrink(raft);
  tick(raft);
  const { begin, cycles } = must(recordOf(raft), 'it is recorded');
  assert.deepEqual(begin, state);
  assert.deepEqual(
    cycles.flatMap(({ steps }) => steps),
    [{ input: { kind: 'tick' } }],
  );
});
