// Sends keep-alives while a slow query runs. A client that hears nothing fails over to the next
// node, so the answer begins with the status 202 and empty lines, and ends with the usual JSON. The
// work ends when the client hangs up.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { errorFields } from '../../base/http-errors.ts';
import { escapeControlCharacters } from '../../base/shown-json.ts';
import { versionAt } from '../../node-services/calls/encoded-queries.ts';
import type { Timer } from '../../ports/clock.ts';
import { isQueryError } from '../../services/service/query-errors.ts';
import type { AuthorizedCall, ServedServices } from './access.ts';

export const slowQueryLimits = {
  /** One beat: the time between two keep-alives, and before the first. */
  beatMs: 250,
  /**
   * The time limit of a query in a batch. A batch cannot tell which callers have given up, so a
   * slower query must be sent alone.
   */
  batchedMs: 400,
  /** The time limit of a query in a request of its own. */
  aloneMs: 600_000,
};

/** Whether a promise has settled within one beat. */
async function settlesSoon({ clock }: ServedServices, promise: Promise<unknown>): Promise<boolean> {
  const { promise: result, resolve } = Promise.withResolvers<boolean>();
  const timer: Timer = clock.setTimer(slowQueryLimits.beatMs, () => resolve(false));
  const settle = (): void => resolve(true);
  promise.then(settle, settle);
  const hasSettled = await result;
  timer.cancel();
  return hasSettled;
}

/**
 * Whether a query that has no answer yet is running, and not just waiting for a quorum. Keep-alives
 * are right only in the first case; in the second, the client should ask another node. The test is
 * a cheap read of the query's partitions (`versionAt`). It begins later than the query, so if it
 * succeeds, the query counts as running.
 */
export async function isRunning(
  { method, key }: AuthorizedCall,
  signal: AbortSignal,
): Promise<boolean> {
  const { access, operation } = method;
  try {
    const { keys } = access;
    const routes =
      operation.options?.combine === undefined
        ? [keys.route(key)]
        : keys.ranges().map(({ fromHash }) => keys.routeAt(fromHash));
    await Promise.all(routes.map((route) => versionAt(access, route, { signal })));
    return true;
  } catch (error) {
    if (isKommanderError(error)) return false;
    throw error;
  }
}

/** The body of an answer with the status 202. */
export async function* beatsUntil(
  state: ServedServices,
  outcome: Promise<object>,
): AsyncGenerator<Uint8Array> {
  const fields = outcome.catch((error: unknown) => {
    if (!isKommanderError(error)) throw error;
    // A permanent error of the query itself is sent as its result, since any node would repeat it.
    // After any other error, another node may do better.
    const isVerdict = isQueryError(error) && !error.retryable;
    return isVerdict
      ? { result: errorFields(error), isQuery: true }
      : { error: errorFields(error) };
  });
  let hasSettled = false;
  while (!hasSettled && !state.closing.aborted) {
    yield Buffer.from('\n');
    hasSettled = await settlesSoon(state, fields);
  }
  const last = hasSettled ? await fields : { error: errorFields(closing()) };
  yield Buffer.from(`${escapeControlCharacters(JSON.stringify(last))}\n`);
}

function closing(): KommanderError {
  return new KommanderError('this node is closing; ask another one', {
    code: 'NODE_CLOSED',
    mayHaveCommitted: false,
  });
}
