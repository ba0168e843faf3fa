// What the timestamp of a peer's frame means for this node: it is merged into the hybrid clock, or it is a reason to compare
// the wall clocks.

import { isKommanderError } from '../../../base/errors.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { Frame, FrameItem, NodeId } from '../../../ports/transport.ts';
import { clockToleranceMs } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import type { Host } from '../../host.ts';
import { driftMsMax } from '../../shared/time/state.ts';
import { endStart, stepTime } from './agreement.ts';

/** The times of two nodes that both agree with the median, with room for the errors of their comparisons. */
const spreadMsMax = 3 * clockToleranceMs;

export function noteFrameTime(host: Host, from: NodeId, { timestamp, items }: Frame): void {
  const { time } = host;
  const { steady, start } = time;
  const peerMs = timestampWallMs(timestamp);
  // Most frames agree with the last reading, and need no new one.
  const isAgreed =
    Math.abs(peerMs - steady.lastMs) <= clockToleranceMs ||
    Math.abs(peerMs - steady.wallMs()) <= clockToleranceMs;
  if (isAgreed) {
    if (start !== undefined) endStart(host);
    mergeTimestamp(host, from, timestamp);
    return;
  }
  time.isDisputed = true;
  if (start !== undefined) {
    start.disputedMs = Math.min(start.disputedMs ?? peerMs, peerMs);
    // Where the wall clocks have no majority, a node that is behind the time of the log takes that.
    if (start.isCompared && peerMs > steady.lastMs && items.some(isAppend)) stepTime(host, peerMs);
  }
  // A node that has started with a wrong clock must not take the others along. A leader does, so that the log stays in order.
  const aheadMs = peerMs - steady.lastMs;
  const isIgnored = aheadMs > spreadMsMax && aheadMs <= driftMsMax && !items.some(isAppend);
  if (!isIgnored) mergeTimestamp(host, from, timestamp);
}

/** Merges a peer's timestamp into this node's clock, unless it is too far ahead. */
export function mergeTimestamp(host: Host, from: NodeId, timestamp: Timestamp): void {
  try {
    host.hybridClock.observe(timestamp);
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    host.observe({ level: 'warn', name: 'clock-drift', fields: { from, error } });
  }
}

function isAppend(item: FrameItem): boolean {
  return item.kind === 'raft' && item.message.type === 'appendEntries';
}
