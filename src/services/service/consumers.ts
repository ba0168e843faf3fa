// Applies the entries that keep the books of a partition's *consumers*. A consumer is a named,
// durable cursor in the journal (the partition's stored events and refusals), kept in
// `header.marks`. Keys move between partitions, so a cursor is not one number: its `positions` give
// each range of key hashes the journal position up to which it is acknowledged, or 0 for none.
//
// A *runner* is a subscription that delivers records to a consumer. It must first have the *claim*,
// a lease that keeps other runners from handling the same keys. A *hold* is a consumer that only
// keeps records from being dropped; its subscriber stores the cursor itself.
//
// Each entry is idempotent. None returns a result, because it would have to go through the
// application's `resultCodec`.

import {
  isSpans,
  isWhole,
  overlay,
  type SpanRange,
  type Spans,
  spansWithin,
  uniformSpans,
} from '../../base/hash-spans.ts';
import { isName } from '../../base/option-table.ts';
import { Failure } from '../commands/outcome.ts';
import {
  type EntryContext,
  endClaims,
  forgetFinished,
  isRunnerWrite,
  noteFailure,
  type RecordPosition,
  type RunnerWrite,
  retryOrRemoveFailed,
} from './deliveries.ts';
import { needsUpgradedJournal } from './earlier/journal-upgrade.ts';
import {
  retriedCountMax,
  retryTimers,
  settleTimer,
  type TimerSettlement,
} from './failed-timers.ts';
import { isKey } from './formats.ts';
import type { Header } from './header.ts';
import { trimJournal } from './journal.ts';
import { asReader } from './journal-readers.ts';
import {
  addConsumer,
  type Consumer,
  consumerIn,
  forgetUnhandled,
  isListOf,
  isReadKind,
  type Marks,
  ownedRanges,
  type ReadKind,
  readKinds,
  upgradeMarks,
} from './journal-watermarks.ts';
import { failedName } from './message-formats.ts';
import { isJournalCursor, type JournalCursor, type Loss, resumePositionsOf } from './pages.ts';
import type { ServiceStore } from './store.ts';

/** The name of the call. Those of the application cannot begin with `_`. */
export const consumerCall = '_consumer';

export const consumerCountMax = 32;
export const leaseMsMax = 86_400_000;

export type ConsumerStep = { readonly name: string } & (
  | /** Adds the consumer. An existing hold moves to the given positions; any other existing consumer only gains the positions that it lacks. */
  ({ readonly kind: 'open'; readonly isHold: boolean } & JournalCursor)
  /** Does nothing while another runner has a claim. */
  | { readonly kind: 'claim'; readonly runner: string; readonly leaseMs: number }
  /** Also ends the runner's claim. */
  | { readonly kind: 'acknowledge'; readonly runner: string; readonly positions: Spans }
  | { readonly kind: 'remove' }
  /**
   * `guarded`: the kinds of records that must not be dropped unread. Without it, the step only
   * tests whether the journal is upgraded.
   */
  | { readonly kind: 'configure'; readonly guarded?: readonly ReadKind[] }
  /** Also guards the consumer's refusals, if it reads them and its events are guarded. */
  | { readonly kind: 'guard'; readonly refusals: boolean }
  /** Acknowledges records, reports failures, and renews or ends the claim, in one entry. */
  | ({ readonly kind: 'exchange' } & RunnerWrite)
  /** Retries or removes a record that has failed permanently. */
  | ({ readonly kind: 'settle'; readonly isRetried: boolean } & RecordPosition)
  | ({ readonly kind: 'settleTimer' } & TimerSettlement)
  | { readonly kind: 'retryTimers'; readonly failureIds: readonly string[] }
);

/** Any program may have written the entry, so the step is checked. */
export function applyConsumerStep(context: EntryContext, step: unknown): Failure | undefined {
  const { store, version } = context;
  if (needsUpgradedJournal(store, step) || !isStep(step))
    return invalid('the step of a consumer is not valid');
  if (step.kind === 'settleTimer') {
    settleTimer(store, step);
    return undefined;
  }
  if (step.kind === 'retryTimers') {
    // Until then, a replica may run a release that refuses this step.
    if (!store.header.ordersFailedTimers) return invalid('the step of a consumer is not valid');
    retryTimers(store, step.failureIds);
    return undefined;
  }
  const { marks, guardsConsumers } = store.header;
  // Until then, a replica may run a release that refuses this step.
  if (step.kind === 'guard' && !guardsConsumers)
    return invalid('the step of a consumer is not valid');
  const consumer = consumerIn(marks, step.name);
  // A failed record can be retried only for a consumer that is no hold, or if it is a failed
  // message: those are stored under the pseudo-consumer `failedName`.
  const canRetry = consumer?.isHold === false || step.name === failedName;
  if (step.kind === 'open') return openConsumer(store.header, step);
  const needsBefore = needsOf(marks, step.name);
  if (step.kind === 'remove') {
    marks.consumers = marks.consumers.filter((each) => each !== consumer);
    forgetUnhandled(marks, step.name);
  } else if (step.kind === 'settle' && (!step.isRetried || canRetry))
    retryOrRemoveFailed(context, step);
  else if (consumer === undefined || step.kind === 'settle')
    return cursorGone('removed', step.name);
  else if (step.kind === 'guard') {
    if (step.refusals && consumer.guarded?.length) consumer.guarded = kindsReadBy(step);
  } else if (step.kind !== 'configure') applyRunnerStep(context, consumer, step);
  else if (step.guarded !== undefined) consumer.guarded = [...new Set(step.guarded)];
  const hasChanged = needsOf(marks, step.name) !== needsBefore;
  trimJournal(store, version, hasChanged ? 'consumer' : 'other');
  return undefined;
}

/** Whether the leader should append the step `guard`. A merge may bring consumers that need it. */
export function isGuardWanted({ marks, guardsConsumers }: Header): boolean {
  return marks.consumers.some((consumer) => !guardsConsumers || lacksGuard(marks, consumer));
}

/** One that has lost events cannot go on until it begins anew, and must not stop commands. */
function lacksGuard(marks: Marks, consumer: Consumer): boolean {
  return consumer.guarded === undefined && !asReader(marks, consumer, 'event').isOvertaken;
}

/** Applies the step `guard`: `whenFull` is `refuse` for each consumer that has not chosen. */
export function guardConsumers(header: Header): void {
  upgradeMarks(header.marks);
  header.guardsConsumers = true;
  for (const consumer of header.marks.consumers)
    if (lacksGuard(header.marks, consumer)) consumer.guarded = ['event'];
}

/** What a sweep's counts for a consumer depend on. A renewed claim or a failed attempt keeps it. */
function needsOf(marks: Marks, name: string): string | undefined {
  const consumer = marks.sweeps && consumerIn(marks, name);
  const isCounted = readKinds.some((kind) => {
    const trimming = marks.sweeps?.[kind];
    return trimming !== undefined && (trimming.sweep !== null || trimming.excess.length > 0);
  });
  return consumer && isCounted ? JSON.stringify([consumer.positions, consumer.guarded]) : undefined;
}

/**
 * Applies `claim`, `acknowledge` or `exchange`. Each first ends the runner's own claim and all
 * expired ones, and may then give it a new claim.
 */
function applyRunnerStep(
  context: EntryContext,
  consumer: Consumer,
  step: Extract<ConsumerStep, { readonly runner: string }>,
): void {
  const { marks, timeMs } = context.store.header;
  const { runner } = step;
  const hadClaim = consumer.claims.some((claim) => claim.runner === runner);
  endClaims(consumer, runner, timeMs);
  const isUnclaimed = consumer.claims.length === 0;
  // Acknowledge: raise the position of each hash range. A range at 0 has no position, and stays so.
  if (step.kind !== 'claim')
    for (const range of ownedRanges(marks))
      overlay(consumer.positions, range, step.positions, (old, to) => old && Math.max(old, to));
  else if (isUnclaimed) consumer.claims.push({ runner, untilMs: timeMs + step.leaseMs });
  if (step.kind === 'exchange') {
    for (const failure of step.failures) noteFailure(context, consumer, failure);
    const taken = step.taken.map(({ fromHash, endHash, after, through }) => {
      return { fromHash, endHash, after, through };
    });
    // After a merge, the runners of both sides keep their claims until their handlers have ended.
    if (step.leaseMs > 0 && (isUnclaimed || hadClaim))
      consumer.claims.push({ runner, untilMs: timeMs + step.leaseMs, taken });
  }
  // Forget the failed attempts of the records that are now acknowledged.
  forgetFinished(consumer);
}

function openConsumer(header: Header, step: ConsumerStep & { kind: 'open' }): Failure | undefined {
  const { marks } = header;
  const { name, isHold } = step;
  const existing = consumerIn(marks, name);
  if (existing === undefined && marks.consumers.length >= consumerCountMax) {
    const message = `the machine has ${consumerCountMax} consumers, the maximum, so "${name}" was not added; remove one with removeConsumer`;
    return new Failure({ code: 'TOO_MANY_CONSUMERS', message, details: { consumerCountMax } });
  }
  if (existing !== undefined && existing.isHold !== isHold)
    return invalid(
      `"${name}" is in use as a ${isHold ? 'consumer' : 'hold'}; choose another name, or remove it`,
    );
  const positions = uniformSpans(0);
  for (const range of ownedRanges(marks, step.range)) {
    const given = isHold || existing === undefined ? step.positions : existing.positions;
    // Fills in the positions that are missing. A string says why reading cannot begin there.
    const start = resumePositionsOf(marks, { ...step, range, positions: given });
    if (typeof start === 'string') return cursorGone(start, name);
    overlay(positions, range, start.positions);
  }
  const guard = header.guardsConsumers && { guarded: kindsReadBy(step) };
  if (existing === undefined) addConsumer(marks, { name, isHold, positions, claims: [], ...guard });
  else overlay(existing.positions, step.range, positions);
  if (existing !== undefined && guard && lacksGuard(marks, existing))
    Object.assign(existing, guard);
  if (isHold) forgetUnhandled(marks, name);
  return undefined;
}

export function kindsReadBy({ refusals }: { readonly refusals: boolean }): ReadKind[] {
  return refusals ? ['event', 'refusal'] : ['event'];
}

function isStep(value: unknown): value is ConsumerStep {
  const step = (value ?? {}) as ConsumerStep;
  if (!isName(step.name)) return false;
  if (step.kind === 'open') return isJournalCursor(step) && typeof step.isHold === 'boolean';
  if (step.kind === 'remove') return true;
  if (step.kind === 'guard') return typeof step.refusals === 'boolean';
  if (step.kind === 'configure')
    return step.guarded === undefined || isListOf(step.guarded, isReadKind);
  if (step.kind === 'settle')
    return isWhole(step.position) && isKey(step.key) && typeof step.isRetried === 'boolean';
  if (step.kind === 'settleTimer')
    return (
      [step.key, step.timer, step.failureId].every(isKey) && typeof step.isRetried === 'boolean'
    );
  if (step.kind === 'retryTimers')
    return isListOf(step.failureIds, isKey) && step.failureIds.length <= retriedCountMax;
  if (typeof step.runner !== 'string' || step.runner.length > 1_024) return false;
  if (step.kind === 'acknowledge') return isSpans(step.positions);
  if (!isWhole(step.leaseMs) || step.leaseMs > leaseMsMax) return false;
  return step.kind === 'claim' || (step.kind === 'exchange' && isRunnerWrite(step));
}

function invalid(message: string): Failure {
  return new Failure({ code: 'INVALID_ARGUMENT', message, details: { argument: 'consumer' } });
}

/** The outcome of a command that was not run, because a consumer is too far behind. */
export function journalFull({ name }: Consumer): Failure {
  const reason = `the journal is full of records that the consumer "${name}" has not read`;
  const message = `${reason}; nothing was changed. Try again when it has caught up. If it is no longer needed, remove it with node.removeConsumer(service, ${JSON.stringify(name)})`;
  return new Failure({ code: 'STATE_FULL', message, details: { reason } });
}

const problems = {
  dropped: 'the journal has dropped records that come next (see the option journal of the machine)',
  foreign: 'it is from another machine or cluster',
  lost: 'it follows records that were lost when this cluster was restored or recovered',
  removed: 'it was removed',
} as const;

export function cursorGone(reason: Loss | 'removed', consumer?: string): Failure {
  const subject = consumer === undefined ? 'the subscription' : `the consumer "${consumer}"`;
  const first = consumer === undefined ? 'forget the cursor' : 'remove the consumer';
  return new Failure({
    code: 'CURSOR_GONE',
    message: `${subject} cannot go on from its position, because ${problems[reason]}; ${first}, and subscribe with the option from`,
    details: { reason },
  });
}

/** How far a consumer is in one partition. */
export interface ConsumerProgress {
  readonly name: string;
  /** The journal has dropped records that the consumer has not read. */
  readonly isOvertaken: boolean;
  /** The time of the oldest event or refusal above the consumer's lowest position. */
  readonly pendingSinceMs: number | undefined;
}

export function consumersOf({ header: { marks }, journal }: ServiceStore): ConsumerProgress[] {
  return marks.consumers.map(({ name, positions }) => {
    const startAt = (range: SpanRange) =>
      resumePositionsOf(marks, { range, positions, from: 'first', refusals: false });
    const starts = spansWithin(positions).flatMap((piece) =>
      piece.value > 0 ? startAt(piece) : [],
    );
    const lowest = Math.min(
      ...starts.map((start) => (typeof start === 'string' ? 0 : start.lowest)),
    );
    const timesMs = (['event', 'refusal'] as const).flatMap((kind) => {
      const [pending] = journal.recordsAfter(Math.min(lowest, marks.lastPosition), kind);
      return pending?.timeMs ?? [];
    });
    const pendingSinceMs = timesMs.length === 0 ? undefined : Math.min(...timesMs);
    return { name, isOvertaken: lowest === 0, pendingSinceMs };
  });
}
