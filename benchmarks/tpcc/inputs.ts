// What the terminals ask for: the five transactions in the mix 45, 43, 4, 4 and 4 %, with the
// inputs of clause 2. Every side draws the same sequence. Unlike in the specification, a terminal
// picks its warehouse again for each transaction.

import { customerCount, districtCount, itemCount, lastName, upTo } from './tables.ts';

interface District {
  readonly w: number;
  readonly d: number;
}

/** A customer is given by one of the two. */
export interface Customer {
  readonly c: number | null;
  readonly name: string | null;
}

/** The fields are drawn in the order of the parameters in `procedures.ts`. */
export interface Inputs {
  readonly newOrder: District & {
    readonly c: number;
    readonly items: readonly number[];
    /** The warehouse that supplies each item. */
    readonly supplies: readonly number[];
    readonly quantities: readonly number[];
  };
  /** `cw` and `cd` are the customer's warehouse and district. */
  readonly payment: District &
    Customer & { readonly cw: number; readonly cd: number; readonly amount: number };
  readonly orderStatus: District & Customer;
  readonly delivery: { readonly w: number; readonly carrier: number };
  readonly stockLevel: District & { readonly threshold: number };
}

export type TransactionName = keyof Inputs;
export type Request = { [Name in TransactionName]: readonly [Name, Inputs[Name]] }[TransactionName];

/** @returns the function that draws the next request */
export function requestsFor(warehouseCount: number, seed: number): () => Request {
  let state = seed;
  const between = (min: number, max: number): number => {
    state = (state * 48_271) % 2_147_483_647;
    return min + Math.floor((state / 2_147_483_647) * (max - min + 1));
  };
  const hasChance = (percent: number): boolean => between(1, 100) <= percent;
  /** NURand of clause 2.1.6. */
  const skewed = (mask: number, [min, max]: readonly [number, number], shift: number): number =>
    (((between(0, mask) | between(min, max)) + shift) % (max - min + 1)) + min;
  const otherThan = (w: number): number =>
    1 + ((w - 1 + between(1, warehouseCount - 1)) % warehouseCount);
  return () => {
    const [kind, w, d] = [between(1, 100), between(1, warehouseCount), between(1, districtCount)];
    const c = skewed(1_023, [1, customerCount], 259);
    if (kind <= 45) {
      // In this order, PostgreSQL meets no deadlock.
      const items = upTo(between(5, 15))
        .map(() => skewed(8_191, [1, itemCount], 7_911))
        .sort((a, b) => a - b);
      // An item that does not exist rolls the order back.
      if (hasChance(1)) items[items.length - 1] = itemCount + 1;
      const supplies = items.map(() => (hasChance(1) ? otherThan(w) : w));
      return [
        'newOrder',
        { w, d, c, items, supplies, quantities: items.map(() => between(1, 10)) },
      ];
    }
    const customer = hasChance(60)
      ? { c: null, name: lastName(skewed(255, [0, 999], 223)) }
      : { c, name: null };
    if (kind <= 88) {
      const [cw, cd] = hasChance(85) ? [w, d] : [otherThan(w), between(1, districtCount)];
      return ['payment', { w, d, cw, cd, ...customer, amount: between(100, 500_000) }];
    }
    if (kind <= 92) return ['orderStatus', { w, d, ...customer }];
    if (kind <= 96) return ['delivery', { w, carrier: between(1, 10) }];
    return ['stockLevel', { w, d, threshold: between(10, 20) }];
  };
}
