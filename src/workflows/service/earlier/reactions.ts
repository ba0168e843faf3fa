// For the retry of a run whose entry `failure` does not list what the function has done in response
// to the error. Stored histories have such entries.

import { type Entry, hasEffect } from '../entries.ts';
import { accountsOf, reasonOf } from '../remaining-effects.ts';

/**
 * The names of all effects that lie between the failed step and the failure of the run.
 *
 * @param stopAt the position of the run's failure in the history
 * @param target the name of the failed step
 */
export function unlistedReactionsIn(
  history: readonly Entry[],
  stopAt: number,
  target: string | undefined,
): string[] {
  if (target === undefined) return [];
  const failedAt = history.findLastIndex(({ name }) => name === target);
  const earlier = new Set(history.slice(0, failedAt + 1).map(({ name }) => name));
  const accounts = accountsOf(history);
  const later = history
    .slice(failedAt + 1, stopAt)
    .filter((entry) => hasEffect(entry) && !earlier.has(entry.name));
  return [...new Set(later.map(({ name }) => name))].filter((name) => {
    const account = accounts.get(name);
    return account !== undefined && reasonOf(account, false) !== undefined;
  });
}
