// What the writers know of each key, and what a read may therefore find: the last acknowledged
// write, put or delete, or a later one of which nobody knows whether it took effect. When all
// processes have ended since, what is found is settled: no open write can come behind it, and it
// must never be undone.

/** What a read finds. */
export interface Found {
  /** undefined: there is no such key. */
  readonly text: string | undefined;
  /** The log index of the write that left it; without a key: of the last one known. */
  readonly index: number;
}

/** Of one key, which has one write at a time. */
export interface KeyHistory {
  readonly key: string;
  /** Sequence number of the last write that was begun; every value has its own. */
  lastSequence: number;
  acknowledged: Found;
  /** What the writes whose fate is open would leave. */
  open: (string | undefined)[];
}

export function newHistory(key: string): KeyHistory {
  return { key, lastSequence: 0, acknowledged: { text: undefined, index: 0 }, open: [] };
}

/** @returns undefined when a linearizable read may find that, otherwise what is wrong */
export function judge(history: KeyHistory, found: Found): string | undefined {
  const { key, acknowledged, open } = history;
  const isGone = found.text === undefined;
  if (found.text === acknowledged.text && (isGone || found.index === acknowledged.index)) {
    return undefined;
  }
  if ((isGone || found.index > acknowledged.index) && open.includes(found.text)) return undefined;
  return `${key}: found ${described(found)}; acknowledged was ${described(acknowledged)}`;
}

/** Every process that knew of an open write has ended, and this was read since. */
export function settle(history: KeyHistory, { text, index }: Found): void {
  const { acknowledged } = history;
  history.acknowledged = { text, index: text === undefined ? acknowledged.index : index };
  history.open = [];
}

function described({ text, index }: Found): string {
  if (text === undefined) return index === 0 ? 'nothing' : `a delete (index ${index})`;
  return `"${text.slice(0, 40)}" of ${text.length} characters (index ${index})`;
}
