// If a deployment has lowered the concurrency of a `flow.map`, the history has items that the code
// has not begun. It does not say of which map, so the maps take turns to begin an extra item until
// the history fits. The function is then called again with only those that were needed.

interface Item {
  /** Identifies the map in any call of the function. */
  readonly key: string;
  readonly fanOut: { tryBegin(): boolean };
  /** The previous extra item of this map, or the one that has led to the map. */
  readonly after: Item | undefined;
  isNeeded?: true;
}

/** The extra items of one call of a function. */
export class ExtraItems {
  readonly begun: Item[] = [];
  /** The next item of each map, in the order of their turns. */
  readonly candidates: Item[] = [];
  /** The keys of the items that an earlier call has needed. */
  readonly #plan: readonly string[];
  /** A map has no name, so it is known by the last name that its first items have asked for. */
  #key = '';

  constructor(earlier?: ExtraItems) {
    this.#plan = earlier?.begun.filter(({ isNeeded }) => isNeeded).map(({ key }) => key) ?? [];
  }

  noteAsked(name: string, isInHistory: boolean): void {
    this.#key = name;
    if (!isInHistory) return;
    for (let item = this.begun.at(-1); item && !item.isNeeded; item = item.after)
      item.isNeeded = true;
  }

  /** Call it when the map has begun its first items. */
  noteMap(fanOut: Item['fanOut']): void {
    this.#key += '\n';
    this.candidates.push({ key: this.#key, fanOut, after: this.begun.at(-1) });
  }

  /** Begins the item whose turn it is, or else forgets its map, which has none left. */
  beginNext(): void {
    const { begun, candidates } = this;
    const last = begun.at(-1);
    const preferred = this.#plan[begun.length] ?? (last?.isNeeded && last.key);
    const at = candidates.findIndex(({ key }) => key === preferred);
    const [item] = candidates.splice(Math.max(at, 0), 1) as [Item];
    begun.push(item);
    if (!item.fanOut.tryBegin()) begun.pop();
    else candidates.push({ key: item.key, fanOut: item.fanOut, after: item });
  }
}
