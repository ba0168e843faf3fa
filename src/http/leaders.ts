// Hints from which a client learns where to send its next requests: who has answered, who leads the
// key's partition, and which keys that partition owns. A request that follows an outdated hint is
// forwarded.

import { must } from '../base/assert.ts';
import type { LeaderHint } from '../client/protocol/batch.ts';
import type { AnswerHeaders } from '../net/index.ts';
import type { Hashes } from '../node/shared/api/map.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { PartitionId } from '../ports/wal.ts';

export type Owner = Hashes & { readonly partitionId: PartitionId; readonly rangeVersion: number };

type KnownRange = Owner & Pick<LeaderHint, 'range'>;

/** The ranges and leaders of the partitions of one machine. */
export class Leaders {
  readonly #node: KommanderNode;
  readonly #machine: string | undefined;
  /** Kept until the map changes, because copying the map would cost more than a request does. */
  #ranges: Map<PartitionId, KnownRange> | undefined;

  /** @param machine a name in the option `machines`; absent for `stateMachine` */
  constructor(node: KommanderNode, machine?: string) {
    this.#node = node;
    this.#machine = machine;
    node.on('partitionsChanged', () => {
      this.#ranges = undefined;
    });
  }

  /** The result is the same object for as long as the node has the same map. */
  ranges(): ReadonlyMap<PartitionId, KnownRange> {
    if (this.#ranges !== undefined) return this.#ranges;
    const ranges = new Map<PartitionId, KnownRange>();
    const { keyRouting, partitions } = this.#node.partitionMap();
    for (const { partitionId, machine, range, rangeVersion } of partitions) {
      if (range === undefined || machine !== this.#machine) continue;
      const text = `${keyRouting} ${range.fromHash} ${range.endHash}`;
      ranges.set(partitionId, { range: text, ...range, partitionId, rangeVersion });
    }
    this.#ranges = ranges;
    return ranges;
  }

  /** The partition that has a hash in this node's map. */
  ownerOf(hash: number): Owner {
    const owners = [...this.ranges().values()];
    const owner = owners.find(({ fromHash, endHash }) => fromHash <= hash && hash < endHash);
    return must(owner, 'every hash has an owner');
  }

  headersOf(partitionId: PartitionId): AnswerHeaders {
    const { nodeId } = this.#node;
    const leader = this.#node.leaderOf(partitionId);
    const range = this.ranges().get(partitionId)?.range;
    return leader === undefined || range === undefined
      ? { 'kommander-node': nodeId }
      : { 'kommander-node': nodeId, 'kommander-leader': leader, 'kommander-range': range };
  }

  /** The hint for one partition, if it exists and has a leader. */
  hintOf(partitionId: PartitionId): LeaderHint | undefined {
    const range = this.ranges().get(partitionId);
    const leader = range && this.#node.leaderOf(partitionId);
    return leader ? { leader, range: range.range, rangeVersion: range.rangeVersion } : undefined;
  }

  /** The hints for the partitions of a batch, as far as those partitions still exist. */
  hintsOf(partitionIds: readonly PartitionId[]): LeaderHint[] {
    return partitionIds.flatMap((partitionId) => this.hintOf(partitionId) ?? []);
  }
}
