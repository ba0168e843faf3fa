// The client's cache of which node leads which hash range of one service, filled from the answers
// to its calls. It is a guess, which the node checks.

import { type Hashes, hashEnd, hashOfKey, type KeyRouting } from '../../cluster/hash-ranges.ts';
import { rangePattern } from '../core/key-leaders.ts';
import type { Gathering } from '../core/write-groups.ts';
import type { LeaderHint } from '../protocol/batch.ts';
import { keyAt, type ServiceOutcome } from '../protocol/services.ts';

export interface ServiceRange extends Hashes, Gathering {
  readonly text: string;
  readonly version: number;
  leader: string;
}

export class ServiceRanges {
  /** They do not overlap. */
  #ranges: ServiceRange[] = [];
  #keyRouting: KeyRouting = 'key';

  /** Undefined if the key cannot be guessed. */
  hashOf(input: unknown, path: ServiceOutcome['keyPath']): number | undefined {
    const first = this.#ranges[0];
    if (first?.fromHash === 0 && first.endHash === hashEnd) return 0;
    const key = path && keyAt(input, path);
    return key === undefined ? undefined : hashOfKey(key, this.#keyRouting);
  }

  rangeAt(hash: number | undefined): ServiceRange | undefined {
    if (hash === undefined) return undefined;
    return this.#ranges.find(({ fromHash, endHash }) => fromHash <= hash && hash < endHash);
  }

  noteHint(hint: unknown): void {
    const { leader, range: text, rangeVersion: version } = Object(hint) as LeaderHint;
    const parts = rangePattern.exec(text);
    if (parts === null || version === undefined) return;
    const [fromHash, endHash] = [Number(parts[2]), Number(parts[3])];
    const known = this.rangeAt(fromHash);
    if (known?.text === text && known.version === version) {
      known.leader = leader;
      return;
    }
    this.#keyRouting = parts[1] as KeyRouting;
    const nonOverlapping = this.#ranges.filter(
      (old) => old.endHash <= fromHash || old.fromHash >= endHash,
    );
    this.#ranges = [...nonOverlapping, { text, fromHash, endHash, version, leader }];
  }

  /** Until the next answer about the range, its commands go alone. */
  forget(range: ServiceRange): void {
    this.#ranges = this.#ranges.filter((each) => each !== range);
  }
}
