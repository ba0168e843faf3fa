// Which messages of peers are accepted, and how the cores learn of a lost connection.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { elect, ledCluster, stateOf } from '../../test/support/core-cluster.ts';
import type { Frame } from '../ports/transport.ts';
import { emptyConfState } from '../raft/types.ts';
import { timestampEpochMs } from '../time/timestamp.ts';
import type { Host } from './host.ts';
import { noteReachable, receiveFrame } from './inbox.ts';
import type { Partition } from './replica/state/partition.ts';
import { newProposals } from './replica/state/proposals.ts';
import { newQuiet } from './replica/state/quiet.ts';
import { newSnapshots, type SnapshotReceive } from './replica/state/snapshots.ts';
import { newNodeSnapshots } from './replica/state/transfers.ts';
import { newHistory } from './services/state/diagnosis.ts';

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

/** The parts of a node that taking a snapshot needs. */
function nodeOf(partition: Partition): Host {
  const parts: object = {
    state: 'running',
    settings: { inflightMessagesMax: 1, inflightBytesMax: 1 },
    writer: { full: undefined },
    history: newHistory(0),
    hybridClock: { observe: () => {} },
    time: { steady: { lastMs: timestampEpochMs } },
    replicaIds: new Map([['a', 1]]),
    genesis: { isComplete: true, unknownDirectories: new Map() },
    partitions: new Map([[1, partition]]),
  };
  return parts as unknown as Host;
}

function partitionOf(stopped: Error | undefined): Partition {
  const parts: Partial<Record<keyof Partition, unknown>> = {
    id: 1,
    stopped,
    storage: { requests: 0, requestBytes: 0 },
    snapshots: newSnapshots(undefined),
    raft: { id: 3, currentTerm: 1 },
  };
  return parts as unknown as Partition;
}

test('a stopped replica receives no snapshots and ends the current transfer', () => {
  const partition = partitionOf(new Error('a rule was broken'));
  let isWoken = false;
  const receive: Partial<SnapshotReceive> = {
    isOver: false,
    wake() {
      isWoken = true;
    },
  };
  partition.snapshots.receive = receive as SnapshotReceive;
  receiveFrame(nodeOf(partition), 'a', beginningOfSnapshot());
  assert.equal(partition.snapshots.receive, undefined);
  assert.equal(receive.isOver, true);
  assert.ok(isWoken, 'whoever writes it ends');
});

test('a lost connection is reported to the cores of all partitions at once, and only once', () => {
  // This node is replica 2; it leads partition 1, and in partition 2 it follows replica 1, the peer that is lost.
  const cluster = ledCluster();
  elect(cluster, 2);
  const led = stateOf(cluster, 2);
  const options = { electionTicks: 20, preVote: true, checkQuorum: true };
  const followed = stateOf(ledCluster(options), 2);
  const raftStates = new Map([
    [1, led],
    [2, followed],
  ]);
  const events: string[] = [];
  const dirty = new Set<Partition>();
  const partitions = new Map(
    [...raftStates].map(([id, raft]) => [
      id,
      {
        id,
        raft,
        stopped: undefined,
        proposals: newProposals(),
        quiet: newQuiet(),
      } as unknown as Partition,
    ]),
  );
  const parts: object = {
    ...{ state: 'running', partitions, dirty, isTurnScheduled: true },
    reachable: new Set(['b']),
    peerCalls: new Map(),
    watched: new Set(),
    replicaIds: new Map([['b', 1]]),
    snapshots: newNodeSnapshots(0),
    observe: ({ name }: { readonly name: string }) => events.push(name),
  };
  const host = parts as unknown as Host;
  assert.equal(led.progress.get(1)?.state, 'replicate');
  assert.equal(followed.leader, 1);
  noteReachable(host, 'b', false);
  assert.equal(led.progress.get(1)?.state, 'probe');
  assert.equal(led.progress.get(3)?.state, 'replicate');
  assert.equal(followed.leader, undefined, 'it is to be replaced');
  assert.deepEqual([...dirty], [...partitions.values()]);
  noteReachable(host, 'b', false);
  assert.deepEqual(events, ['peer-disconnected']);
});
