// In the application's thread, answers the synchronous getters of a node that runs in a worker: the
// frequent ones from copies, and the others by asking the node's thread. After that thread has
// ended, they answer from its last `Picture`, a copy of its status, metrics and partition map.

import { isKommanderError } from '../../base/errors.ts';
import { unknownPartition } from '../../cluster/map-commands.ts';
import type { PartitionMap } from '../../cluster/partition-map.ts';
import type { NodeStatus, StatusOptions } from '../../node/shared/api/node.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Picture } from '../protocol.ts';
import type { Thread } from './thread.ts';

export class View {
  /** Taken when the node was opened, and again when it is closed. */
  cachedState: Picture;
  /**
   * Set when the node's thread announces a new partition map, which the next `map()` then fetches.
   * That happens only between turns of the event loop, so a call is routed by the same map as a
   * `partitionOf` just before it.
   */
  isMapStale = true;
  readonly #thread: Thread;
  readonly #leaders = new Map<PartitionId, NodeId>();
  #map: PartitionMap;

  constructor(thread: Thread, picture: Picture) {
    this.#thread = thread;
    this.cachedState = picture;
    this.#map = picture.map;
  }

  get #isLive(): boolean {
    return this.#thread.endedBy === undefined;
  }

  map(): PartitionMap {
    if (!this.isMapStale) return this.#map;
    const map = this.#isLive ? this.#thread.callSync('map') : this.cachedState.map;
    if (map.version > this.#map.version) this.#map = map;
    this.isMapStale = false;
    return this.#map;
  }

  rangeVersion(partitionId: PartitionId): number {
    return this.map().entries.get(partitionId)?.rangeVersion ?? 0;
  }

  /** @throws UNKNOWN_PARTITION */
  checkKnown(partitionId: PartitionId): void {
    if (partitionId === 0 || this.map().entries.has(partitionId)) return;
    if (!this.#isLive) throw unknownPartition(this.#map, partitionId);
    // The node's thread may already know the partition. If it does not, this call throws.
    // (`Thread.callSync` makes a blocking call, and the handler `'ask'` runs a synchronous method
    // of the node.)
    this.#thread.callSync('ask', 'isLeader', [partitionId]);
  }

  /**
   * The leader that this node's replica follows. The answer is up to date even if the application's
   * thread has just been blocked.
   */
  followedLeader(partitionId: PartitionId): NodeId | undefined {
    this.checkKnown(partitionId);
    if (!this.#isLive) return undefined;
    // The node's thread sets this flag in shared memory when a leader may have changed.
    if (Atomics.load(this.#thread.leaderNews, 0) !== 0) {
      for (const [id, leader] of this.#thread.callSync('leaders')) {
        if (leader === undefined) this.#leaders.delete(id);
        else this.#leaders.set(id, leader);
      }
    }
    return this.#leaders.get(partitionId);
  }

  leaderOf(partitionId: PartitionId): NodeId | undefined {
    const leader = this.followedLeader(partitionId);
    if (leader !== undefined || !this.#isLive) return leader;
    return this.#thread.callSync('ask', 'leaderOf', [partitionId]) as NodeId | undefined;
  }

  /**
   * It never throws, because timers call it. If the node's thread does not answer, there is no
   * quorum.
   */
  lacksQuorum(partitionId?: PartitionId, countsStops?: boolean): boolean {
    try {
      return this.#thread.callSync('lacksQuorum', partitionId, countsStops);
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      return true;
    }
  }

  get<Name extends Exclude<keyof Picture, 'map'>>(name: Name, ...given: unknown[]): Picture[Name] {
    return this.#isLive
      ? (this.#thread.callSync('ask', name, given) as Picture[Name])
      : structuredClone(this.cachedState[name]);
  }

  status(page?: StatusOptions): NodeStatus {
    const status = this.get('status', page);
    const { endedBy } = this.#thread;
    if (endedBy === undefined) return status;
    if (endedBy.code === 'THREAD_FAILED')
      return { ...status, state: 'failed', failure: endedBy.message, roster: [], partitions: [] };
    const { fromPartition = 0, limit = Infinity } = page ?? {};
    const rest = status.partitions.filter(({ partitionId }) => partitionId >= fromPartition);
    return { ...status, partitions: rest.slice(0, limit), nextPartition: rest[limit]?.partitionId };
  }
}
