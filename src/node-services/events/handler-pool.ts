// `consume` runs a handler for the records (events and refusals) of all partitions of a service.
// The work on one partition is an assignment, which holds a claim: a lease on delivering that
// partition's records. This file limits how many handlers all assignments run at a time. It is a
// semaphore with a first-in, first-out queue: the pool has `concurrency` slots (in fields also
// `place`), and each call of the handler needs one.

import type { Spans } from '../../base/hash-spans.ts';
import type { FailureReport } from '../../services/service/deliveries.ts';
import type { PositionRange } from '../../services/service/journal-watermarks.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import type { WorkSettings } from './subscribe-options.ts';
import type { Subscription } from './subscription.ts';

export interface HandlerPool extends WorkSettings {
  readonly subscription: Subscription;
  readonly name: string;
  readonly handler: (item: object) => unknown;
  /** Never throws. */
  readonly report: (error: unknown, item?: object) => void;
  readonly stopping: AbortSignal;
  /** By partition and range version. */
  readonly assignments: Map<string, Assignment>;
  /** The assignments that wait for a place, in order. */
  readonly queue: Set<Assignment>;
  /** The places that are reserved or in use. Invariant: at most `concurrency`. */
  usedCount: number;
  /**
   * A suspect is a record whose handler may be what kills the process (`attempts.ts`). Only one
   * runs at a time, so that a crash which it causes does not use up an attempt of another suspect.
   */
  hasSuspect: boolean;
}

export interface Assignment {
  readonly pool: HandlerPool;
  readonly range: MachineRange;
  /** The unique name under which the assignment holds its claim. */
  readonly runner: string;
  /**
   * A position in the journal for each range of key hashes. Invariant: every record up to these
   * positions is handled, or not for this consumer.
   */
  readonly done: Spans;
  /** The record that is being handled, by its hash. */
  readonly running: Map<number, PositionRange>;
  /** The failures that are not yet written to the partition, by hash. */
  readonly failures: Map<number, FailureReport>;
  /** The place in the pool that is reserved for the next handler. */
  place: HandlerSlot | undefined;
  /** Whether the assignment has asked for a claim, which it must then end. */
  hasClaimed: boolean;
  /** When the assignment's last write to the partition began, on the monotonic clock. */
  writtenAtMs: number;
  /** Whether `done` has progress that is not yet written to the partition. */
  isAhead: boolean;
  /** Whether the partition has had an entry since the assignment has last read it. */
  isRung: boolean;
  /** Whether `wake` was called since the last pause ended. */
  isWoken: boolean;
  /** Ends the present pause. */
  wake: (() => void) | undefined;
}

/** The right to run one handler. A pool has `concurrency` places. */
export interface HandlerSlot {
  readonly isSuspect: boolean;
}

/**
 * Reserves a place, unless the assignment has one already. If none is free, the assignment joins
 * the queue, and is woken when it should try again.
 */
export function tryReserveSlot(assignment: Assignment, isSuspect: boolean): boolean {
  const { pool } = assignment;
  if (assignment.place !== undefined) return true;
  if (isSuspect && pool.hasSuspect) {
    leaveQueue(assignment);
    return false;
  }
  const [first] = pool.queue.add(assignment);
  if (first !== assignment || pool.usedCount === pool.concurrency) return false;
  pool.usedCount += 1;
  pool.hasSuspect ||= isSuspect;
  assignment.place = { isSuspect };
  leaveQueue(assignment);
  return true;
}

export function leaveQueue(assignment: Assignment): void {
  if (assignment.pool.queue.delete(assignment)) wakeNext(assignment.pool);
}

/** Leaves the queue, and gives back a reserved place that no handler has taken. */
export function releaseReservedSlot(assignment: Assignment): void {
  const { place } = assignment;
  assignment.place = undefined;
  leaveQueue(assignment);
  if (place !== undefined) freeSlot(assignment.pool, place);
}

export function freeSlot(pool: HandlerPool, { isSuspect }: HandlerSlot): void {
  pool.usedCount -= 1;
  wakeNext(pool);
  if (!isSuspect) return;
  pool.hasSuspect = false;
  for (const assignment of pool.assignments.values()) wake(assignment);
}

function wakeNext({ queue, usedCount, concurrency }: HandlerPool): void {
  const [first] = queue;
  if (first !== undefined && usedCount < concurrency) wake(first);
}

export function wake(assignment: Assignment): void {
  assignment.isWoken = true;
  assignment.wake?.();
}

/** Waits until the assignment is woken, unless that has happened since its last pause. */
export async function waitUntilWoken(assignment: Assignment, untilMs: number): Promise<void> {
  const { clock } = assignment.pool.subscription.access.owner.timing;
  if (!assignment.isWoken) {
    const { promise, resolve } = Promise.withResolvers<void>();
    const delayMs = Math.max(0, Math.ceil(untilMs - clock.monotonicMs()));
    const timer = Number.isFinite(untilMs) ? clock.setTimer(delayMs, resolve) : undefined;
    assignment.wake = resolve;
    await promise;
    timer?.cancel();
  }
  assignment.isWoken = false;
}
