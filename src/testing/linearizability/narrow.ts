// Finds the first return at which an illegal history stops being linearizable. Cut after any
// earlier return, the history is linearizable. The return is found by bisection, and each cut is
// searched separately, because later calls and returns must not count.

import { must } from '../../base/assert.ts';
import type { HistoryOperation, SequentialModel } from './history.ts';
import { openSearch, placedOrder, type Search } from './search.ts';
import { operationsByReturn, taskOf } from './task.ts';

/** The operations that can be placed, and the first one that cannot. */
export interface NarrowedHistory<Input, Output> {
  readonly prefix: readonly HistoryOperation<Input, Output>[];
  readonly stuck: HistoryOperation<Input, Output>;
  readonly isNarrowed: boolean;
}

/**
 * @param search the one that found all of `history` illegal
 * @param tryRun runs a search to its end; undefined if it runs out of time or memory
 */
export function narrow<State, Input, Output>(
  model: SequentialModel<State, Input, Output>,
  history: readonly HistoryOperation<Input, Output>[],
  search: Search<State, Input, Output>,
  tryRun: (search: Search<State, Input, Output>) => boolean | undefined,
): NarrowedHistory<Input, Output> {
  /**
   * A cutoff is a number of returns. Up to `legal` the history is linearizable, up to `illegal` it
   * is not.
   */
  let legal = search.legalCutoff;
  let illegal = search.task.requiredCount;
  /** An order of everything up to the cutoff `orderedTo`. */
  let prefix: readonly HistoryOperation<Input, Output>[] = [];
  let orderedTo = 0;
  // Most searches get stuck at the very next return, so that return is tried first.
  let cutoff = legal + 1 < illegal ? legal + 1 : legal;
  while (orderedTo + 1 < illegal) {
    const prefixSearch = openSearch(taskOf(model, history, cutoff));
    const isLegal = tryRun(prefixSearch);
    if (isLegal === undefined) break;
    if (isLegal) {
      legal = cutoff;
      orderedTo = cutoff;
      prefix = placedOrder(prefixSearch);
    } else {
      illegal = cutoff;
      legal = Math.max(legal, prefixSearch.legalCutoff);
    }
    cutoff = Math.floor((legal + illegal) / 2);
  }
  const stuck = must(operationsByReturn(history)[illegal - 1], 'a cutoff is a number of returns');
  return { prefix, stuck, isNarrowed: orderedTo + 1 === illegal };
}
