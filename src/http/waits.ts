// Bounds the requests that wait for a lock, a leader or a job, so that they leave capacity for the
// renewals and releases that end their waits.

import { isKommanderError, KommanderError } from '../base/errors.ts';
import type { HttpContext, Served } from './group.ts';
import { waitingRequestsMax } from './limits.ts';

/** @throws QUEUE_FULL, SERVER_CLOSING, and what `wait` throws */
export async function whileWaiting<Result>(
  { waits }: Pick<Served, 'waits'>,
  { signal }: HttpContext,
  wait: () => Promise<Result>,
): Promise<Result> {
  if (waits.size >= waitingRequestsMax && !waits.has(signal)) {
    throw new KommanderError(
      `${waitingRequestsMax} requests wait on this node, the maximum; ask another node, or try again later`,
      { code: 'QUEUE_FULL' },
    );
  }
  waits.set(signal, (waits.get(signal) ?? 0) + 1);
  try {
    return await wait();
  } catch (error) {
    if (!isKommanderError(error, 'NODE_CLOSED')) throw error;
    const message = 'the server is shutting down; continue on another node';
    throw new KommanderError(message, { code: 'SERVER_CLOSING' });
  } finally {
    const count = (waits.get(signal) ?? 1) - 1;
    if (count > 0) waits.set(signal, count);
    else waits.delete(signal);
  }
}
