// Decides when a call hedges at a URL at which it already has a silent attempt. The connection may
// be dead, or lead to a sick node behind a load balancer, and then a new one helps. But the URL may
// also be a single slow server, which more requests would harm. So, like the retransmission
// time-out of TCP, the wait follows the time that the server has last needed.

import { isKommanderError } from '../../base/errors.ts';
import type { Attempts, ServerAttempt } from './attempts.ts';
import type { Server } from './servers.ts';

/** The duplicates that one call may have running. */
export const callDuplicatesMax = 2;
/** The duplicates that all calls of a client may have running at one URL. */
export const duplicatesMax = 8;

/** Whether the call waits for this server. Duplicates do not count, so they delay no retry. */
export function isAsking({ open }: Attempts<unknown>, server: Server): boolean {
  return open.some((each) => each.isRunning && each.server === server && !each.isDuplicate);
}

/** Whether another attempt may begin beside those that the call has running at this server. */
export function mayDuplicate(call: Attempts<unknown>, server: Server): boolean {
  const running = call.open.filter((each) => each.isRunning);
  const overdueMs = (call.request.waitMs ?? 0) + 2 * server.answerMs;
  const isOverdue = (attempt: ServerAttempt): boolean =>
    !attempt.isTransferring && !attempt.isWorking && attempt.ageMs() >= overdueMs;
  // While another URL answers, the retries go there.
  const isSilent = (each: Server): boolean => each.wasSilent || isAsking(call, each);
  return (
    server.duplicateCount < duplicatesMax &&
    running.filter((each) => each.isDuplicate).length < callDuplicatesMax &&
    call.caller.servers.all.every(isSilent) &&
    running.every((each) => each.server !== server || isOverdue(each))
  );
}

/** Learns from an attempt that has ended how long its server takes. */
export function noteDuration(
  { request, signal }: Attempts<unknown>,
  attempt: ServerAttempt,
  outcome: unknown,
): void {
  const isUntypical =
    request.waitMs ||
    attempt.isWorking ||
    signal?.aborted ||
    (attempt.isDuplicate && isKommanderError(outcome));
  if (isKommanderError(outcome, 'QUEUE_FULL')) attempt.server.answerMs = Infinity;
  else if (!isUntypical) attempt.server.answerMs = attempt.ageMs();
}
