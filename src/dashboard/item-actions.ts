// The actions on runs, jobs, messages and events: on one item, on the selected items, or on a whole
// list. A `Kind` describes one type of item, and a `Verb` is one operation on it, such as a retry.
//
// An action is for the items that existed when its dialog was opened, and never for later ones.

import type { Action, ActionOutcome, Plan } from './actions.ts';
import { type Batch, runBatch } from './batch.ts';
import { outcomeOf, triedCount } from './batch-report.ts';
import { timeoutSignal } from './requests.ts';
import { state, update } from './state.ts';
import { formatInteger, pluralize } from './words.ts';

export interface Kind<Item> {
  /** Such as `run`. */
  readonly noun: string;
  /** Unique within a list. */
  readonly keyOf: (item: Item) => string;
  readonly nameOf: (item: Item) => string;
  readonly hrefOf?: (item: Item) => string;
  readonly verbs: readonly Verb<Item>[];
}

export interface Verb<Item> {
  /** Such as `Retry`, and `retried`. */
  readonly name: string;
  readonly participle: string;
  readonly effects: readonly string[];
  /** The action cannot be undone, so the user must type its name to apply it to a whole list. */
  readonly isFinal?: boolean;
  readonly suits: (item: Item) => boolean;
  /** For a final action: spares an item that has become another one since it was listed. */
  readonly newCheck?: Batch<Item>['newCheck'];
  /** @returns whether it has changed anything @throws Refusal */
  readonly apply: (item: Item, signal: AbortSignal) => Promise<boolean>;
  /** Replaces the groups of a whole list. */
  readonly allGroups?: () => Batch<Item>['groups'];
}

/** All items of a list, also those beyond its page. */
export interface AllItems<Item> {
  /** Such as `failed`, and `checkout` for the failed runs of that workflow. */
  readonly status: string;
  readonly owner?: string | undefined;
  /** Undefined if only some are known. */
  readonly count: number | undefined;
  /** Called once, when the dialog of an action opens. */
  readonly list: (signal: AbortSignal) => Promise<Listing<Item>>;
}

/** The items of one action. */
export interface Listing<Item> {
  /** Undefined if they could not be counted. */
  readonly count: number | undefined;
  /** What the user must know of the choice of the items. */
  readonly caution?: string | undefined;
  /** Yields no item twice, also if it fails again meanwhile. */
  readonly groups: () => Batch<Item>['groups'];
}

/** A listing ends with the page that reaches this many items. The node lists no further jobs. */
export const listedItemsMax = 100_000;

export function listingOf<Item>(items: readonly Item[], hasMore = false): Listing<Item> {
  const caution = 'One action takes no more than these. Repeat it for the rest.';
  return { count: items.length, caution: hasMore ? caution : undefined, groups: () => [items] };
}

export function actionOn<Item>(kind: Kind<Item>, verb: Verb<Item>, items: readonly Item[]): Action {
  const [first, second] = items;
  const isOne = first !== undefined && second === undefined;
  const object = isOne ? `the ${kind.noun}` : pluralize(items.length, kind.noun);
  return {
    title: `${verb.name} ${object}${isOne ? ` “${kind.nameOf(first)}”` : ''}`,
    buttonLabel: `${verb.name} ${object}`,
    plan: () => Promise.resolve(planFor(kind, verb, listingOf(items))),
  };
}

export function actionOnAll<Item>(kind: Kind<Item>, verb: Verb<Item>, all: AllItems<Item>): Action {
  function titleFor(count?: number): string {
    const noun = `${all.status} ${kind.noun}`;
    const items = count === undefined ? `${noun}s` : pluralize(count, noun);
    const owner = all.owner === undefined ? '' : ` of ${all.owner}`;
    return `${verb.name} ${count === 0 || count === 1 ? '' : 'all '}${items}${owner}`;
  }
  return {
    title: titleFor(),
    buttonLabel: `${verb.name} all`,
    ...(verb.isFinal && { confirmationText: verb.name.toLowerCase() }),
    async plan(signal) {
      const { allGroups: groups } = verb;
      const listing = groups ? { count: undefined, groups } : await all.list(signal);
      return { ...planFor(kind, verb, listing), title: titleFor(listing.count) };
    },
  };
}

function planFor<Item>(kind: Kind<Item>, verb: Verb<Item>, listing: Listing<Item>): Plan {
  const { count, caution, groups } = listing;
  async function run(
    signal: AbortSignal,
    onProgress: (text: string) => void,
  ): Promise<ActionOutcome> {
    let shownMs = 0;
    const result = await runBatch({
      groups: groups(),
      newCheck: verb.newCheck,
      apply: (item) => verb.apply(item, timeoutSignal()),
      signal,
      onProgress(result) {
        // Throttled to one update per tick of `state.nowMs`: drawing for each item would take
        // longer than the requests.
        if (shownMs === state.nowMs) return;
        shownMs = state.nowMs;
        const total = count === undefined ? '' : ` of ${formatInteger(count)}`;
        onProgress(`${formatInteger(triedCount(result))}${total}… Keep this page open.`);
      },
    });
    update({ selectedKeys: new Set() });
    return outcomeOf(result, { ...kind, participle: verb.participle, count });
  }
  return { steps: verb.effects, cautions: caution ? [caution] : [], isFixed: true, run };
}
