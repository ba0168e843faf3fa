// `flow.map`: calls a function for each item, a limited number at a time. It has no entry of its
// own in the run's history. It needs none, because the next item begins only when an earlier one
// ends, and a replay delivers the outcomes in their first order. So a replay begins the same items.

/** One call of `flow.map`. */
export class FanOut<Item, Result> {
  readonly #items: readonly Item[];
  readonly #callback: (item: Item, index: number) => Result;
  readonly #concurrency: number;
  readonly #results: Awaited<Result>[] = [];
  readonly #ending = Promise.withResolvers<void>();
  #begunCount = 0;
  #endedCount = 0;
  #hasFailed = false;

  constructor(
    items: readonly Item[],
    each: (item: Item, index: number) => Result,
    concurrency: number,
  ) {
    this.#items = items;
    this.#callback = each;
    this.#concurrency = concurrency;
  }

  /** Resolves with the results in the order of the items, or rejects with the first error. */
  async run(): Promise<Awaited<Result>[]> {
    if (this.#items.length === 0) return [];
    const loops: Promise<void>[] = [];
    while (this.#hasNext() && this.#isBelowLimit()) loops.push(this.#work());
    // The loops are awaited so that the tracer (`races/tracer.ts`) sees who waits for the items.
    await Promise.all([this.#ending.promise, ...loops]);
    return this.#results;
  }

  /** Begins one more item, whatever the limit and also after an error (`extra-items.ts`). */
  tryBegin(): boolean {
    if (this.#begunCount === this.#items.length) return false;
    void this.#work();
    return true;
  }

  #hasNext(): boolean {
    return !this.#hasFailed && this.#begunCount < this.#items.length;
  }

  #isBelowLimit(): boolean {
    return this.#begunCount - this.#endedCount < this.#concurrency;
  }

  /** Works on one item after the other. Never rejects. */
  async #work(): Promise<void> {
    do {
      const index = this.#begunCount++;
      try {
        this.#results[index] = await this.#callback(this.#items[index] as Item, index);
      } catch (error) {
        this.#hasFailed = true;
        return this.#ending.reject(error);
      }
      this.#endedCount += 1;
    } while (this.#hasNext() && this.#isBelowLimit());
    if (this.#endedCount === this.#items.length) this.#ending.resolve();
  }
}
