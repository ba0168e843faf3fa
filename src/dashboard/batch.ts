// Bulk actions of the dashboard: applies one action, such as a retry, to many workflow runs, jobs,
// messages or events, and records the outcome for each. It continues after a refusal that concerns
// only one item, and stops at any other failure, which would affect all items.

import { isDefiniteRefusal, reasonOf } from './requests.ts';

/**
 * The number of concurrent requests. A browser has six connections to the node, and polling needs
 * some too.
 */
export const batchConcurrency = 4;

export interface BatchResult<Item> {
  doneCount: number;
  /** Items that were already deleted or in another state. */
  readonly unchanged: Item[];
  readonly refused: { readonly item: Item; readonly reason: string }[];
  /** Items whose requests failed, but may have taken effect. */
  readonly indeterminate: Item[];
  /** A step of the node has failed, but may have taken effect on items that are not known. */
  isStepIndeterminate?: boolean;
  /** Why the rest was not tried. */
  stopReason?: string;
}

/** The node applies the action to items of its choice. @returns their number */
export type NodeStep = () => Promise<number>;

/** Reads whether an item is still the one that the user has confirmed. */
export type Check<Item> = (item: Item) => Promise<boolean>;

export interface Batch<Item> {
  readonly groups: AsyncIterable<readonly Item[] | NodeStep> | Iterable<readonly Item[]>;
  /** Called for each group. An item that does not pass the check is left as it is. */
  readonly newCheck?: (() => Check<Item>) | undefined;
  /** @returns whether it has changed anything */
  readonly apply: (item: Item) => Promise<boolean>;
  /**
   * Once aborted, no new request starts. Requests in flight are awaited, so their outcomes are
   * known.
   */
  readonly signal: AbortSignal;
  readonly onProgress: (result: Readonly<BatchResult<Item>>) => void;
}

/** Error codes that concern a single item, so that the batch continues. */
const perItemErrorCodes: readonly unknown[] = [
  'COMMAND_REFUSED',
  'INVALID_ARGUMENT',
  'CURSOR_GONE',
];

const stoppedByUser = 'you have stopped it';

/** Never rejects. */
export async function runBatch<Item>(batch: Batch<Item>): Promise<BatchResult<Item>> {
  const result: BatchResult<Item> = { doneCount: 0, unchanged: [], refused: [], indeterminate: [] };
  try {
    for await (const group of batch.groups) {
      if (typeof group === 'function') {
        result.doneCount += await group().catch((error: unknown) => {
          result.isStepIndeterminate = !isDefiniteRefusal(error);
          throw error;
        });
        batch.onProgress(result);
        if (batch.signal.aborted) return { ...result, stopReason: stoppedByUser };
        continue;
      }
      const work = { remainingItems: group.values(), check: batch.newCheck?.() };
      await Promise.all(
        Array.from({ length: batchConcurrency }, () => runWorker(batch, work, result)),
      );
      if (result.stopReason !== undefined) break;
    }
  } catch (error) {
    result.stopReason = reasonOf(error);
  }
  return result;
}

async function runWorker<Item>(
  { apply, signal, onProgress }: Batch<Item>,
  { remainingItems, check }: { remainingItems: Iterable<Item>; check: Check<Item> | undefined },
  result: BatchResult<Item>,
): Promise<void> {
  for (const item of remainingItems) {
    const isMeant = await check?.(item).catch((error: unknown) => {
      result.stopReason ??= reasonOf(error);
    });
    if (signal.aborted) result.stopReason ??= stoppedByUser;
    if (result.stopReason !== undefined) return;
    try {
      if (isMeant !== false && (await apply(item))) result.doneCount += 1;
      else result.unchanged.push(item);
    } catch (error) {
      const isRefused = isDefiniteRefusal(error);
      if (isRefused) result.refused.push({ item, reason: error.message });
      else result.indeterminate.push(item);
      if (!isRefused || !perItemErrorCodes.includes(error.code))
        result.stopReason ??= reasonOf(error);
    }
    onProgress(result);
  }
}
