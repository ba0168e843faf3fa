// Checks that a cluster at rest can go on: it elects a leader, leaves a joint configuration, and
// applies a new write on every member that runs.

import { assert } from '../../../src/base/assert.ts';
import { isJoint } from '../../../src/raft/membership.ts';
import { type Cluster, fork, hasQuorum, keyOf, replicaOf, settle } from './cluster.ts';
import { isChange, membersAt } from './disk.ts';
import { move } from './moves.ts';
import type { Replica } from './replica.ts';
import { HashSet } from './values.ts';

const roundsMax = 50;

/** The states from which progress was shown. */
const liveStates = new HashSet();

/** Tries three futures: all stalls end, a leader restarts, and a leader stays down. */
export function checkProgress(cluster: Cluster): void {
  assert(recovers(cluster, ['resume']), 'a healed cluster makes progress');
  for (const { raft } of leadersOf(cluster)) {
    const crash = [`crash ${raft.id}`, 'lose'];
    assert(recovers(cluster, crash), 'a cluster makes progress after a restart of its leader');
    if (!cluster.replicas.every((replica) => canSpare(replica, raft.id))) continue;
    assert(
      recovers(cluster, [...crash, `stall side ${raft.id}`], raft.id),
      'a cluster makes progress without a leader that every configuration can spare',
    );
  }
}

function leadersOf({ replicas }: Cluster): Replica[] {
  return replicas.filter(({ raft }) => raft.role === 'leader');
}

function canSpare({ disk, log }: Replica, id: number): boolean {
  return log
    .filter((entry) => entry.index === 1 || isChange(entry))
    .every(({ index }) => hasQuorum(membersAt(disk.base, log, index), (voter) => voter !== id));
}

function recovers(start: Cluster, moves: readonly string[], downId?: number): boolean {
  const cluster = fork(start);
  for (const text of moves) move(cluster, text);
  const isServing = ({ raft, log }: Replica): boolean =>
    !isJoint(raft.confState) &&
    [...raft.progress.keys()].every(
      (id) => id === downId || replicaOf(cluster, id).appliedIndex === log.length,
    );
  const keys: number[] = [];
  let timeoutCount = 0;
  let writtenIndex = Infinity;
  while (keys.length <= roundsMax) {
    settle(cluster);
    cluster.events = [];
    const key = keyOf(cluster);
    keys.push(key);
    const leaders = leadersOf(cluster);
    const serving = leaders.find(isServing);
    if (liveStates.has(key) || (serving?.appliedIndex ?? 0) >= writtenIndex) {
      for (const each of keys) liveStates.add(each);
      return true;
    }
    if (serving !== undefined && serving.raft.transferee === undefined) {
      writtenIndex = serving.log.length + 1;
      move(cluster, `write ${serving.raft.id}`);
    } else if (leaders.length === 0) {
      move(cluster, `timeout ${1 + (timeoutCount++ % cluster.replicas.length)}`);
    } else {
      for (const { raft } of leaders) move(cluster, `tick ${raft.id}`);
    }
  }
  return false;
}
