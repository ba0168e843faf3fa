// Automatic splits and merges of the typed machines whose state can be divided. Their keys cannot
// be sampled, so a partition is split in the middle of its range of hashes, which divides the keys
// evenly if there are many. A partition is merged by the leader of its neighbour, if that node has
// replicas of both.

import type { PartitionInfo } from '../node/shared/api/map.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import type { PartitionId } from '../ports/wal.ts';
import { margin, type ResizeLimits } from './plan.ts';
import { type ResizedMachine, type Size, startResizing } from './resizing.ts';

/**
 * A larger database is not split for its size. Calls wait while its rows move, for up to a minute
 * at this size, so an administrator should choose the moment.
 */
const splitDatabaseBytesMax = 256 * 1_048_576;

interface Service {
  readonly name: string;
  readonly hasDatabase: boolean;
}

interface ServicesContext {
  readonly node: KommanderNode;
  readonly services: readonly Service[];
  readonly limits: ResizeLimits;
  readonly clock: Pick<Clock, 'monotonicMs' | 'setTimer'>;
  readonly observer: Observer;
  readonly signal: AbortSignal;
}

/** Resizes the services until the signal fires. */
export function resizeServices(context: ServicesContext): void {
  for (const service of context.services)
    startResizing({ ...context, machine: resizedService(context, service) });
}

function resizedService(
  { node, limits, signal }: ServicesContext,
  { name, hasDatabase }: Service,
): ResizedMachine {
  const { splitBytes = Number.POSITIVE_INFINITY } = limits;

  /** The version of each partition's range when this node last had its state measured. */
  const measuredVersions = new Map<PartitionId, number>();

  function sizeOf({ partitionId: id, rangeVersion }: PartitionInfo): Size | undefined {
    const [partition] = node.status({ fromPartition: id, limit: 1 }).partitions;
    if (partition?.partitionId !== id || !partition.hasReplica) return undefined;
    const { role, log, stateBytes: bytes = 0, lastApplied } = partition;
    // A state in memory is measured only when it is encoded, so the leader takes a checkpoint to
    // get a new size. It does so in two cases. A size above the limit may date from before a split,
    // and is not reported until it is confirmed. Or the log has grown by more than a quarter of the
    // limit (`margin`), so the state may have grown too.
    const isSizeStale = bytes > splitBytes && measuredVersions.get(id) !== rangeVersion;
    if (role === 'leader' && (isSizeStale || margin * log.bytesSinceCheckpoint > splitBytes)) {
      const measuring = node.checkpoint(id, { signal });
      // A checkpoint that fails is due again at the next periodic check.
      measuring.then(() => measuredVersions.set(id, rangeVersion)).catch(() => {});
    }
    return isSizeStale ? undefined : { bytes, writeCount: lastApplied };
  }

  return {
    name,
    sizeOf,
    // Gives the hash at which to split, or the reason not to. While the load is spread over many
    // keys, all ranges have about the same width. One that has shrunk to a quarter of the widest
    // has a few large or busy keys, and further splits would leave them together.
    splitterOf:
      ({ partitionId, range: { fromHash = 0, endHash = 0 } = {} }) =>
      ({ unit, amount }) => {
        if (hasDatabase && unit === 'bytes' && amount > splitDatabaseBytesMax)
          return `the split of a database of more than ${splitDatabaseBytesMax} bytes can make calls wait for minutes: raise splitBytes, or choose a quiet time to run \`kommander partitions split ${partitionId}\``;
        const { partitions } = node.partitionMap();
        const widths = partitions.map(({ machine, range }) =>
          machine === name && range ? range.endHash - range.fromHash : 0,
        );
        if (margin * (endHash - fromHash) <= Math.max(...widths))
          return 'earlier splits show that a few keys have most of them';
        return Math.floor((fromHash + endHash) / 2);
      },
    async survey(partitions) {
      const sizes = new Map<PartitionId, Size>();
      for (const info of partitions) {
        const size = sizeOf(info);
        if (size !== undefined) sizes.set(info.partitionId, size);
      }
      return sizes;
    },
    mayMerge: (targetId) => node.isLeader(targetId),
  };
}
