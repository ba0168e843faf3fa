// Keeps a lost message from delaying a read for as long as its query may run. A slow query cannot
// be told from a lost answer, because a query in memory reports nothing while it runs. So the first
// request is never given up: further ones are sent beside it, and the first answer counts.
// Those may run only briefly, since a slow query takes one of the few readers of its node.

import { isKommanderError } from '../../../base/errors.ts';
import { onAbort } from '../../../base/on-abort.ts';
import { timerMsMax } from '../../../base/option-table.ts';
import { limitsIn } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { RoutedRead } from './requests.ts';

/** Each silent request may be running a slow query, so the pause after it grows by this factor. */
const pauseFactor = 3;

interface Asking<Answer> {
  readonly ask: (read: RoutedRead) => Promise<Answer>;
  /** Whether the error says that the query has run, and has reached its time limit. */
  readonly isStoppedQuery: (error: unknown) => boolean;
}

/**
 * It ends with the first request at the latest.
 * @throws what that throws, unless another has been answered or misrouted before
 */
export async function askUntilAnswered<Answer>(
  replicas: Replicas,
  read: RoutedRead,
  { ask, isStoppedQuery }: Asking<Answer>,
): Promise<Answer> {
  const { clock, proposalTimeoutMs } = replicas.settings;
  const ending = new AbortController();
  const release = onAbort(read.signal, () => ending.abort(read.signal?.reason));
  const { promise, resolve, reject } = Promise.withResolvers<Answer>();
  const first = { ...read, signal: ending.signal };
  const overdueMs = Math.min(
    timerMsMax,
    proposalTimeoutMs + 2 * Math.ceil(read.work?.expectedMs ?? 0),
  );
  let [isRepeated, pauseMs] = [false, overdueMs];
  let timer = clock.setTimer(overdueMs, repeat);
  function repeatIn(ms: number): void {
    timer.cancel();
    if (!ending.signal.aborted) timer = clock.setTimer(Math.min(ms, timerMsMax), repeat);
  }
  function repeat(): void {
    [isRepeated, pauseMs] = [true, pauseFactor * pauseMs];
    repeatIn(pauseMs);
    const work = { ...read.work, timeoutMs: Math.min(overdueMs, read.work?.timeoutMs ?? 0) };
    ask({ ...first, work, deadlineMs: limitsIn(replicas).deadlineMs }).then(resolve, onFailure);
  }
  function onFailure(error: unknown): void {
    // The partition may be gone, so the caller must choose one again.
    if (isKommanderError(error, 'NO_LEADER') || isKommanderError(error, 'PARTITION_MOVED'))
      return reject(error);
    // The query is slow, which explains the silence.
    if (isStoppedQuery(error)) return timer.cancel();
    // A request that has failed runs nothing, so the next one need not wait long.
    pauseMs = overdueMs;
    repeatIn(overdueMs);
  }
  ask(first).then(resolve, reject);
  try {
    return await promise;
  } finally {
    timer.cancel();
    release();
    if (isRepeated) ending.abort();
  }
}
