// What the shifts of one `consume` share: the handler, and the places in which it runs. A shift is
// the work on one partition under one claim.

import type { Spans } from '../../../base/hash-spans.ts';
import type { FailureReport } from '../../../typed/service/deliveries.ts';
import type { Stretch } from '../../../typed/service/marks.ts';
import type { MachineRange } from '../routing/machine-keys.ts';
import type { WorkSettings } from './subscribe-options.ts';
import type { Subscription } from './subscription.ts';

export interface Crew extends WorkSettings {
  readonly subscription: Subscription;
  readonly name: string;
  readonly handler: (item: object) => unknown;
  /** Never throws. */
  readonly report: (error: unknown, item?: object) => void;
  readonly stopping: AbortSignal;
  /** By partition and range version. */
  readonly shifts: Map<string, Shift>;
  /** The shifts that wait for a place, in order. */
  readonly queue: Set<Shift>;
  /** The places that are reserved or in use. Invariant: at most `concurrency`. */
  usedCount: number;
  /** One suspect runs at a time, so that it costs no other suspect an attempt. */
  hasSuspect: boolean;
}

export interface Shift {
  readonly crew: Crew;
  readonly range: MachineRange;
  readonly runner: string;
  /** Invariant: every record up to these positions is handled, or not for this consumer. */
  readonly done: Spans;
  /** The record that is being handled, by its hash. */
  readonly running: Map<number, Stretch>;
  /** The failures that the partition has not been told yet, by hash. */
  readonly failures: Map<number, FailureReport>;
  /** The place for the next handler. */
  place: Place | undefined;
  /** Whether the shift has asked for a claim, which it must then end. */
  hasClaimed: boolean;
  /** When the last write began, on the monotonic clock. */
  writtenAtMs: number;
  /** Whether `done` is further than the partition knows. */
  isAhead: boolean;
  /** Whether the partition has had an entry since the shift has last read it. */
  isRung: boolean;
  isWoken: boolean;
  wake: (() => void) | undefined;
}

export interface Place {
  readonly isSuspect: boolean;
}

/**
 * Reserves a place, unless the shift has one. Otherwise it queues, and is woken when to ask again.
 */
export function tryReserve(shift: Shift, isSuspect: boolean): boolean {
  const { crew } = shift;
  if (shift.place !== undefined) return true;
  if (isSuspect && crew.hasSuspect) {
    leaveQueue(shift);
    return false;
  }
  const [first] = crew.queue.add(shift);
  if (first !== shift || crew.usedCount === crew.concurrency) return false;
  crew.usedCount += 1;
  crew.hasSuspect ||= isSuspect;
  shift.place = { isSuspect };
  leaveQueue(shift);
  return true;
}

export function leaveQueue(shift: Shift): void {
  if (shift.crew.queue.delete(shift)) wakeNext(shift.crew);
}

/** Gives back the place that no handler has taken, and the one in the queue. */
export function unreserve(shift: Shift): void {
  const { place } = shift;
  shift.place = undefined;
  leaveQueue(shift);
  if (place !== undefined) free(shift.crew, place);
}

export function free(crew: Crew, { isSuspect }: Place): void {
  crew.usedCount -= 1;
  wakeNext(crew);
  if (!isSuspect) return;
  crew.hasSuspect = false;
  for (const shift of crew.shifts.values()) wake(shift);
}

function wakeNext({ queue, usedCount, concurrency }: Crew): void {
  const [first] = queue;
  if (first !== undefined && usedCount < concurrency) wake(first);
}

export function wake(shift: Shift): void {
  shift.isWoken = true;
  shift.wake?.();
}

/** Waits until the shift is woken, unless that has happened since its last pause. */
export async function pause(shift: Shift, untilMs: number): Promise<void> {
  const { clock } = shift.crew.subscription.access.owner.timing;
  if (!shift.isWoken) {
    const { promise, resolve } = Promise.withResolvers<void>();
    const delayMs = Math.max(0, Math.ceil(untilMs - clock.monotonicMs()));
    const timer = Number.isFinite(untilMs) ? clock.setTimer(delayMs, resolve) : undefined;
    shift.wake = resolve;
    await promise;
    timer?.cancel();
  }
  shift.isWoken = false;
}
