// `flow.map`: calls a function for each item, a limited number at a time. It has no entry of its
// own in the history. The next item begins in answer to an outcome, so a replay begins the same
// ones.

/** One call of `flow.map`. */
export class FanOut<Item, Result> {
  readonly #items: readonly Item[];
  readonly #each: (item: Item, index: number) => Result;
  readonly #concurrency: number;
  readonly #results: Awaited<Result>[] = [];
  readonly #ending = Promise.withResolvers<Awaited<Result>[]>();
  #begunCount = 0;
  #endedCount = 0;
  #hasFailed = false;

  constructor(
    items: readonly Item[],
    each: (item: Item, index: number) => Result,
    concurrency: number,
  ) {
    this.#items = items;
    this.#each = each;
    this.#concurrency = concurrency;
  }

  /** Resolves with the results in the order of the items, or rejects with the first error. */
  run(): Promise<Awaited<Result>[]> {
    this.#fill();
    return this.#ending.promise;
  }

  /** Begins one more item, whatever the limit. @returns whether there was one */
  tryBegin(): boolean {
    if (this.#hasFailed || this.#begunCount === this.#items.length) return false;
    this.#begunCount += 1;
    void this.#work(this.#begunCount - 1);
    return true;
  }

  #fill(): void {
    if (this.#endedCount === this.#items.length) this.#ending.resolve(this.#results);
    while (this.#begunCount - this.#endedCount < this.#concurrency) if (!this.tryBegin()) return;
  }

  /** Never rejects. */
  async #work(index: number): Promise<void> {
    try {
      this.#results[index] = await this.#each(this.#items[index] as Item, index);
    } catch (error) {
      this.#hasFailed = true;
      return this.#ending.reject(error);
    }
    this.#endedCount += 1;
    this.#fill();
  }
}
