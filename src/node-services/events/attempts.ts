// `consume` runs a handler for each record (event or refusal) in the journals of a service. This
// file has its retry rules: which attempt at a record this is, which records form a batch, and when
// a record has failed permanently.
//
// A record's position is its number in the journal. Progress is kept for each key hash, so a record
// that fails holds up only its own hash. Records are taken under a claim, a lease on the partition.
// An attempt is used up in two ways, both of which the partition stores in `deliveries`: the
// handler throws (a failure), or the claim expires, as when the process has died (a loss).

import { pauseAfterAttempt } from '../../base/backoff.ts';
import { spanAt } from '../../base/hash-spans.ts';
import { type FailureReport, hashRange } from '../../services/service/deliveries.ts';
import type { PositionRange } from '../../services/service/journal-watermarks.ts';
import type { JournalRecord } from '../../services/service/store.ts';
import type { WorkSettings } from './subscribe-options.ts';
import type { ReadPage } from './subscription.ts';

/**
 * A record is a suspect (a possible poison message) once this many claims on it have expired: its
 * handler may be what kills the process. A suspect is taken alone, so that a further crash does not
 * use up attempts of other records.
 */
const suspectLostCount = 2;

/** A record to deliver, with the hash of its key. */
export interface Task {
  readonly record: JournalRecord;
  readonly hash: number;
  readonly id: string;
}

export interface HandlerAttempt extends Task {
  /** From 1. A claim that has run out counts for all records that were taken under it. */
  readonly attempt: number;
  readonly failedCount: number;
  readonly isSuspect: boolean;
  /**
   * The record is a suspect, and a claim has also run out when it was the only one taken, so no
   * other record can be the cause. Whether its handler had begun by then is unknown.
   */
  readonly isFatal: boolean;
}

/** The hashes that wait for another attempt at `timeMs`. */
export function waitingHashes({ deliveries }: ReadPage, timeMs: number): number[] {
  return (deliveries?.failures ?? []).flatMap(({ hash, dueMs }) => (dueMs > timeMs ? hash : []));
}

/**
 * The tasks to take next, among those that are neither done nor waiting: all up to the first
 * suspect, or that suspect alone if it comes first.
 */
export function batchOf(tasks: readonly Task[], page: ReadPage, timeMs: number): HandlerAttempt[] {
  const waiting = new Set(waitingHashes(page, timeMs));
  const batch: HandlerAttempt[] = [];
  for (const task of tasks) {
    const { hash, record } = task;
    if (waiting.has(hash) || record.position <= spanAt(page.positions, hash).value) continue;
    const attempt = attemptAt(task, page);
    if (attempt.isSuspect) return batch.length === 0 ? [attempt] : batch;
    batch.push(attempt);
  }
  return batch;
}

function attemptAt({ record, hash, id }: Task, { deliveries }: ReadPage): HandlerAttempt {
  const { position } = record;
  const failure = deliveries?.failures.find((it) => it.hash === hash && it.position === position);
  // A loss covers the records that were taken: a range of hashes, and the positions above `after`
  // up to `through`.
  const losses = (deliveries?.losses ?? []).filter(
    (it) =>
      it.fromHash <= hash && hash < it.endHash && it.after < position && position <= it.through,
  );
  const failedCount = failure?.count ?? 0;
  const lostCount = losses.reduce((sum, { count }) => sum + count, 0);
  const wasAlone = losses.some(({ after, through }) => through - after === 1);
  return {
    record,
    hash,
    id,
    failedCount,
    attempt: 1 + failedCount + lostCount,
    isSuspect: lostCount >= suspectLostCount,
    isFatal: wasAlone && lostCount > suspectLostCount,
  };
}

export function positionRangeOf({ hash, record: { position } }: Task): PositionRange {
  return { ...hashRange(hash), after: position - 1, through: position };
}

/** @param isRun false for a fatal record that has had all its attempts, and is not run again */
export function failureOf(
  { attempts, backoffMs }: WorkSettings,
  { hash, id, record, attempt, failedCount }: HandlerAttempt,
  { error, isRun }: { readonly error: string; readonly isRun: boolean },
): FailureReport {
  const waitMs = pauseAfterAttempt(attempt, backoffMs);
  const report = { hash, position: record.position, count: failedCount + Number(isRun) };
  if (attempt < attempts) return { ...report, backoffMs: waitMs };
  const final = { key: record.key, id, attempt: isRun ? attempt : attempt - 1, error };
  // The record has failed permanently. `backoffMs` matters only if the partition has no space to
  // keep another failed record.
  return { ...report, backoffMs: Math.max(waitMs, 1_000), final };
}
