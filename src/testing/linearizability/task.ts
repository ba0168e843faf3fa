// Prepares the input of a linearizability search. Selects the operations of one key that the search
// has to put in order: those that return up to a cutoff. The cutoff is a number of returns, at most
// the number of operations of known outcome. Operations that were called before the cutoff and
// return later, or never, are optional.

import { isDeepStrictEqual } from 'node:util';
import { type HistoryOperation, isReadOnly, type SequentialModel } from './history.ts';

export interface Task<State, Input, Output> {
  readonly model: SequentialModel<State, Input, Output>;
  /** The required ones first, then the optional ones; both in the order of their calls. */
  readonly operations: readonly HistoryOperation<Input, Output>[];
  /** How many of them must be placed. */
  readonly requiredCount: number;
  /** By required operation: how many of the others return before it. */
  readonly returnRank: Int32Array;
  /** By operation: 1 when it leaves every state as it is. */
  readonly isReadOnly: Uint8Array;
  /** By optional operation: an equal one that must be placed before it, or -1. */
  readonly earlierEqual: Int32Array;
}

/**
 * The most distinct operations that are compared to find twins (operations with equal input and
 * output). Further ones count as unique, which is correct but slower.
 */
const distinctOperationsMax = 512;

/** @param cutoff 0 … the number of operations of known outcome */
export function taskOf<State, Input, Output>(
  model: SequentialModel<State, Input, Output>,
  history: readonly HistoryOperation<Input, Output>[],
  cutoff: number,
): Task<State, Input, Output> {
  const byCall = operationsByCall(history);
  const byReturn = operationsByReturn(history).slice(0, cutoff);
  const rankOf = new Map(byReturn.map((operation, rank) => [operation, rank]));
  const endsAt = byReturn.at(-1)?.returnedAt ?? Number.NEGATIVE_INFINITY;
  const required = byCall.filter((operation) => rankOf.has(operation));
  // A read whose answer does not count cannot help, so it is left out.
  const optional = byCall.filter(
    (operation) =>
      !rankOf.has(operation) && operation.calledAt <= endsAt && !isReadOnly(model, operation),
  );
  const operations = [...required, ...optional];
  return {
    ...{ model, operations },
    requiredCount: required.length,
    returnRank: Int32Array.from(required, (operation) => rankOf.get(operation) ?? 0),
    isReadOnly: Uint8Array.from(operations, (each) => (isReadOnly(model, each) ? 1 : 0)),
    earlierEqual: earlierTwins(optional, required.length),
  };
}

/** The operations of known outcome, ordered by their returns and then by their calls. */
export function operationsByReturn<Input, Output>(
  history: readonly HistoryOperation<Input, Output>[],
): readonly HistoryOperation<Input, Output>[] {
  const returnOf = ({ returnedAt = 0 }: HistoryOperation<Input, Output>) => returnedAt;
  return operationsByCall(history)
    .filter(({ returnedAt }) => returnedAt !== undefined)
    .sort((a, b) => returnOf(a) - returnOf(b));
}

function operationsByCall<Input, Output>(
  history: readonly HistoryOperation<Input, Output>[],
): HistoryOperation<Input, Output>[] {
  return [...history].sort((a, b) => a.calledAt - b.calledAt);
}

/**
 * For each optional operation, the last equal operation before it. Optional operations are bounded
 * only by their calls, so the earlier twin can stand wherever the later one can. Trying twins in
 * one order avoids trying every permutation of, for example, many increments of unknown outcome.
 */
function earlierTwins(
  optional: readonly HistoryOperation<unknown, unknown>[],
  offset: number,
): Int32Array {
  const twins = new Int32Array(optional.length).fill(-1);
  /** The latest operation of each set of twins. */
  const latestOfSets: number[] = [];
  for (const [at, { input, output }] of optional.entries()) {
    const twinSet = latestOfSets.findIndex((last) => {
      const other = optional[last];
      return isDeepStrictEqual(other?.input, input) && isDeepStrictEqual(other?.output, output);
    });
    if (twinSet >= 0) {
      twins[at] = (latestOfSets[twinSet] as number) + offset;
      latestOfSets[twinSet] = at;
    } else if (latestOfSets.length < distinctOperationsMax) {
      latestOfSets.push(at);
    }
  }
  return twins;
}
