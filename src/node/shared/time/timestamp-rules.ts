// When a node may give timestamps, how it merges the timestamps of its peers, and how its time is
// moved. `control/time` decides on the moves, by comparing the wall clocks.
//
// `time.steadyClock` is the node's time of day, and `time.hybridClock` the hybrid logical clock
// that issues timestamps from it. `time.start` is present until a peer has confirmed the clock with
// which this node started (`state.ts`). Its field `usage` becomes `stamped` when the first entry
// gets a timestamp.

import { isKommanderError } from '../../../base/errors.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { Observer } from '../../../ports/observer.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import { keepMarksRising } from './marks.ts';
import { driftMsMax, type Timekeeping } from './state.ts';

interface Timed {
  readonly time: Timekeeping;
  readonly settings: { readonly electionMs: number };
  readonly observe: Observer;
}

/** How many election timeouts a node's first entries wait for the comparison of clocks. */
const holdElections = 2;

/** Merges a peer's timestamp into this node's clock, unless it is too far ahead. */
export function mergeTimestamp({ time, observe }: Timed, from: NodeId, timestamp: Timestamp): void {
  try {
    time.hybridClock.observe(timestamp);
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    observe({ level: 'warn', name: 'clock-drift', fields: { from, error } });
  }
}

/**
 * Whether a leader may give entries their timestamps. The leader must wait while a peer disputes
 * the time with which this node has started and the clocks are not compared yet, because either
 * clock may be hours off.
 */
export function mayStamp({ time: { start, clock }, settings }: Timed): boolean {
  if (start === undefined || start.usage === 'stamped') return true;
  if (start.check === 'disputed') {
    start.usage = 'held';
    start.heldUntilMs ??= clock.monotonicMs() + holdElections * settings.electionMs;
    if (clock.monotonicMs() < start.heldUntilMs) return false;
  }
  start.usage = 'stamped';
  return true;
}

/** Notes that a peer's message with the time `peerMs` disagrees with this node's time. */
export function disputeStart({ start }: Timekeeping, peerMs: number): void {
  if (start === undefined) return;
  start.disputedMs = Math.min(start.disputedMs ?? peerMs, peerMs);
  if (start.check === 'undisputed') start.check = 'disputed';
}

/** Notes that a peer has reported its wall clock. */
export function noteCompared({ start }: Timekeeping): void {
  if (start !== undefined) start.check = 'compared';
}

/** Notes that another node agrees with this node's time. */
export function confirmStart(time: Timekeeping): void {
  time.start = undefined;
}

/**
 * Corrects the node's time. If it moves back, timestamps normally stall until it has caught up.
 * They move back too only if no entry has been stamped since the start, or if they would stall for
 * more than a minute.
 */
export function moveTime({ time, observe }: Timed, toMs: number): void {
  const { steadyClock, hybridClock, start } = time;
  const byMs = Math.round(toMs - steadyClock.wallMs());
  steadyClock.set(toMs);
  time.stepCount += 1;
  const isTooFar = timestampWallMs(hybridClock.now()) - toMs > driftMsMax;
  const isUnused = start !== undefined && start.usage !== 'stamped' && byMs < 0;
  if (isTooFar || isUnused) {
    // The high-water mark of the time that is stored with each write must never go back.
    keepMarksRising(time);
    // If the timestamps of earlier starts (`start.floor`) are not too far ahead, stay above them.
    hybridClock.setBack(
      isUnused && timestampWallMs(start.floor) - toMs <= driftMsMax ? start.floor : 0,
    );
  }
  observe({ level: 'warn', name: 'time-corrected', fields: { byMs } });
}
