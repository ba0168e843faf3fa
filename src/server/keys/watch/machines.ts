// Creates the key-value state machines of a node, and connects them to its history: the latest
// changes of keys, which are kept in memory for watches. Each machine notes its changes in its own
// part of the history (its track), and answers the queries of watches from there. Listeners on the
// node tell the history of restored snapshots, splits, merges and removed partitions.

import { must } from '../../../base/assert.ts';
import { decode, encode } from '../../../base/codec.ts';
import type { NodeListeners, PartitionId } from '../../../index.ts';
import { KeyValueMachine } from '../store/machine.ts';
import {
  changesCodec,
  firstPage,
  pageChangesMax,
  pageCodec,
  watchQueryCodec,
} from '../store/watch-queries.ts';
import { History, pageOf, type Track } from './history.ts';

/** `stateMachine` and `listeners` are options of the node. */
export interface WatchedMachines {
  readonly machines: ReadonlyMap<PartitionId, KeyValueMachine>;
  readonly stateMachine: (partitionId: PartitionId) => KeyValueMachine;
  readonly listeners: NodeListeners;
}

export function watchedMachines(historyBytesMax: number): WatchedMachines {
  const history = new History(historyBytesMax);
  const machines = new Map<PartitionId, KeyValueMachine>();
  // The version that a partition's writes have reached at a log index. That is the index itself,
  // unless a merge has brought in keys with higher versions (`versionFloor`).
  const versionAt = ({ partitionId, index }: { partitionId: PartitionId; index: number }): number =>
    Math.max(index, must(machines.get(partitionId), 'the partition has a machine').versionFloor);
  return {
    machines,
    stateMachine(partitionId) {
      const track = history.trackOf(partitionId);
      const machine: KeyValueMachine = new KeyValueMachine({
        recordChange: (version, change) => history.noteCommand(track, version, change),
        answer: (request) => answerOf(machine, track, request),
      });
      machines.set(partitionId, machine);
      return machine;
    },
    listeners: {
      snapshotRestored(event) {
        if (machines.has(event.partitionId))
          history.noteSnapshot(event.partitionId, versionAt(event));
      },
      keysMoved: (move) => history.noteMove(move, versionAt(move)),
      replicaReleased({ partitionId, isFinal }) {
        if (!isFinal) return;
        machines.delete(partitionId);
        history.noteEnd(partitionId);
      },
    },
  };
}

function answerOf(machine: KeyValueMachine, track: Track, request: Uint8Array): Uint8Array {
  const query = decode(watchQueryCodec, request);
  if (query.kind === 'changes') return encode(pageCodec, pageOf(track, query));
  const values = machine
    .list({ ...query, limit: pageChangesMax })
    .map(({ key, index }) => ({ key, version: index, value: machine.get(key)?.value }));
  return encode(changesCodec, firstPage(values));
}
