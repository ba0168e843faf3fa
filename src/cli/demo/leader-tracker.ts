// Tracks which node leads which partition, from the status of the nodes, and counts the changes.
// When several nodes claim to lead a partition, the one with the highest term counts (an old leader
// may not know yet).

export class LeaderTracker {
  readonly #leaders = new Map<number, { readonly term: number; readonly leader: string }>();
  #changeCount = 0;

  /** Times that a partition got another leader; its first one does not count. */
  get changeCount(): number {
    return this.#changeCount;
  }

  /** The status of `leader` says that it leads the partition in `term`. */
  observe(partition: number, term: number, leader: string): void {
    const known = this.#leaders.get(partition);
    if (known !== undefined && term <= known.term) return;
    if (known !== undefined && known.leader !== leader) this.#changeCount += 1;
    this.#leaders.set(partition, { term, leader });
  }

  /** Partitions that `leader` leads, ascending. */
  ledBy(leader: string): readonly number[] {
    return [...this.#leaders]
      .filter(([, each]) => each.leader === leader)
      .map(([partition]) => partition)
      .sort((one, other) => one - other);
  }
}
