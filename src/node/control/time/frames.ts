// What the timestamp of a peer's frame means for this node: it is merged into the hybrid clock, or
// it is a reason to compare the wall clocks.

import type { Frame, FrameItem, NodeId } from '../../../ports/transport.ts';
import { clockToleranceMs } from '../../../time/steady-clock.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { disputeStart, driftMsMax, mergeTimestamp } from '../../shared/index.ts';
import type { Control } from '../state/context.ts';
import { confirmStartupTime, stepTime } from './agreement.ts';

/**
 * How far apart the times of two nodes can be that both agree with the median, allowing for the
 * errors of their comparisons.
 */
const spreadMsMax = 3 * clockToleranceMs;

export function noteFrameTime(control: Control, from: NodeId, { timestamp, items }: Frame): void {
  const { time } = control;
  const { steadyClock, start } = time;
  const peerMs = timestampWallMs(timestamp);
  // Most frames agree with the cached time (`lastMs`), which saves reading the clock.
  const isAgreed =
    Math.abs(peerMs - steadyClock.lastMs) <= clockToleranceMs ||
    Math.abs(peerMs - steadyClock.wallMs()) <= clockToleranceMs;
  if (isAgreed) {
    if (start !== undefined) confirmStartupTime(control);
    mergeTimestamp(control, from, timestamp);
    return;
  }
  control.clocks.isDisputed = true;
  disputeStart(time, peerMs);
  // This node has just started, and comparing the wall clocks gave no majority (`compared`). If a
  // leader's append is ahead of this node, adopt the leader's time.
  if (start?.check === 'compared' && peerMs > steadyClock.lastMs && items.some(isAppend))
    stepTime(control, peerMs);
  // A node that has started with a wrong clock must not move the other nodes' clocks. Only a
  // leader's appends may, so that the log stays in order.
  const aheadMs = peerMs - steadyClock.lastMs;
  const isIgnored = aheadMs > spreadMsMax && aheadMs <= driftMsMax && !items.some(isAppend);
  if (!isIgnored) mergeTimestamp(control, from, timestamp);
}

function isAppend(item: FrameItem): boolean {
  return item.kind === 'raft' && item.message.type === 'appendEntries';
}
