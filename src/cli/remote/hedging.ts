// Hedges a request without effect at one address. Behind a load balancer, a further connection may
// reach a node that answers. The first request keeps running, because its node may only be slow.

import { systemClock } from '../../time/system-clock.ts';
import { closeIdleConnections, type HttpCall, type HttpReply, send } from './http-client.ts';

/** The requests that begin beside the first one. */
const duplicatesMax = 2;

/**
 * As `send`, with another request after each `delayMs` without an answer. Failures of those
 * are ignored.
 */
export function sendHedged(url: string, call: HttpCall, delayMs: number): Promise<HttpReply> {
  const { promise, resolve, reject } = Promise.withResolvers<HttpReply>();
  const losers = new Set<AbortController>();
  let hasWinner = false;
  async function ask(isFirst: boolean): Promise<void> {
    const end = new AbortController();
    losers.add(end);
    const reply = await send(url, { ...call, signal: AbortSignal.any([call.signal, end.signal]) });
    if (hasWinner || (!isFirst && (reply.status >= 500 || reply.status === 429))) return;
    hasWinner = true;
    losers.delete(end);
    resolve(reply);
  }
  ask(true).catch(reject);
  const hedge = (): void => {
    closeIdleConnections();
    ask(false).catch(() => {});
    if (losers.size <= duplicatesMax) timer = systemClock.setTimer(delayMs, hedge);
  };
  let timer = systemClock.setTimer(delayMs, hedge);
  return promise.finally(() => {
    timer.cancel();
    for (const loser of losers) loser.abort();
  });
}
