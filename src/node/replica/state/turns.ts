// What the main loop has to do: which partitions its next turn (pass) and the next tick visit.

import { TimeBudget } from '../../../base/time-budget.ts';
import type { Clock } from '../../../ports/clock.ts';
import type { Partition } from './partition.ts';

export interface Turns {
  /** Partitions whose core may have work to hand out in the next turn. */
  readonly dirty: Worklist;
  /** Partitions that have committed entries to apply. */
  readonly toApply: Worklist;
  readonly backlog: Backlog;
  /** The time for the state machines and listeners of all partitions. */
  readonly budget: TimeBudget;
  /**
   * Partitions that the timer visits. The others have no callers, and sleep, wait to campaign, have
   * stopped or have no replica.
   */
  readonly tickedPartitions: Set<Partition>;
  /** How many of them had unanswered writes at the last tick. @owner replica/loop */
  writingCount: number;
  /** A turn is running or about to begin, so new work needs no other one. */
  isScheduled: boolean;
  /** The next turn begins with `ReplicaOwner.onTurn`. */
  isOwnerDue: boolean;
  /** Writes come one by one, and the next write of a caller gets a turn at once. */
  isCallerExpected: boolean;
  /**
   * The `count` of the last hurried turn: one that runs in a microtask, without waiting for I/O.
   */
  lastHurried: number;
  /** The hurried turns in a row, since the last turn that waited for the event loop. */
  hurriedCount: number;
  /** The turns that have begun. */
  count: number;
}

/** @owner replica/loop */
interface Backlog {
  /** The entries in `toApply`, and the turns for which they have waited. */
  entryCount: number;
  turnCount: number;
  /** A leader has just told its followers that some of these entries are committed. */
  isAnnounced: boolean;
  /** Partitions that apply their entries after the running write. */
  readonly deferredPartitions: Worklist;
  /** The writer's `syncCount` during that write. */
  heldAtSync: number;
  /** `toApply` has partitions that were held, and must not be held again. */
  isReleased: boolean;
}

export function newTurns(clock: Clock): Turns {
  return {
    dirty: new Worklist('dirty'),
    toApply: new Worklist('toApply'),
    backlog: {
      entryCount: 0,
      turnCount: 0,
      isAnnounced: false,
      deferredPartitions: new Worklist('held'),
      heldAtSync: 0,
      isReleased: false,
    },
    budget: new TimeBudget(clock),
    tickedPartitions: new Set(),
    writingCount: 0,
    isScheduled: false,
    isOwnerDue: false,
    isCallerExpected: false,
    lastHurried: -1,
    hurriedCount: 0,
    count: 0,
  };
}

/**
 * The bits of `Partition.listedIn`. Every message adds its partition to a list, and a bit is
 * cheaper to test than a set.
 */
export const listBits = { dirty: 1, toApply: 2, watched: 4, held: 8 } as const;

/** Partitions that wait for the next turn, each once. */
class Worklist {
  /** Only the list writes this. A getter would be called a dozen times in every turn. */
  size = 0;
  readonly #bit: number;
  #partitions: Partition[] = [];

  constructor(name: keyof typeof listBits) {
    this.#bit = listBits[name];
  }

  has(partition: Partition): boolean {
    return (partition.listedIn & this.#bit) !== 0;
  }

  add(partition: Partition): void {
    if ((partition.listedIn & this.#bit) !== 0) return;
    partition.listedIn |= this.#bit;
    this.size = this.#partitions.push(partition);
  }

  /** Empties the list. @returns the partitions in the order in which they were added */
  drain(): readonly Partition[] {
    const partitions = this.#partitions;
    this.#partitions = [];
    this.size = 0;
    for (const partition of partitions) partition.listedIn &= ~this.#bit;
    return partitions;
  }
}
