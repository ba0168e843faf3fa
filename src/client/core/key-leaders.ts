// The client's cache of leaders, filled from earlier answers: which node leads which keys of the
// key-value server, and which node leads the partition of the recipes (coordination primitives such
// as locks). A group is several concurrent writes for one partition that are sent as one
// (write-groups.ts).

import { type Hashes, hashEnd, hashOfKey, type KeyRouting } from '../../cluster/hash-ranges.ts';
import type { LeaderHint } from '../protocol/batch.ts';

/**
 * The hashes are divided into this many equal slots, with one leader each. Where two partitions
 * share a slot, some requests are forwarded.
 */
const slotCount = 16_384;
/** A range as a node reports it: what is hashed, the first hash, and the end (exclusive). */
export const rangePattern: RegExp = /^(key|prefix) (\d{1,10}) (\d{1,10})$/;

/** Stands for the partition of the recipes. It cannot clash with a key, because no key is empty. */
export const recipesKey = '';

/** The hashes that a partition has owned in one version of its range. */
export interface KnownRange extends Hashes {
  readonly version: number;
  /** @see Gathering */
  openGroup?: object | undefined;
}

export class KeyLeaders {
  /** The node that leads the partition of the recipes, as the last answer has told. */
  recipesLeader: string | undefined;
  /** Milliseconds since a group was refused because no groups get through. */
  groupRefusalAgeMs: (() => number) | undefined;
  /** Node ids by slot. */
  readonly #leaders = Array<string | undefined>(slotCount);
  /**
   * The hints (range to leader) already applied to `#leaders`, so that repeats can be skipped. At
   * most `slotCount`.
   */
  readonly #hints = new Map<string, string>();
  /** By slot, as the last answer to a batch has told. */
  readonly #ranges = Array<KnownRange | undefined>(slotCount);
  #keyRouting: KeyRouting = 'key';

  /** @param key undefined: any node will do */
  leaderOf(key: string | undefined): string | undefined {
    if (key === recipesKey) return this.recipesLeader;
    return key && this.#leaders[slotOf(hashOfKey(key, this.#keyRouting))];
  }

  /** Caches the leader and hash range that the headers of a response name. */
  noteHeaders(headers: Pick<Headers, 'get'>): void {
    const leader = headers.get('kommander-leader');
    if (leader !== null) this.noteLeader({ leader, range: headers.get('kommander-range') ?? '' });
  }

  noteLeader({ leader, range }: LeaderHint): void {
    const hints = this.#hints;
    if (hints.get(range) === leader) return;
    const parts = rangePattern.exec(range);
    if (parts === null) return;
    this.#keyRouting = parts[1] as KeyRouting;
    const [first, last] = [slotOf(Number(parts[2])), slotOf(Number(parts[3]) - 1)];
    // The slots at the ends are not compared, because neighbouring ranges may share them.
    const isChange = this.#leaders.slice(first + 1, last).some((known) => known !== leader);
    if (isChange || hints.size >= slotCount) hints.clear();
    this.#leaders.fill(leader, first, last + 1);
    hints.set(range, leader);
  }

  noteRange({ range, rangeVersion: version }: LeaderHint): void {
    const parts = typeof version === 'number' ? rangePattern.exec(range) : null;
    if (version === undefined || parts === null) return;
    const [fromHash, endHash] = [Number(parts[2]), Number(parts[3])];
    const known = this.#ranges[slotOf((fromHash + endHash) / 2)];
    if (known?.version === version && known.fromHash === fromHash && known.endHash === endHash)
      return;
    this.#ranges.fill({ fromHash, endHash, version }, slotOf(fromHash), slotOf(endHash - 1) + 1);
  }

  /** The range of a key, if an answer has told it. It may be outdated. */
  rangeOf(key: string): KnownRange | undefined {
    const hash = hashOfKey(key, this.#keyRouting);
    const range = this.#ranges[slotOf(hash)];
    return range && hash >= range.fromHash && hash < range.endHash ? range : undefined;
  }

  /** Until the next answer about the range, its writes are not grouped. */
  forgetRange(range: KnownRange): void {
    const lastSlot = slotOf(Math.min(range.endHash, hashEnd) - 1);
    for (let slot = slotOf(range.fromHash); slot <= lastSlot; slot++)
      if (this.#ranges[slot] === range) this.#ranges[slot] = undefined;
  }
}

function slotOf(hash: number): number {
  return Math.floor((hash / hashEnd) * slotCount);
}
