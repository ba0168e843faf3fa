// The state of a simulated run in which partitions are created, split, merged and moved: what the
// cluster has committed and applied, as seen from outside.

import { evenRanges } from '../../../cluster/hash-ranges.ts';
import { firstMap, type PartitionMap, type RangeChange } from '../../../cluster/partition-map.ts';
import type { KeyRange, StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { oneOf, randomStreamOf, type SimulationSettings } from '../plan/options.ts';
import { groupVoters } from './machine-group.ts';
import type { Names } from './names.ts';

/** How many writes each key hash has had. */
export type Counts = Map<number, number>;

/** A state machine that counts the writes of each hash (`checks/tally.ts`). */
export interface Tally extends StateMachine {
  readonly counts: Counts;
  /** The user's state machine. */
  readonly inner: StateMachine;
  copyRange(range: KeyRange, source: Tally, sourceIndex?: number): Promise<void>;
}

export interface Ranges {
  /** The newest map that any node has had. */
  map: PartitionMap;
  /** Undefined if the nodes have only the option `stateMachine`. */
  readonly names: Names | undefined;
  /** By version. */
  readonly maps: Map<number, PartitionMap>;
  /** All splits and merges that have begun, by ascending version. */
  readonly changes: Map<number, RangeChange>;
  /** The fewest voters that the operator asks for. Disks are emptied only if this is three. */
  readonly votersMin: number;
  /**
   * Whether the run sets placements (replication factors and labels), which activate the balancer.
   */
  readonly hasPlacements: boolean;
  /** When the balancer made its last move. */
  balancedAtMs: number;
  /** The hash by which each write was routed, by its content. */
  readonly hashes: Map<string, number>;
  /** The counts of all partitions that own keys, together. */
  readonly counts: Counts;
  /** The counts of each partition that was created without keys. */
  readonly keylessCounts: Map<PartitionId, Counts>;
  /** For each entry, by partition and index: its number among the writes of its hash. */
  readonly ordinals: Map<string, number>;
  /** Functions cannot be sent, so queries and answers are positions in these two lists. */
  readonly queries: ((machine: StateMachine) => unknown)[];
  readonly answers: unknown[];
  /** Calls of the operator that are under way. */
  callCount: number;
}

/** The balancer would not bring more partitions to rest within a run. */
const placedPartitionsMax = 64;

export function newRanges(settings: SimulationSettings): Ranges {
  const { seed, profile, partitions, nodeSettings, hasTrials, keepsVoters } = settings;
  const votersMins = hasTrials ? [2, 3, 3, 3, 3, 3] : [1, 2, 3, 3];
  const mayBePlaced = (profile.weights.place ?? 0) > 0 && partitions <= placedPartitionsMax;
  return {
    map: firstMap(evenRanges(partitions), nodeSettings.keyRouting),
    names: profile.hasNames
      ? { hasStateMachine: randomStreamOf(seed, 'names').below(2) === 0 }
      : undefined,
    maps: new Map(),
    changes: new Map(),
    votersMin: keepsVoters ? groupVoters : oneOf(randomStreamOf(seed, 'ranges'), votersMins),
    hasPlacements:
      mayBePlaced && (profile.startsLarge || randomStreamOf(seed, 'placed').below(3) > 0),
    balancedAtMs: 0,
    hashes: new Map(),
    counts: new Map(),
    keylessCounts: new Map(),
    ordinals: new Map(),
    queries: [],
    answers: [],
    callCount: 0,
  };
}

/** The partitions of the newest map that were created without keys. */
export function keylessIds({ map, keylessCounts }: Ranges): PartitionId[] {
  return [...map.entries.keys()].filter((partitionId) => keylessCounts.has(partitionId));
}
