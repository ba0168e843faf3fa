// Helps to decide whether a failed workflow run can be retried safely. Suppose that a run has
// requested a payment, received the signal "paid", failed, and undone (refunded) the payment. A
// retry runs the undone step again, but would keep the signal, which is no longer true. So this
// file finds the followers: whatever came after an undone step in the run's history. Nothing here
// guesses whether a follower really relies on that step: only the order counts.

import { hasRule } from './earlier/rules.ts';
import {
  type Entry,
  isEffectNote,
  isOutcome,
  isStop,
  isUndo,
  listedSignalsOf,
  stepOf,
} from './entries.ts';
import { accountsOf, type EffectAccount } from './remaining-effects.ts';
import type { Run, UnreadSignal } from './state.ts';

/** Something that has followed an undone step. */
export interface Follower {
  readonly name: string;
  /** The undone step; undefined if that belongs to the run's parent. */
  readonly undoneStep: string | undefined;
  /** In words, what a retry would have to keep of it; undefined if it can simply run again. */
  readonly keptEffect: string | undefined;
  /** An unread signal that does no harm unless a wait takes it. */
  readonly unread?: UnreadSignal;
}

/**
 * The history entries of one step or wait, called its span. The workflow's function receives
 * outcomes one at a time, and time is counted in these: round 3 begins with its third outcome.
 */
interface NameHistory {
  readonly name: string;
  readonly entries: Entry[];
  /** The earliest round in which any attempt may have begun. */
  beginRound: number;
  /**
   * The round in which the function has asked for it, according to its first named entry. A note (a
   * nameless entry about it, such as `lost`) may be older, but counts only if there is no named
   * entry.
   */
  askedRound: number;
  /** The round before its outcome; Infinity without one. */
  endRound: number;
}

/** Whatever happened in `round` or later counts as having followed the undone step `after`. */
interface Threshold {
  readonly round: number;
  readonly after: string | undefined;
}

/**
 * Lists what has followed an undone step, in the order of the history.
 *
 * @param dropped the names that run again in any case
 * @param followsUndone all of the run has followed something that its parent has undone
 */
export function followersIn(
  run: Run,
  dropped: ReadonlySet<string>,
  {
    version,
    followsUndone,
  }: { readonly version: number; readonly followsUndone?: boolean | undefined },
): Follower[] {
  const accounts = accountsOf(run.history);
  const spans = spansIn(run.history);
  const repeatedSpans = spans.filter(({ name }) => dropped.has(name));
  const undoneSpans = spans.filter(({ name }) => accounts.get(name)?.isUndone);
  const undoneResults = undoneSpans.filter(({ name }) => dropped.has(name));
  // A child that has not completed has given no result, but its steps may have caused signals.
  const stoppedChildren = repeatedSpans.filter(({ entries }) =>
    entries.some(({ hasUndone }) => hasUndone),
  );
  const wholeRun = followsUndone ? { round: 0, after: undefined } : undefined;
  // An effect has followed if it was asked for after an undone result. A wait has followed if it
  // ended after an undone step began, because a signal can overtake the result of its cause.
  const effectThreshold = wholeRun ?? earliest(undoneResults, ({ endRound }) => endRound + 1);
  const waitThreshold = wholeRun ?? firstBegun([...undoneSpans, ...stoppedChildren]);
  // A stop (the entry of a failure or cancellation) without `version` was written before version 3
  // of the service. For such a run the old rule holds: a retry keeps the results that have followed
  // an undone step.
  const mayKeepResults = run.history.some((entry) => isStop(entry) && entry.version === undefined);
  const followers = spans.flatMap((span): Follower[] => {
    const { name, askedRound, endRound } = span;
    // Sleeps and signal waits have no account.
    const account = accounts.get(name);
    const { round, after } = account === undefined ? waitThreshold : effectThreshold;
    if (round === Infinity || (account === undefined ? endRound : askedRound) < round) return [];
    const keptEffect = account === undefined ? signalIn(span) : resultIn(span, account);
    return account !== undefined && keptEffect !== undefined && mayKeepResults
      ? []
      : [{ name, undoneStep: after, keptEffect }];
  });
  // Version 3 counts every unread signal, whenever it came and whether or not a wait lists it.
  const repeated = new Set([...dropped, ...followers.map(({ name }) => name)]);
  const awaited = new Set(
    run.history.filter(({ name }) => repeated.has(name)).flatMap(listedSignalsOf),
  );
  const beginMs = run.history.filter(isOutcome)[waitThreshold.round - 1]?.atMs ?? 0;
  for (const unread of waitThreshold.round < Infinity ? (run.signals ?? []) : []) {
    if (hasRule(version, 'ignoresStraySignals') && (unread.atMs || Infinity) < beginMs) continue;
    const isKept = !hasRule(version, 'ignoresStraySignals') || awaited.has(unread.name);
    const keptEffect = isKept ? `the unread signal "${unread.name}"` : undefined;
    followers.push({ name: '', undoneStep: waitThreshold.after, keptEffect, unread });
  }
  if (hasLostUnnamed(run.history) && effectThreshold.round < Infinity && !mayKeepResults)
    followers.push({
      name: '',
      undoneStep: effectThreshold.after,
      keptEffect: 'whatever a lost step may have done',
    });
  if (followsUndone && run.continuation !== undefined)
    followers.push({
      name: '',
      undoneStep: undefined,
      keptEffect: 'what it did before continueAsNew',
    });
  return followers;
}

function spansIn(history: readonly Entry[]): NameHistory[] {
  const spans = new Map<string, NameHistory>();
  const roundAt: number[] = [];
  let round = 0;
  for (const entry of history) {
    roundAt.push(round);
    const subject = isEffectNote(entry) ? entry.target : entry.name;
    if (subject) {
      const name = stepOf(subject);
      // A step has no entry for its beginning. `since` is the position in the history at which the
      // function asked for it, and `roundAt` converts that position to a round.
      const sinceRound = entry.since === undefined ? round : (roundAt[entry.since] ?? round);
      const span = spans.get(name) ?? newSpan(name);
      spans.set(name, span);
      if (span.entries.every(isEffectNote))
        span.askedRound = entry.name === '' ? round : sinceRound;
      span.entries.push(entry);
      span.beginRound = Math.min(span.beginRound, sinceRound);
      if (isOutcome(entry) && !isUndo(subject)) span.endRound = round;
    }
    if (isOutcome(entry)) round += 1;
  }
  return [...spans.values()];
}

function newSpan(name: string): NameHistory {
  return { name, entries: [], beginRound: Infinity, askedRound: Infinity, endRound: Infinity };
}

/** Whether a step may have begun, and nobody knows which. After a stop, only undos begin. */
function hasLostUnnamed(history: readonly Entry[]): boolean {
  const first = history.find((it) => isStop(it) || (it.kind === 'lost' && it.target === undefined));
  return first?.kind === 'lost';
}

function firstBegun(spans: readonly NameHistory[]): Threshold {
  return earliest(spans, ({ beginRound }) => beginRound);
}

function earliest(
  spans: readonly NameHistory[],
  roundOf: (span: NameHistory) => number,
): Threshold {
  let first: Threshold = { round: Infinity, after: undefined };
  for (const span of spans)
    if (roundOf(span) < first.round) first = { round: roundOf(span), after: span.name };
  return first;
}

/**
 * What a retry would keep of a step, call or child. A failed one runs again. But if it may have
 * taken effect, it reuses its idempotency key, so the external system would return the old effect.
 */
function resultIn({ name, entries }: NameHistory, account: EffectAccount): string | undefined {
  const { hasSucceeded, isIndeterminate, isUndone } = account;
  if (hasSucceeded && !isUndone) return `the result of "${name}"`;
  if (isIndeterminate && !isUndone) return `whatever "${name}" may have done`;
  const inChild = entries.findLast(({ kind }) => kind === 'child')?.kept;
  return inChild && `${inChild} in the child "${name}"`;
}

function signalIn({ name, entries }: NameHistory): string | undefined {
  const [first, last] = [entries[0], entries.at(-1)];
  if (last?.kind !== 'signal' || last.state !== 'done') return undefined;
  // A wait for several signals that has ended without one has timed out.
  const signal = first?.signals === undefined ? (first?.target ?? name) : last.target;
  return signal && `the signal "${signal}"`;
}
