// Adapts the key-value store to automatic splits and merges. A partition is split at the median of
// a sample of its keys. Only the leader of partition 0 merges, so that two nodes that merge at once
// cannot leave fewer partitions than the minimum.

import { hashOfKey, type KommanderNode, type PartitionId } from '../../index.ts';
import { isBusy, medianHash, type ResizeLimits } from '../../resizing/plan.ts';
import type { ResizedMachine } from '../../resizing/resizing.ts';
import { surveySizes } from './store/key-partitions.ts';
import type { KeyValueMachine } from './store/machine.ts';

const sampleCount = 512;

export function resizedKeys(context: {
  readonly node: Pick<KommanderNode, 'isLeader' | 'partitionMap' | 'query'>;
  readonly machines: ReadonlyMap<PartitionId, KeyValueMachine>;
  readonly limits: ResizeLimits;
  readonly signal: AbortSignal;
}): ResizedMachine {
  const { node, machines, limits, signal } = context;
  return {
    sizeOf({ partitionId }) {
      const machine = machines.get(partitionId);
      return machine && { bytes: machine.stateBytes, writeCount: machine.writeCount };
    },
    splitterOf({ partitionId }, usage) {
      const machine = machines.get(partitionId);
      const writtenKeys = machine?.sampleWrites(isBusy(usage, limits, 1) ? sampleCount : 0);
      // An excess is a size or write rate above its limit. The result is the hash at which to
      // split, or a string that says why no split helps.
      return (excess) => {
        const { keyRouting } = node.partitionMap();
        const keys = excess.unit === 'bytes' ? machine?.sampleBytes(sampleCount) : writtenKeys;
        const hashes = (keys ?? []).map((key) => hashOfKey(key, keyRouting));
        return medianHash(hashes, excess) ?? `most belong to one ${keyRouting}`;
      };
    },
    async survey(partitions) {
      const ids = node.isLeader(0) ? partitions.map(({ partitionId }) => partitionId) : [];
      const sizes = await surveySizes(node, ids, signal);
      // The log index counts the writes, whichever replica answers.
      return new Map(
        [...sizes].map(([id, { stateBytes, index }]) => [
          id,
          { bytes: stateBytes, writeCount: index },
        ]),
      );
    },
    mayMerge: () => node.isLeader(0),
  };
}
