// Which messages of peers are accepted, and how the cores learn of a lost connection.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { elect, ledCluster, stateOf } from '../../test/support/core-cluster.ts';
import { connect, layersOf } from '../../test/support/layers.ts';
import type { Frame } from '../ports/transport.ts';
import { emptyConfState } from '../raft/types.ts';
import { startParticipating } from './control/gossip/admissions.ts';
import { noteReachable, receiveFrame } from './inbox.ts';
import { stopPartition } from './replica/failure.ts';
import { partitionOf } from './replica/replicas.ts';
import type { SnapshotReceive } from './replica/state/snapshots.ts';
import { enterState } from './shared/lifecycle.ts';

/** The announcement of a snapshot, and a piece of it. */
function beginningOfSnapshot(): Frame {
  const snapshot = { index: 9, term: 1, confState: emptyConfState, data: new Uint8Array(0) };
  const message = { type: 'installSnapshot' as const, from: 1, to: 3, term: 1, snapshot };
  const bytes = new Uint8Array(10);
  const identity = { index: 9, byteLength: 20, checksum: 1 };
  return {
    timestamp: 1,
    items: [
      { kind: 'raft', partitionId: 1, message },
      { kind: 'snapshotPiece', partitionId: 1, snapshot: identity, offset: 0, checksum: 1, bytes },
    ],
  };
}

test('a stopped replica receives no snapshots and ends the current transfer', async () => {
  const { host } = await layersOf({ nodeId: 'c' });
  connect(host, 'a');
  const partition = partitionOf(host.replicas, 1);
  stopPartition(host.replicas, partition, new Error('a rule was broken'));
  let isWoken = false;
  const receive: Partial<SnapshotReceive> = {
    isFinished: false,
    wake() {
      isWoken = true;
    },
  };
  partition.snapshots.receive = receive as SnapshotReceive;
  receiveFrame(host, 'a', beginningOfSnapshot());
  assert.equal(partition.snapshots.receive, undefined);
  assert.equal(receive.isFinished, true);
  assert.ok(isWoken, 'whoever writes it ends');
});

test('a lost connection is reported to the cores of all partitions at once, and only once', async () => {
  // This node is replica 2; it leads partition 1, and in partition 2 it follows replica 1, the peer
  // that is lost.
  const cluster = ledCluster();
  elect(cluster, 2);
  const led = stateOf(cluster, 2);
  const options = { electionTicks: 20, preVote: true, checkQuorum: true };
  const followed = stateOf(ledCluster(options), 2);
  const { host, observed } = await layersOf({ nodeId: 'b', partitions: 2 });
  const partitions = [partitionOf(host.replicas, 1), partitionOf(host.replicas, 2)] as const;
  partitions[0].raft = led;
  partitions[1].raft = followed;
  connect(host, 'a');
  assert.equal(led.progress.get(1)?.state, 'replicate');
  assert.equal(followed.leader, 1);
  noteReachable(host, 'a', false);
  assert.equal(led.progress.get(1)?.state, 'probe');
  assert.equal(led.progress.get(3)?.state, 'replicate');
  assert.equal(followed.leader, undefined, 'it is to be replaced');
  assert.ok(partitions.every((partition) => host.replicas.turns.dirty.has(partition)));
  noteReachable(host, 'a', false);
  assert.deepEqual(
    observed.map(({ name }) => name),
    ['peer-disconnected'],
  );
});

test('a node that closes before its cluster has formed goes on closing when the last acceptance arrives', async () => {
  const { host } = await layersOf();
  host.cluster.genesis.isComplete = false;
  enterState(host.node, 'closing');
  startParticipating(host.control);
  assert.equal(host.node.state, 'closing');
});
