// Keeps a lost message from delaying a read for as long as its query may run. A slow query cannot
// be told from a lost answer, because a query in memory reports nothing while it runs. So the first
// request is never given up: further ones are sent beside it, and the first answer counts.

import { onAbort } from '../../../base/on-abort.ts';
import { limitsIn } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { RoutedRead } from './requests.ts';

/** When the further requests are sent, in multiples of the time until an answer is overdue. */
const repetitionTimes = [1, 4] as const;

/** @throws what the first request throws, unless another has been answered before */
export async function askUntilAnswered<Answer>(
  replicas: Replicas,
  read: RoutedRead,
  ask: (read: RoutedRead) => Promise<Answer>,
): Promise<Answer> {
  const { clock, proposalTimeoutMs } = replicas.settings;
  const ending = new AbortController();
  const release = onAbort(read.signal, () => ending.abort(read.signal?.reason));
  const { promise, resolve, reject } = Promise.withResolvers<Answer>();
  const first = { ...read, signal: ending.signal };
  const overdueMs = proposalTimeoutMs + 2 * Math.ceil(read.work?.expectedMs ?? 0);
  let isRepeated = false;
  const timers = repetitionTimes.map((factor) =>
    clock.setTimer(factor * overdueMs, () => {
      isRepeated = true;
      ask({ ...first, deadlineMs: limitsIn(replicas).deadlineMs }).then(resolve, () => {});
    }),
  );
  ask(first).then(resolve, reject);
  try {
    return await promise;
  } finally {
    for (const timer of timers) timer.cancel();
    release();
    if (isRepeated) ending.abort();
  }
}
