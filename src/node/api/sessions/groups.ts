// Batches the exactly-once writes of several callers into a group. To make retries safe, a write
// belongs to a session, and the partition caches the response to each session's last write (the
// `receipt`). Doing that for every write would be expensive, so a group is one write of one
// session: one request, one receipt and one series of attempts (a `Submission`). Each caller keeps
// its own time limit, signal, index and result.
//
// After a split, the group's keys may belong to different partitions. So a group is "pinned": it
// takes effect only while the partition's key range is unchanged. Once it is certain that a group
// has had no effect and never will, its writes are sent again, in new groups.

import { isKommanderError } from '../../../base/errors.ts';
import { plainConstructor, type Unfinished } from '../../../base/plain-object.ts';
import type { ProposalInput } from '../../../ports/state-machine.ts';
import type { EntryLocation, Receipt, SessionOutcome } from '../../replica/index.ts';
import { proposalTimedOut, resultsThere, sessionExpired } from '../../replica/index.ts';
import type { RoutedCommit, WriteId, WriteRequest, WriteTrace } from '../../shared/index.ts';
import { aborted, unpackResults } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { OwnSession, SentGroup, SessionWrite } from '../state/sessions.ts';
import { Submission } from './retries.ts';
import { addCommands, firstStamp, releaseSession, takeSession } from './sessions.ts';

type Resend = (api: Api, call: SessionWrite) => void;

/**
 * Answers each of the calls, which are alike in partition, range and way of routing.
 * @param resend takes the calls if the group has had no effect
 */
export function writeTogether(
  api: Api,
  allCalls: readonly [SessionWrite, ...SessionWrite[]],
  resend: Resend,
): void {
  for (const call of allCalls) {
    const { signal } = call.write;
    if (signal?.aborted === true) call.fail(aborted(signal, false));
  }
  const calls = allCalls.filter(isWaiting);
  if (calls.length > 0) void new Group(api, allCalls[0], calls).run(resend);
}

class Group implements SentGroup {
  readonly #api: Api;
  /** Its destination stands for that of all calls. */
  readonly #first: SessionWrite;
  readonly #session: OwnSession;
  readonly #id: WriteId;
  readonly #submission: Submission;
  /** The calls whose commands are in the request. Some may have stopped waiting. */
  #calls: readonly SessionWrite[];
  /** The earliest and the latest deadline of the calls. */
  #nextDeadlineMs = Infinity;
  readonly #lastDeadlineMs: number = 0;
  readonly #signals = new Set<AbortSignal>();
  /**
   * Aborts the attempts once no caller waits. Undefined if no call has a signal, because then some
   * caller waits until the last deadline.
   */
  readonly #abortAttempts: AbortController | undefined;

  constructor(api: Api, first: SessionWrite, calls: readonly SessionWrite[]) {
    this.#api = api;
    this.#first = first;
    this.#calls = calls;
    for (const { write } of calls) {
      this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, write.deadlineMs);
      this.#lastDeadlineMs = Math.max(this.#lastDeadlineMs, write.deadlineMs);
      if (write.signal !== undefined) this.#signals.add(write.signal);
    }
    this.#abortAttempts = this.#signals.size > 0 ? new AbortController() : undefined;
    this.#session = takeSession(api, first);
    this.#id = { ...this.#session, stamp: firstStamp(api, first), fingerprint: 0 };
    this.#submission = new Submission(api, this.#request(), {
      to: first,
      rangeVersion: first.rangeVersion,
      mayForward: first.write.mayForward,
      isPinned: true,
      limits: {
        deadlineMs: this.#lastDeadlineMs,
        signal: this.#abortAttempts?.signal,
        trace: traceOfAll(calls),
        isUrgent: first.write.isUrgent,
      },
    });
  }

  /** Never rejects. */
  async run(resend: Resend): Promise<void> {
    const { sessions } = this.#api;
    const callCount = this.#calls.length;
    sessions.groups.add(this);
    const { groupedCounts } = sessions;
    const { partitionId } = this.#first;
    groupedCounts.set(partitionId, (groupedCounts.get(partitionId) ?? 0) + callCount);
    for (const signal of this.#signals) signal.addEventListener('abort', this);
    let failure: unknown;
    try {
      // Without a receipt for this write, the group was not applied. Otherwise the results come
      // from this node's state machine (`ownResults`), from the receipt, or else from the leader.
      const outcome = await this.#submission.send();
      const { receipt } = outcome;
      if (receipt?.id?.sequence !== this.#id.sequence) this.#checkNoEffect(outcome);
      else if (outcome.ownResults !== undefined || receipt.results !== undefined)
        this.#answerAll(outcome, receipt);
      else this.#answerAll(outcome, await this.#withResults(receipt));
    } catch (error) {
      failure = error;
      // The leader may allow smaller entries than this node does. Perhaps only one of the writes is
      // too large, so they are not failed together, but sent one by one below.
      const mayConcernOneWrite =
        isKommanderError(error, 'ENTRY_TOO_LARGE') && !error.mayHaveCommitted;
      if (!mayConcernOneWrite) for (const call of this.#calls) call.fail(error);
    }
    for (const signal of this.#signals) signal.removeEventListener('abort', this);
    sessions.groups.delete(this);
    const restCount = (groupedCounts.get(partitionId) ?? 0) - callCount;
    if (restCount > 0) groupedCounts.set(partitionId, restCount);
    else groupedCounts.delete(partitionId);
    releaseSession(this.#api, this.#first, this.#session, failure);
    for (const call of this.#calls) if (isWaiting(call)) resend(this.#api, call);
  }

  /** Fails the calls whose deadlines have passed. */
  expire(nowMs: number): void {
    // The last deadline is left to the submission, which then fails with a more specific error.
    if (nowMs < this.#nextDeadlineMs || nowMs >= this.#lastDeadlineMs) return;
    const submission = this.#submission;
    const isUnsent = submission.isUnsent();
    const error = isUnsent ? submission.whyUnsent() : proposalTimedOut(submission.partition);
    this.#nextDeadlineMs = Infinity;
    for (const call of this.#calls) {
      const { deadlineMs } = call.write;
      if (deadlineMs <= nowMs) call.fail(error);
      else this.#nextDeadlineMs = Math.min(this.#nextDeadlineMs, deadlineMs);
    }
    this.#dropFinishedCalls(isUnsent);
  }

  /** Listens to the signals of the calls. */
  handleEvent(): void {
    const isUnsent = this.#submission.isUnsent();
    for (const call of this.#calls) {
      const { signal } = call.write;
      if (isWaiting(call) && signal?.aborted === true) call.fail(aborted(signal, !isUnsent));
    }
    this.#dropFinishedCalls(isUnsent);
  }

  /**
   * Ends the attempts if no caller waits any more. If no attempt can have had an effect
   * (`isUnsent`), the callers that have left were told so, and their commands must be taken out of
   * the request.
   */
  #dropFinishedCalls(isUnsent: boolean): void {
    const waiting = this.#calls.filter(isWaiting);
    if (waiting.length === 0) this.#abortAttempts?.abort();
    else if (isUnsent && waiting.length < this.#calls.length) {
      this.#calls = waiting;
      this.#submission.amend(this.#request());
    }
  }

  #request(): WriteRequest {
    const commands: ProposalInput[] = [];
    for (const { write } of this.#calls) addCommands(commands, write);
    return { kind: 'write', id: this.#id, isBatch: false, commands };
  }

  /**
   * Checks that an outcome without a receipt means that the group had no effect. That is in doubt
   * if an earlier attempt may have succeeded (`wasUncertain`). Two things must then hold:
   * - The key range has changed (`hasMoved`), so no attempt can still take effect.
   * - Its receipt cannot have been evicted: the time at which the write began (`stamp`) is later
   *   than that of every evicted receipt (`forgottenStamp`).
   *
   * @throws SESSION_EXPIRED the receipt may have been evicted
   */
  #checkNoEffect({ forgottenStamp }: SessionOutcome): void {
    const { wasUncertain, hasMoved, partition } = this.#submission;
    if (wasUncertain && !(hasMoved && forgottenStamp < this.#id.stamp))
      throw sessionExpired(partition.id, 'the call took too long for sessionMs');
  }

  /** Asks the leader for the results of each call, which may not fit into one frame together. */
  async #withResults(receipt: Receipt): Promise<Receipt> {
    const { partition } = this.#submission;
    const limits = { deadlineMs: this.#lastDeadlineMs, signal: this.#abortAttempts?.signal };
    const count = this.#calls.reduce((sum, { write }) => sum + write.payloads.length, 0);
    const resultsRequest = { id: this.#id, count, limits };
    return {
      ...receipt,
      results: await resultsThere(this.#api.replicas, partition, resultsRequest),
    };
  }

  #answerAll(
    { ownResults, isRecalled }: SessionOutcome,
    { place, results: packed }: Receipt,
  ): void {
    const { machine } = this.#submission.partition;
    // The receipt has the index and timestamp of the group's last command. Those of each call are
    // counted back from there.
    let laterCount = 0;
    for (const { write } of this.#calls) laterCount += write.payloads.length;
    let end = 0;
    for (const call of this.#calls) {
      const { payloads, isBatch } = call.write;
      const start = end;
      end += payloads.length;
      laterCount -= payloads.length;
      const commit: Unfinished<RoutedCommit> = new GroupedCommit(place, laterCount, isRecalled);
      try {
        if (ownResults === undefined) {
          const results = unpackResults(machine, packed?.slice(start, end), commit);
          commit.result = isBatch ? results : results[0];
        } else commit.result = isBatch ? ownResults.slice(start, end) : ownResults[start];
        call.succeed(commit);
      } catch (error) {
        call.fail(error);
      }
    }
  }
}

function isWaiting({ isAnswered }: SessionWrite): boolean {
  return !isAnswered;
}

const GroupedCommit = plainConstructor(function (
  this: Unfinished<RoutedCommit>,
  { partitionId, index, term, timestamp }: EntryLocation,
  laterCount: number,
  repeated: boolean,
) {
  this.partitionId = partitionId;
  this.index = index - laterCount;
  this.term = term;
  this.timestamp = timestamp - laterCount;
  this.result = undefined;
  this.repeated = repeated;
});

/** Reports the steps of a group to the spans of those calls that still wait. */
function traceOfAll(calls: readonly SessionWrite[]): WriteTrace | undefined {
  const traced = calls.filter(({ write }) => write.trace !== undefined);
  if (traced.length === 0) return undefined;
  const notifyAll = (step: (trace: WriteTrace) => void): void => {
    for (const { write, isAnswered } of traced) if (write.trace && !isAnswered) step(write.trace);
  };
  return {
    routed: (partitionId) => notifyAll((trace) => trace.routed(partitionId)),
    forwarded: (peer) => notifyAll((trace) => trace.forwarded(peer)),
    appended: (index, term) => notifyAll((trace) => trace.appended(index, term)),
    attemptFailed: (error) => notifyAll((trace) => trace.attemptFailed(error)),
    // Each call ends its own span.
    succeed() {},
    fail() {},
  };
}
