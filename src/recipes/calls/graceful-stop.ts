// The clean stop of work that runs the application's code: a worker of a queue, or a schedule.

import { onAbort } from '../library.ts';
import { type Context, whileReachable } from './context.ts';
import { checkPatience, type PatienceOptions } from './state-waits.ts';

export interface Stoppable {
  /** Aborted when no further work may begin. */
  readonly stopController: AbortController;
  /** Aborted when the grace period for running work is over. */
  readonly abortController: AbortController;
  readonly ended: Promise<unknown>;
}

/**
 * Resolves when the work has ended, or is given up. Unless the caller names a time, it is given up
 * early if there is no quorum to store its outcome.
 *
 * @throws INVALID_ARGUMENT
 */
export async function stopGracefully(
  context: Context,
  { stopController, abortController, ended }: Stoppable,
  stopOptions: PatienceOptions = {},
): Promise<void> {
  checkPatience(stopOptions);
  stopController.abort();
  const giveUp = (): void => abortController.abort();
  const timer = context.clock.setTimer(stopOptions.timeoutMs ?? 30_000, giveUp);
  const stopListening = onAbort(stopOptions.signal, giveUp);
  const over = Promise.race([ended, whenAborted(abortController.signal)]);
  if (stopOptions.timeoutMs !== undefined) await over;
  else if (!(await whileReachable(context, over))) giveUp();
  timer.cancel();
  stopListening();
}

export function whenAborted(signal: AbortSignal): Promise<void> {
  return new Promise((resolve) => void onAbort(signal, resolve));
}
