// Which partitions belong to the key-value store. They are those without a named `machine`. The
// partition of the recipes has a hash range too, but in a separate hash space, and it holds no
// keys.

import { setMaxListeners } from 'node:events';
import { decode, encode } from '../../../base/codec.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { askEach, survey } from '../../../http/operators/partition-survey.ts';
import type {
  KommanderNode,
  LogIndex,
  PartitionId,
  PartitionInfo,
  PartitionMapInfo,
} from '../../../index.ts';
import { requestCodec, type StateSize, sizeCodec } from './requests.ts';

/** The node's map, with only the partitions of the key-value store. */
export function keyMapOf(node: Pick<KommanderNode, 'partitionMap'>): PartitionMapInfo {
  const map = node.partitionMap();
  return { ...map, partitions: map.partitions.filter(isKeyStorePartition) };
}

function isKeyStorePartition({ machine, name }: PartitionInfo): boolean {
  return machine === undefined && name === undefined;
}

/** Times that a request tries again while splits and merges keep changing the map. */
export const movesMax = 32;

export function tooManyMovesError(partitionId: PartitionId): KommanderError {
  return new KommanderError('partitions were split or merged all through the request; try again', {
    code: 'PARTITION_MOVED',
    details: { partitionId },
  });
}

/**
 * Calls `visit` for every partition that owns a range of key hashes, so that all keys are covered
 * even if partitions split or merge meanwhile.
 *
 * Each split or merge raises the `rangeVersion` of its partitions, and a partition answers for the
 * version that this node's map shows. So after each round of visits the map is read again, and the
 * partitions that are new or have another version are visited (again). The work is done when a map
 * has none of those. The error of a partition that no longer owns keys is ignored.
 *
 * @param signal the one that the calls of `visit` use
 * @throws PARTITION_MOVED, and what `visit` throws
 */
export async function visitRanges(
  node: Pick<KommanderNode, 'partitionMap'>,
  signal: AbortSignal,
  visit: (partitionId: PartitionId) => Promise<void>,
): Promise<void> {
  // Each open query adds a listener to the signal, which Node.js would report as a leak.
  setMaxListeners(0, signal);
  const visitedVersions = new Map<PartitionId, number>();
  for (let round = 0; ; round++) {
    const unvisited = keyMapOf(node).partitions.filter(
      (each) => each.range && visitedVersions.get(each.partitionId) !== each.rangeVersion,
    );
    if (unvisited[0] === undefined) break;
    if (round === movesMax) throw tooManyMovesError(unvisited[0].partitionId);
    await askEach(unvisited, async ({ partitionId, rangeVersion }) => {
      try {
        await visit(partitionId);
        visitedVersions.set(partitionId, rangeVersion);
      } catch (error) {
        if (!isKommanderError(error) || ownsKeys(node, partitionId)) throw error;
      }
    });
  }
}

function ownsKeys(node: Pick<KommanderNode, 'partitionMap'>, partitionId: PartitionId): boolean {
  return keyMapOf(node).partitions.some((each) => each.partitionId === partitionId && each.range);
}

/** The size of each partition, and the index up to which it is applied. */
export function surveySizes(
  node: Pick<KommanderNode, 'query'>,
  partitionIds: readonly PartitionId[],
  signal: AbortSignal,
): Promise<Map<PartitionId, StateSize & { readonly index: LogIndex }>> {
  const request = encode(requestCodec, { kind: 'size' });
  return survey(partitionIds, signal, async (id, limits) => {
    const { answer, index } = await node.query(id, request, { ...limits, consistency: 'local' });
    return { ...decode(sizeCodec, answer), index };
  });
}
