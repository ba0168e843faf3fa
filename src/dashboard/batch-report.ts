// What the dialog says when an action on items has ended. It claims only what is known, and names
// each cause once.

import type { ActionOutcome } from './actions.ts';
import type { BatchResult } from './batch.ts';
import { state } from './state.ts';
import { pluralize, sentence } from './words.ts';

/** What an action was for. */
interface Subject<Item> {
  readonly noun: string;
  readonly participle: string;
  /** Undefined if the items could not be counted. */
  readonly count: number | undefined;
  readonly nameOf: (item: Item) => string;
  readonly hrefOf?: (item: Item) => string;
}

/** How many items the report of an action lists under each outcome. */
const namedMax = 100;

export function triedCount({
  doneCount,
  unchanged,
  refused,
  indeterminate,
}: BatchResult<unknown>): number {
  return doneCount + unchanged.length + refused.length + indeterminate.length;
}

export function outcomeOf<Item>(result: BatchResult<Item>, subject: Subject<Item>): ActionOutcome {
  const { unchanged, refused, indeterminate, stopReason } = result;
  const { noun, participle, nameOf, hrefOf } = subject;
  const part = (title: string, entries: readonly { item: Item; reason?: string }[]) => ({
    title,
    count: entries.length,
    entries: entries
      .slice(0, namedMax)
      .map(({ item, reason }) => ({ name: nameOf(item), href: hrefOf?.(item), reason })),
  });
  const bare = (items: readonly Item[]): { item: Item }[] => items.map((item) => ({ item }));
  const parts = [
    part(`${were(refused.length, noun)} refused`, refused),
    part(
      `${pluralize(indeterminate.length, noun)} may have been ${participle}`,
      bare(indeterminate),
    ),
    part(`${were(unchanged.length, noun)} gone or had changed by then`, bare(unchanged)),
  ].filter(({ count }) => count > 0);
  const isCauseListed = refused.slice(0, namedMax).some(({ reason }) => reason === stopReason);
  const hasRest = triedCount(result) < (subject.count ?? Infinity);
  const stop = stopReason !== undefined && [
    !isCauseListed && sentence(stopReason, state.cluster?.nodes),
    hasRest && triedCount(result) > 0 && 'The rest were not tried.',
  ];
  return {
    tone: parts.length === 0 && stopReason === undefined ? 'good' : 'warning',
    message: [summaryOf(result, subject), ...(stop || [])].filter(Boolean).join(' '),
    parts,
  };
}

function summaryOf<Item>(result: BatchResult<Item>, { noun, participle }: Subject<Item>): string {
  const { doneCount, unchanged, indeterminate, isStepIndeterminate } = result;
  const done = `${were(doneCount, noun)} ${participle}.`;
  if (indeterminate.length > 0 || isStepIndeterminate)
    return doneCount > 0 ? `${done} For others the outcome is unknown.` : 'The outcome is unknown.';
  if (doneCount > 0) return done;
  // A browser repeats a request whose connection breaks, so the first one may have done it.
  if (unchanged.length > 0) return `No ${noun} is known to have been ${participle}.`;
  return `No ${noun} was ${participle}.`;
}

function were(count: number, noun: string): string {
  return pluralize(count, `${noun} was`, `${noun}s were`);
}
