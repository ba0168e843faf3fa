// Runs the application's handler of `consume` for the events of one partition; that work is an
// "assignment". A partition stores its events as records in a journal, each with a rising position
// and the hash of its key. The records of one hash are handled one at a time, in order, and those
// of different hashes concurrently.
//
// Several processes may run the same consumer. So an assignment first takes a "claim", a lease in
// the partition's log, under its id (`runner`). Each round reads a page of records, takes or renews
// the claim, and starts handlers as slots in the handler pool become free. The same log entry that
// renews the claim stores the progress and the failures.
//
// Progress is a position for each hash (`Spans` map ranges of hashes to numbers), so a key whose
// handler is slow or has failed stays behind while the others continue. An assignment that cannot
// go on ends, and marks its range as due (`alarms.ts`) to have it read again now, after a delay, or
// after the partition's next entry (docs/internals/sessions-and-feeds.md#attempts).

import { must } from '../../base/assert.ts';
import { errorText } from '../../base/error-text.ts';
import {
  advance,
  overlay,
  restrictedTo,
  type Spans,
  spanAt,
  uniformSpans,
  update,
} from '../../base/hash-spans.ts';
import { nextTurn } from '../../base/sleep.ts';
import { cursorGone } from '../../services/service/consumers.ts';
import { deliveryLimits, hashRange } from '../../services/service/deliveries.ts';
import { type PositionRange, passGaps } from '../../services/service/journal-watermarks.ts';
import {
  batchOf,
  failureOf,
  type HandlerAttempt,
  positionRangeOf,
  type Task,
  waitingHashes,
} from './attempts.ts';
import {
  type Assignment,
  freeSlot,
  leaveQueue,
  releaseReservedSlot,
  tryReserveSlot,
  waitUntilWoken,
  wake,
} from './handler-pool.ts';
import { contentOf, hashAndIdOf } from './items.ts';
import { retryPauseMs } from './journals.ts';
import {
  holdsClaim,
  otherClaimsRemainingMs,
  type ReadPage,
  readPage,
  turnMsOf,
} from './subscription.ts';

/**
 * What one iteration of an assignment (`tryRound`) reads: the records of the keys that may proceed.
 */
interface Round {
  /** The consumer's positions, claims and failures, as the partition has stored them. */
  readonly state: ReadPage;
  readonly page: ReadPage;
  /** 1 for the hashes whose records are in the page. */
  readonly open: Spans;
  readonly tasks: readonly Task[];
}

const positionBeyondAll = Number.MAX_SAFE_INTEGER;
const lostClaimText = 'its process has died, or lost the claim, whenever it was delivered';

/** Ends when the partition has nothing more to do for now, and all handlers have ended. */
export async function runAssignment(assignment: Assignment): Promise<void> {
  const { pool, running } = assignment;
  try {
    while (!pool.stopping.aborted && (await tryRound(assignment))) releaseReservedSlot(assignment);
  } finally {
    releaseReservedSlot(assignment);
    try {
      await finish(assignment);
    } finally {
      while (running.size > 0) await waitUntilWoken(assignment, Number.POSITIVE_INFINITY);
    }
  }
}

/**
 * Reads a page, and starts handlers for its records for at most `turnMsOf`.
 *
 * @returns whether the assignment continues
 */
async function tryRound(assignment: Assignment): Promise<boolean> {
  const { subscription } = assignment.pool;
  const { alarms, access } = subscription;
  // Yields to the event loop: local reads never wait, so many in a row would block the node.
  await nextTurn(access.owner.timing.clock);
  const round = await readRound(assignment);
  if (round === undefined) return false;
  const candidates = batchOf(round.tasks, round.page, timeMsOf(assignment, round.page));
  const [first] = candidates;
  if (first === undefined) {
    advanceDone(assignment, round, round.page);
    return await waitWhileIdle(assignment, round);
  }
  const state = (await tryAwaitSlot(assignment, first))
    ? await claimBatch(assignment, candidates)
    : undefined;
  if (state === undefined) {
    alarms.markDue(assignment.range);
    return false;
  }
  // Since the page was read, another runner may have handled some of these records, or have lost
  // its claim on them, which counts as an attempt. So the batch is chosen again.
  const batch = batchOf(candidates, state, timeMsOf(assignment, state));
  // A suspect is a record under which claims have repeatedly run out, so its handler may be what
  // kills the process (`attempts.ts`). The slot was reserved either for a suspect or for an
  // ordinary record. If the batch now begins with the other sort, or is empty, begin a new round.
  if (batch[0]?.isSuspect !== first.isSuspect) return true;
  await dispatch(assignment, batch, state);
  advanceDone(assignment, round, state);
  return true;
}

/**
 * @returns undefined if the range has changed, or another runner has the claim
 * @throws CURSOR_GONE
 */
async function readRound(assignment: Assignment): Promise<Round | undefined> {
  const { pool, range, done, running, failures } = assignment;
  const { subscription } = pool;
  const { alarms, access } = subscription;
  assignment.isRung = false;
  const state = await readConsumerState(assignment);
  if (state === undefined) {
    alarms.markDue(range);
    return undefined;
  }
  alarms.markDueAfter(range, state.index);
  const claimedMs = otherClaimsRemainingMs(access, state, assignment.runner);
  if (claimedMs > 0) {
    alarms.markDueIn(range, Math.max(retryPauseMs, claimedMs));
    return undefined;
  }
  overlay(done, range, state.positions, Math.max);
  const timeMs = timeMsOf(assignment, state);
  const failing = state.deliveries?.failures ?? [];
  const dueMs = Math.min(...failing.flatMap((it) => (it.dueMs > timeMs ? it.dueMs : [])));
  if (Number.isFinite(dueMs)) alarms.markDueIn(range, dueMs - timeMs);
  // `open` is 1 for the hashes whose records may be delivered in this round. Any key that is
  // started may fall behind, and only so many may. At that limit, only the keys that have failed
  // before are open, because they are behind already. A key is never open while its handler runs,
  // while its failure is not yet stored, or while it waits for its next attempt.
  const open = restrictedTo(uniformSpans(Number(mayAnotherKeyLag(assignment, state))), range);
  for (const { hash } of failing) advance(open, hashRange(hash), 1);
  closeHashes(open, [...running.keys(), ...failures.keys(), ...waitingHashes(state, timeMs)]);
  // The hashes that are not open get a position beyond all records, so the page has none of theirs.
  const skipThrough = restrictedTo(done, range);
  overlay(skipThrough, range, open, (position, isOpen) => (isOpen ? position : positionBeyondAll));
  const page = await readPage(subscription, range, 'records', skipThrough);
  if (page === undefined) {
    alarms.markDue(range);
    return undefined;
  }
  const tasks = page.records
    .map((record) => ({ record, ...hashAndIdOf(access, page, record) }))
    .filter(({ hash }) => spanAt(open, hash).value > 0);
  return { state, page, open, tasks };
}

/** @throws CURSOR_GONE */
async function readConsumerState({ pool, range }: Assignment): Promise<ReadPage | undefined> {
  const state = await readPage(pool.subscription, range, 'probe');
  if (state !== undefined && state.claims === undefined)
    throw cursorGone('removed', pool.name).toError(false);
  return state;
}

function timeMsOf({ pool }: Assignment, { timeMs }: ReadPage): number {
  return Math.max(timeMs, pool.subscription.access.owner.timeMs());
}

function nowMs({ pool }: Assignment): number {
  return pool.subscription.access.owner.timing.clock.monotonicMs();
}

/**
 * Whether one more key may fall behind the others. The number is bounded, because each such key
 * takes space in the header of the partition's journal.
 */
function mayAnotherKeyLag({ running, failures }: Assignment, { deliveries }: ReadPage): boolean {
  const count = running.size + failures.size + (deliveries?.failures.length ?? 0);
  return count < deliveryLimits.keyCountMax;
}

function closeHashes(open: Spans, hashes: readonly number[]): void {
  for (const hash of hashes) update(open, hashRange(hash), () => 0);
}

/**
 * Advances `done`, the position up to which each hash is handled, over the part of the page that
 * needs no more work. Without this, hashes that have no records would never advance. It covers the
 * open hashes that have neither a running handler nor a failure, and stops before the first of
 * their records whose handler has not been started yet.
 */
function advanceDone(
  assignment: Assignment,
  { page, open, tasks, state: stateAtRead }: Round,
  state: ReadPage,
): void {
  const { range, done, running, failures } = assignment;
  closeHashes(open, [
    ...running.keys(),
    ...failures.keys(),
    ...waitingHashes(state, timeMsOf(assignment, state)),
  ]);
  const next = tasks.find(({ hash, record }) => {
    const handledPositions = [done, page.positions, state.positions].map(
      (spans) => spanAt(spans, hash).value,
    );
    return spanAt(open, hash).value > 0 && record.position > Math.max(...handledPositions);
  });
  const through = next === undefined ? page.through : next.record.position - 1;
  overlay(done, range, open, (position, isOpen) =>
    isOpen ? Math.max(position, through) : position,
  );
  // `leaps` are gaps in the journal's positions: skipping them loses no record.
  passGaps(done, page.leaps);
  // `isAhead`: there is progress that the partition has not stored yet.
  assignment.isAhead ||= JSON.stringify(done) !== JSON.stringify(stateAtRead.positions);
}

/**
 * Waits for running handlers after a page that had no record to start.
 *
 * @returns whether the assignment continues
 */
async function waitWhileIdle(assignment: Assignment, { page }: Round): Promise<boolean> {
  if (page.isLast && assignment.running.size === 0) return false;
  if (page.isLast) await waitUntilWoken(assignment, reportAtMs(assignment));
  await reportIfDue(assignment);
  return true;
}

/**
 * Waits for a free slot in the handler pool. An assignment that holds a claim but runs no handler
 * does not wait: it gives up the claim, because another node may have a free slot.
 */
async function tryAwaitSlot(
  assignment: Assignment,
  { isSuspect }: HandlerAttempt,
): Promise<boolean> {
  while (!tryReserveSlot(assignment, isSuspect)) {
    const holdsIdleClaim = assignment.hasClaimed && assignment.running.size === 0;
    if (assignment.pool.stopping.aborted || holdsIdleClaim) return false;
    await waitUntilWoken(assignment, reportAtMs(assignment));
    await reportIfDue(assignment);
  }
  return true;
}

/**
 * Claims the partition for the records of the batch.
 *
 * @returns the consumer's state after the claim; undefined if the range has changed, or the
 *   assignment does not hold the only claim
 */
async function claimBatch(
  assignment: Assignment,
  batch: readonly HandlerAttempt[],
): Promise<ReadPage | undefined> {
  const { fromHash, endHash } = assignment.range;
  const positionRanges = batch.map(positionRangeOf);
  const { after } = must(positionRanges[0], 'a batch has a record');
  const { through } = must(positionRanges.at(-1), 'a batch has a record');
  assignment.hasClaimed = true;
  await writeProgress(assignment, {
    taken: batch.length === 1 ? positionRanges : [{ fromHash, endHash, after, through }],
  });
  const state = await readConsumerState(assignment);
  if (state === undefined || holdsClaim(state, assignment.runner)) return state;
  // The claim has failed, although no other seemed to be in force. If this node's clock is ahead,
  // another runner's claim only seems to have run out, and the pause keeps this node from trying
  // again at once.
  releaseReservedSlot(assignment);
  await assignment.pool.subscription.journals.pause(retryPauseMs);
  return undefined;
}

/**
 * Starts handlers in the order of the records, at most one for each key, until all are started or
 * `turnMsOf` has elapsed.
 */
async function dispatch(
  assignment: Assignment,
  batch: readonly HandlerAttempt[],
  state: ReadPage,
): Promise<void> {
  const { pool, running, failures } = assignment;
  const endMs = nowMs(assignment) + turnMsOf(pool.subscription);
  const failing = new Set(state.deliveries?.failures.map(({ hash }) => hash));
  const mayBegin = ({ hash }: HandlerAttempt): boolean =>
    !running.has(hash) &&
    !failures.has(hash) &&
    (failing.has(hash) || mayAnotherKeyLag(assignment, state));
  const pending = [...batch];
  while (!pool.stopping.aborted && nowMs(assignment) < endMs) {
    const at = pending.findIndex(mayBegin);
    const next = pending[at];
    if (next !== undefined && tryReserveSlot(assignment, next.isSuspect)) {
      pending.splice(at, 1);
      void handle(assignment, next);
      continue;
    }
    if (next === undefined) {
      leaveQueue(assignment);
      if (running.size === 0 || pending.every(({ hash }) => failures.has(hash))) return;
    }
    await waitUntilWoken(assignment, endMs);
  }
}

/** Runs one attempt in the slot that the assignment has reserved. Never rejects. */
async function handle(assignment: Assignment, task: HandlerAttempt): Promise<void> {
  const { pool, done, running, failures } = assignment;
  const { record, hash, id, attempt } = task;
  const slot = must(assignment.place, 'the assignment has reserved a place');
  // `isFatal`: a claim has run out even when this record was the only one taken. Once such a record
  // has used up its attempts, it fails without being run, since it might kill the process again.
  const shouldRun = !task.isFatal || attempt <= pool.attempts;
  assignment.place = undefined;
  running.set(hash, positionRangeOf(task));
  advance(done, hashRange(hash), record.position - 1);
  let item: object | undefined;
  try {
    item = { ...contentOf(record, id), attempt };
    if (!shouldRun) throw new Error(lostClaimText);
    await pool.handler(item);
    advance(done, hashRange(hash), record.position);
  } catch (error) {
    failures.set(hash, failureOf(pool, task, { error: errorText(error), isRun: shouldRun }));
    pool.report(error, item);
  }
  running.delete(hash);
  assignment.isAhead = true;
  freeSlot(pool, slot);
  wake(assignment);
}

/**
 * When the assignment must write even if it takes no new records: to report failures and progress,
 * or to renew its claim.
 */
function reportAtMs({ pool, hasClaimed, failures, isAhead, writtenAtMs }: Assignment): number {
  if (!hasClaimed) return Number.POSITIVE_INFINITY;
  if (failures.size > 0) return 0;
  return writtenAtMs + (isAhead ? turnMsOf(pool.subscription) : pool.subscription.leaseMs / 3);
}

async function reportIfDue(assignment: Assignment): Promise<void> {
  if (nowMs(assignment) >= reportAtMs(assignment)) await writeProgress(assignment, {});
}

/** Renews the claim until the handlers have ended, and then gives the claim up. */
async function finish(assignment: Assignment): Promise<void> {
  while (assignment.running.size > 0) {
    await waitUntilWoken(assignment, reportAtMs(assignment));
    if (assignment.running.size > 0) await reportIfDue(assignment);
  }
  while (assignment.failures.size > deliveryLimits.reportedCountMax)
    await writeProgress(assignment, {});
  if (assignment.hasClaimed || assignment.isAhead)
    await writeProgress(assignment, { isLast: true });
}

/**
 * Writes the entry that acknowledges `done`, reports failures, and takes or renews the claim.
 * `taken` are the records that the claim is to cover; `isLast` ends the claim.
 */
async function writeProgress(
  assignment: Assignment,
  {
    taken = [],
    isLast = false,
  }: { readonly taken?: readonly PositionRange[]; readonly isLast?: boolean },
): Promise<void> {
  const { pool, range, runner } = assignment;
  const { journals, leaseMs } = pool.subscription;
  const failures = [...assignment.failures.values()].slice(0, deliveryLimits.reportedCountMax);
  assignment.writtenAtMs = nowMs(assignment);
  assignment.isAhead = false;
  await journals.report(range, {
    kind: 'exchange',
    name: pool.name,
    runner,
    leaseMs: isLast ? 0 : leaseMs,
    failures,
    positions: restrictedTo(assignment.done, range),
    taken: [...assignment.running.values(), ...taken],
  });
  for (const { hash } of failures) assignment.failures.delete(hash);
}
