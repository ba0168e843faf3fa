// Automatic splits and merges of the typed machines whose state can be divided. Their keys cannot
// be sampled, so a partition is split in the middle, which divides many keys evenly. A partition is
// merged by the leader of its neighbour, if that node has replicas of both.

import type { KommanderNode } from '../node/shared/api/node.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { PartitionId } from '../ports/wal.ts';
import { margin, type ResizeLimits } from './plan.ts';
import { type ResizedMachine, type Size, startResizing } from './resizing.ts';

interface ServicesContext {
  readonly node: KommanderNode;
  readonly names: readonly string[];
  readonly limits: ResizeLimits;
  readonly clock: Pick<Clock, 'monotonicMs' | 'setTimer'>;
  readonly observer: Observer;
  readonly signal: AbortSignal;
}

/** Resizes the machines with these names until the signal fires. */
export function resizeServices(context: ServicesContext): void {
  for (const name of context.names)
    startResizing({ ...context, machine: resizedService(context, name) });
}

function resizedService({ node, limits, signal }: ServicesContext, name: string): ResizedMachine {
  const { splitBytes = Number.POSITIVE_INFINITY } = limits;

  function sizeOf(id: PartitionId): Size | undefined {
    const [own] = node.status({ fromPartition: id, limit: 1 }).partitions;
    if (own?.partitionId !== id || !own.hasReplica) return undefined;
    // A state in memory is measured when it is encoded. A checkpoint that fails is due again.
    if (own.role === 'leader' && margin * own.log.bytesSinceCheckpoint > splitBytes)
      node.checkpoint(id, { signal }).catch(() => {});
    return { bytes: own.stateBytes ?? 0, writeCount: own.lastApplied };
  }

  return {
    name,
    sizeOf,
    // While the load is spread over many keys, all ranges have about the same width. One that has
    // become much narrower has a few large or busy keys, and further splits would leave them
    // together.
    splitterOf:
      ({ range: { fromHash = 0, endHash = 0 } = {} }) =>
      () => {
        const { partitions } = node.partitionMap();
        const widths = partitions.map(({ machine, range }) =>
          machine === name && range ? range.endHash - range.fromHash : 0,
        );
        if (margin * (endHash - fromHash) <= Math.max(...widths))
          return 'earlier splits show that a few keys have most of them';
        return Math.floor((fromHash + endHash) / 2);
      },
    async survey(partitionIds) {
      const sizes = new Map<PartitionId, Size>();
      for (const id of partitionIds) {
        const size = sizeOf(id);
        if (size !== undefined) sizes.set(id, size);
      }
      return sizes;
    },
    mayMerge: (targetId) => node.isLeader(targetId),
  };
}
