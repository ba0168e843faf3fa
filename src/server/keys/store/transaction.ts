// Works out what a transaction does to a state, without changing it: which branch runs, what it
// reads, and what it writes. The state machine then applies all writes with one version. A key's
// version is the log index of its last write (or higher after a merge), so the fields that hold one
// are called `index`.

import { must, unreachable } from '../../../base/assert.ts';
import type { Comparison, Condition, Step, Transaction } from './extended-command.ts';
import type { Expiry, FoundValue } from './stored-value.ts';

/** The most bytes of values that one transaction may read. The result is cached for retries. */
export const readBytesMax = 1_048_576;

/** A step that changes its key. */
export type Write = Exclude<Step, { readonly kind: 'get' }>;

/** What a step has found. It is kept and sent as JSON. */
export interface StepResult {
  /** The key's version before the step; 0 if there was no such key. Absent for a put. */
  readonly index?: number;
  /** In base64; only for a get. */
  readonly value?: string;
  /** Only for a get, and not of a key that this transaction has written. */
  readonly expiry?: Expiry;
}

export type TransactionResult =
  | {
      readonly outcome: 'succeeded' | 'failed';
      /** The version of its writes; 0 if it has changed nothing. */
      readonly index: number;
      readonly found: readonly StepResult[];
    }
  /** It would read more than `readBytesMax`, and has changed nothing. */
  | { readonly outcome: 'tooLarge'; readonly bytes: number };

interface State {
  get(key: string): FoundValue | undefined;
  /** 0 if there is no such key. */
  versionOf(key: string): number;
}

/**
 * A step sees the steps before it. Of several writes to one key, only the last remains.
 * @param version the version that the writes will get
 */
export function planTransaction(
  state: State,
  { conditions, success, failure }: Transaction,
  version: number,
): { readonly writes: readonly Write[]; readonly result: TransactionResult } {
  const isSuccess = conditions.every((condition) => conditionHolds(state, condition));
  const written = new Map<string, Write>();
  const found: StepResult[] = [];
  let bytes = 0;
  for (const step of isSuccess ? success : failure) {
    const earlierWrite = written.get(step.key);
    if (step.kind !== 'get') written.set(step.key, step);
    if (step.kind === 'put') {
      found.push({});
      continue;
    }
    const index = earlierWrite
      ? earlierWrite.kind === 'put'
        ? version
        : 0
      : state.versionOf(step.key);
    if (step.kind === 'delete' || index === 0) {
      found.push({ index });
      continue;
    }
    const { value, expiry }: Pick<FoundValue, 'value' | 'expiry'> =
      earlierWrite?.kind === 'put'
        ? earlierWrite
        : must(state.get(step.key), 'a key with a version exists');
    bytes += value.byteLength;
    if (bytes > readBytesMax) return { writes: [], result: { outcome: 'tooLarge', bytes } };
    found.push({ index, value: Buffer.from(value).toString('base64'), ...(expiry && { expiry }) });
  }
  // Deleting a key that does not exist is no write.
  const writes = [...written.values()].filter(
    ({ kind, key }) => kind === 'put' || state.versionOf(key) > 0,
  );
  const outcome = isSuccess ? 'succeeded' : 'failed';
  return { writes, result: { outcome, index: writes.length > 0 ? version : 0, found } };
}

function conditionHolds(state: State, condition: Condition): boolean {
  const { key, is } = condition;
  if (condition.kind === 'index')
    return satisfiesComparison(state.versionOf(key) - condition.index, is);
  const stored = state.get(key);
  return (
    stored !== undefined && satisfiesComparison(Buffer.compare(stored.value, condition.value), is)
  );
}

/**
 * @param difference negative, zero or positive as the actual value is below, at or above the
 * operand
 */
function satisfiesComparison(difference: number, comparison: Comparison): boolean {
  switch (comparison) {
    case 'equal':
      return difference === 0;
    case 'notEqual':
      return difference !== 0;
    case 'less':
      return difference < 0;
    case 'greater':
      return difference > 0;
    default:
      return unreachable(comparison);
  }
}
