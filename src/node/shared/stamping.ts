// When a node may give timestamps, and how it takes those of its peers.

import { isKommanderError } from '../../base/errors.ts';
import type { Timestamp } from '../../ports/clock.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Shared } from './context.ts';
import { nowMs } from './context.ts';

/** Merges a peer's timestamp into this node's clock, unless it is too far ahead. */
export function mergeTimestamp(shared: Shared, from: NodeId, timestamp: Timestamp): void {
  try {
    shared.time.hybrid.observe(timestamp);
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    shared.observe({ level: 'warn', name: 'clock-drift', fields: { from, error } });
  }
}

/**
 * Whether a leader may give entries their timestamps. It may not while a peer disputes the time with which this node has
 * started and the clocks are not compared yet: either of the two may be hours off.
 */
export function mayStamp(shared: Shared): boolean {
  const { start } = shared.time;
  if (start === undefined || start.hasStamped) return true;
  if (start.disputedMs !== undefined && !start.isCompared) {
    start.heldUntilMs ??= nowMs(shared) + holdElections * shared.settings.electionMs;
    if (nowMs(shared) < start.heldUntilMs) return false;
  }
  start.hasStamped = true;
  return true;
}

/** Election timeouts for which the first entries of a node wait for a comparison. */
const holdElections = 2;
