// Partitions that wait for the next turn, each once. Every message adds one, and a mark on the partition is cheaper than a set.

import type { Partition } from './partition.ts';

/** The bits of `Partition.listedIn`. */
const marks = { dirty: 1, toApply: 2 } as const;

export class Worklist {
  readonly #mark: number;
  #partitions: Partition[] = [];

  constructor(name: keyof typeof marks) {
    this.#mark = marks[name];
  }

  get size(): number {
    return this.#partitions.length;
  }

  has(partition: Partition): boolean {
    return (partition.listedIn & this.#mark) !== 0;
  }

  add(partition: Partition): void {
    if (this.has(partition)) return;
    partition.listedIn |= this.#mark;
    this.#partitions.push(partition);
  }

  /** Empties the list. @returns the partitions in the order in which they were added */
  take(): readonly Partition[] {
    const partitions = this.#partitions;
    this.#partitions = [];
    for (const partition of partitions) partition.listedIn &= ~this.#mark;
    return partitions;
  }
}
