// Tells the application when its copies of the partition map and of the leaders are out of date.
// The application fetches new copies when it needs them, so nothing piles up while it is busy. It
// reads the node's time from shared memory, so that no request has to wait for this thread.

import type { Layers } from '../../node/layers.ts';
import { leaderNode } from '../../node/replica/replicas.ts';
import { hasReplica } from '../../node/replica/state/partition.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { ChannelToApplication, ThreadHandlers } from '../protocol.ts';

export function newsHandlers(
  channel: ChannelToApplication,
  layers: Layers,
  leaderNews: Int32Array,
): Pick<ThreadHandlers, 'map' | 'leaders'> {
  const { events } = layers;
  const { partitions } = layers.replicas;
  const changed = new Set<PartitionId>();
  const note = ({ partitionId }: { readonly partitionId: PartitionId }): void => {
    changed.add(partitionId);
    Atomics.store(leaderNews, 0, 1);
  };
  const noteAll = (): void => {
    for (const partitionId of partitions.keys()) note({ partitionId });
  };
  noteAll();
  events.on('removed', noteAll);
  for (const name of [
    'leaderChanged',
    'membershipChanged',
    'replicationError',
    'replicaReleased',
  ] as const)
    events.on(name, note);
  let isMapCopyCurrent = true;
  events.on('partitionsChanged', () => {
    if (isMapCopyCurrent) channel.tell('mapChanged');
    isMapCopyCurrent = false;
  });
  return {
    map() {
      isMapCopyCurrent = true;
      return layers.cluster.map;
    },
    leaders() {
      Atomics.store(leaderNews, 0, 0);
      const ids = [...changed];
      changed.clear();
      return ids.map((id) => {
        const partition = partitions.get(id);
        return [
          id,
          partition && hasReplica(partition) ? leaderNode(layers.replicas, partition) : undefined,
        ];
      });
    },
  };
}

/** Renews `offsetMs` (`ThreadStart.timeOffsetMs`) now and at every tick, until the thread ends. */
export function shareTime(layers: Layers, offsetMs: BigInt64Array): void {
  const { clock, tickMs } = layers.settings;
  const timeMs = layers.time.steadyClock.wallMs();
  Atomics.store(offsetMs, 0, BigInt(Math.floor(timeMs - clock.monotonicMs())));
  clock.setTimer(tickMs, () => shareTime(layers, offsetMs));
}
