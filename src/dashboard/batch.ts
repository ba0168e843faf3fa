// Applies one action to many runs, jobs, messages or events, and accounts for each of them. It goes
// on after a refusal, which concerns one item, and stops at any other failure, which would affect
// all.

import { Refusal, reasonOf } from './requests.ts';

/** Requests at a time. A browser has six connections to the node, and polling needs some too. */
export const batchWidth = 4;

export interface Account<Item> {
  doneCount: number;
  /** They were gone or in another state by then. */
  readonly unchanged: Item[];
  readonly refused: { readonly item: Item; readonly reason: string }[];
  /** Their requests have failed, and may have taken effect. */
  readonly unsure: Item[];
  /** Why the rest was not tried. */
  stopReason?: string;
}

export interface Batch<Item> {
  readonly groups: AsyncIterable<readonly Item[]> | Iterable<readonly Item[]>;
  /** @returns whether it has changed anything */
  readonly apply: (item: Item) => Promise<boolean>;
  /** Once aborted, no item is begun. Those under way are awaited, so their outcomes are known. */
  readonly signal: AbortSignal;
  readonly onProgress: (account: Readonly<Account<Item>>) => void;
}

const itemCodes: readonly unknown[] = ['COMMAND_REFUSED', 'INVALID_ARGUMENT', 'CURSOR_GONE'];

/** Never rejects. */
export async function runBatch<Item>(batch: Batch<Item>): Promise<Account<Item>> {
  const account: Account<Item> = { doneCount: 0, unchanged: [], refused: [], unsure: [] };
  try {
    for await (const group of batch.groups) {
      const waiting = group.values();
      await Promise.all(Array.from({ length: batchWidth }, () => work(batch, waiting, account)));
      if (account.stopReason !== undefined) break;
    }
  } catch (error) {
    account.stopReason = reasonOf(error);
  }
  return account;
}

async function work<Item>(
  { apply, signal, onProgress }: Batch<Item>,
  waiting: Iterable<Item>,
  account: Account<Item>,
): Promise<void> {
  for (const item of waiting) {
    if (signal.aborted) account.stopReason ??= 'you have stopped it';
    if (account.stopReason !== undefined) return;
    try {
      if (await apply(item)) account.doneCount += 1;
      else account.unchanged.push(item);
    } catch (error) {
      const isAnswer = error instanceof Refusal && !error.mayHaveCommitted;
      if (isAnswer) account.refused.push({ item, reason: error.message });
      else account.unsure.push(item);
      if (!isAnswer || !itemCodes.includes(error.code)) account.stopReason ??= reasonOf(error);
    }
    onProgress(account);
  }
}
