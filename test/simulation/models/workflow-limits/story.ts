// What a run of the model `workflow-limits` has drawn, and what it knows of its orders. An order is
// one run of its workflow.

import { oneOf } from '../../../../src/testing/simulation/plan/options.ts';
import type { limits } from '../../../../src/workflows/service/state.ts';
import type { ModelProcess, ModelRun } from '../support/model.ts';

export const counters = {
  accepted: 'runs that were accepted, and ended',
  refused: 'starts that were refused with MEMORY_FULL',
  dropped: 'runs that were dropped, and whose ids prevented a second start',
  unsettled: 'runs with a failed undo that were still found',
  shrunk: 'such runs that had shrunk',
  refusedForUnsettled: 'starts that were refused because unsettled runs filled their room',
  held: 'runs of the model in which accepted runs waited for their room',
  reserveUsed: 'runs of the model in which the workers used up the reserve of the heap',
  quota: 'runs of the model with a quota',
} as const;
export type Counter = keyof typeof counters;

/** The undo of an order that is `stranded` or `cancelled` fails. */
export type Fate = 'completed' | 'failed' | 'stranded' | 'cancelled';

export interface Order {
  readonly id: string;
  readonly fate: Fate;
  readonly hasChild: boolean;
  readonly hasCall: boolean;
  /** The length of the result of each of its two large steps. */
  readonly resultLength: number;
  readonly stepMs: number;
  isAccepted: boolean;
  isCancelled: boolean;
  /** The idempotency key of its first step, once that has run. */
  chargeKey?: string;
  hasFailedUndo: boolean;
}

export interface Plan {
  /**
   * What fills up: the lists of ended runs; memory, by results or by runs without a worker; or the
   * room for unsettled runs, or for those that have begun.
   */
  readonly filling: 'lists' | 'results' | 'backlog' | 'unsettled' | 'begun';
  readonly hasQuota: boolean;
  readonly inputLength: number;
  readonly resultLengths: readonly number[];
  /** Nobody starts a run while so many have not ended. */
  readonly openCountMax: number;
  readonly doomedCountMax: number;
  readonly lowered: Partial<Record<keyof typeof limits, number>>;
}

export interface Story {
  readonly run: ModelRun<Counter>;
  readonly plan: Plan;
  readonly orders: Order[];
  /** The present process of each node, once it is open. */
  readonly processes: Map<string, ModelProcess>;
  /** Starts that have no answer yet. */
  startingCount: number;
}

/**
 * Writes are refused from 2 MB of state on, and those of workers from 2.4 MB on. The runs that have
 * not ended, the unsettled ones, and those that the service spares stay below both figures.
 */
export const memory = { limitBytes: 8_000_000, baseBytes: 4_400_000, quotaBytes: 1_700_000 };
/** No order with a small input has more bytes. */
export const orderBytesMax = 35_000;
/** Of a worker, where a backlog of small runs grows once they begin. */
export const lowConcurrency = 4;

export function planOf({ settings: { seed }, random }: ModelRun<Counter>): Plan {
  const hasQuota = seed % 4 === 0;
  const roomy = { hasQuota, doomedCountMax: 8, lowered: {} };
  const results = { inputLength: 0, resultLengths: [15_000], openCountMax: 24 };
  if (seed % 16 === 8) return { filling: 'begun', ...roomy, ...results, openCountMax: 120 };
  if (seed % 16 === 9 || seed % 16 === 12)
    return { filling: 'unsettled', ...roomy, ...results, doomedCountMax: Infinity };
  if (seed % 4 === 2) {
    const lowered = {
      keptCountMax: oneOf(random, [1, 3, 100]),
      keptSizeMax: oneOf(random, [20_000, 70_000]),
    };
    const mixed = { resultLengths: [10, 15_000], doomedCountMax: 20 };
    return { filling: 'lists', ...roomy, ...results, ...mixed, lowered };
  }
  if (seed % 4 === 1 || seed % 8 === 4) return { filling: 'results', ...roomy, ...results };
  return {
    filling: 'backlog',
    ...roomy,
    ...{ inputLength: 20_000, resultLengths: [10], openCountMax: 104 },
  };
}

export function isDoomed({ fate }: Order): boolean {
  return fate === 'stranded' || fate === 'cancelled';
}
