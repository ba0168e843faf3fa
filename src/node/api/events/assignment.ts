// The work of `consume` on one partition, under one claim. Positions are kept by hash, so a key
// whose handler is slow or has failed stays behind while the others go on
// (docs/internals/sessions-and-feeds.md#attempts).

import { must } from '../../../base/assert.ts';
import { errorText } from '../../../base/error-text.ts';
import {
  advance,
  evenSpans,
  only,
  overlay,
  type Spans,
  spanAt,
  update,
} from '../../../base/hash-spans.ts';
import { nextTurn } from '../../../base/sleep.ts';
import { cursorGone } from '../../../typed/service/consumers.ts';
import { deliveryLimits, hashRange } from '../../../typed/service/deliveries.ts';
import { passGaps, type Stretch } from '../../../typed/service/marks.ts';
import {
  batchOf,
  failureOf,
  type HandlerAttempt,
  stretchOf,
  type Task,
  waitingHashes,
} from './attempts.ts';
import {
  type Assignment,
  free,
  leaveQueue,
  pause,
  tryReserve,
  unreserve,
  wake,
} from './handler-pool.ts';
import { contentOf, placeOf } from './items.ts';
import { retryPauseMs } from './journals.ts';
import { busyMs, holdsClaim, type ReadPage, readPage, turnMsOf } from './subscription.ts';

/** A page, read from where the keys are that may go on. */
interface Look {
  /** The consumer as the partition knows it. */
  readonly state: ReadPage;
  readonly page: ReadPage;
  /** 1 for the hashes whose records are in the page. */
  readonly open: Spans;
  readonly tasks: readonly Task[];
}

const beyondAll = Number.MAX_SAFE_INTEGER;
const lostText = 'its process has died, or lost the claim, whenever it was delivered';

/** Ends when nothing is left to do for now, and its handlers have ended. */
export async function runAssignment(assignment: Assignment): Promise<void> {
  const { pool, running } = assignment;
  try {
    while (!pool.stopping.aborted && (await tryRound(assignment))) unreserve(assignment);
  } finally {
    unreserve(assignment);
    try {
      await finish(assignment);
    } finally {
      while (running.size > 0) await pause(assignment, Number.POSITIVE_INFINITY);
    }
  }
}

/** Reads a page, and begins its records for one turn. @returns whether the assignment goes on */
async function tryRound(assignment: Assignment): Promise<boolean> {
  const { subscription } = assignment.pool;
  const { alarms, access } = subscription;
  // Local answers never wait, and many of them in a row would block the node.
  await nextTurn(access.owner.timing.clock);
  const look = await lookAt(assignment);
  if (look === undefined) return false;
  const wanted = batchOf(look.tasks, look.page, timeMsOf(assignment, look.page));
  const [first] = wanted;
  if (first === undefined) {
    pass(assignment, look, look.page);
    return await tryIdle(assignment, look);
  }
  const state = (await tryAwaitPlace(assignment, first))
    ? await claimed(assignment, wanted)
    : undefined;
  if (state === undefined) {
    alarms.ring(assignment.range);
    return false;
  }
  // Another runner may have been here since the page was read, or have lost its claim just now.
  const batch = batchOf(wanted, state, timeMsOf(assignment, state));
  if (batch[0]?.isSuspect !== first.isSuspect) return true;
  await dispatch(assignment, batch, state);
  pass(assignment, look, state);
  return true;
}

/** Undefined if the range has changed, or another runner has the claim. @throws CURSOR_GONE */
async function lookAt(assignment: Assignment): Promise<Look | undefined> {
  const { pool, range, done, running, failures } = assignment;
  const { subscription } = pool;
  const { alarms, access } = subscription;
  assignment.isRung = false;
  const state = await stateOf(assignment);
  if (state === undefined) {
    alarms.ring(range);
    return undefined;
  }
  alarms.ringAfter(range, state.index);
  const claimedMs = busyMs(access, state, assignment.runner);
  if (claimedMs > 0) {
    alarms.ringIn(range, Math.max(retryPauseMs, claimedMs));
    return undefined;
  }
  overlay(done, range, state.positions, Math.max);
  const timeMs = timeMsOf(assignment, state);
  const failing = state.deliveries?.failures ?? [];
  const dueMs = Math.min(...failing.flatMap((it) => (it.dueMs > timeMs ? it.dueMs : [])));
  if (Number.isFinite(dueMs)) alarms.ringIn(range, dueMs - timeMs);
  const open = only(evenSpans(Number(hasRoom(assignment, state))), range);
  for (const { hash } of failing) advance(open, hashRange(hash), 1);
  close(open, [...running.keys(), ...failures.keys(), ...waitingHashes(state, timeMs)]);
  const ahead = only(done, range);
  overlay(ahead, range, open, (position, isOpen) => (isOpen ? position : beyondAll));
  const page = await readPage(subscription, range, 'records', ahead);
  if (page === undefined) {
    alarms.ring(range);
    return undefined;
  }
  const tasks = page.records
    .map((record) => ({ record, ...placeOf(access, page, record) }))
    .filter(({ hash }) => spanAt(open, hash).value > 0);
  return { state, page, open, tasks };
}

/** @throws CURSOR_GONE */
async function stateOf({ pool, range }: Assignment): Promise<ReadPage | undefined> {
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

/** Whether one more key may fall behind. Each is a part of the partition's header. */
function hasRoom({ running, failures }: Assignment, { deliveries }: ReadPage): boolean {
  const count = running.size + failures.size + (deliveries?.failures.length ?? 0);
  return count < deliveryLimits.keyCountMax;
}

function close(open: Spans, hashes: readonly number[]): void {
  for (const hash of hashes) update(open, hashRange(hash), () => 0);
}

/** Moves the hashes that nothing holds back up to the first record that is still to be begun. */
function pass(
  assignment: Assignment,
  { page, open, tasks, state: read }: Look,
  state: ReadPage,
): void {
  const { range, done, running, failures } = assignment;
  close(open, [
    ...running.keys(),
    ...failures.keys(),
    ...waitingHashes(state, timeMsOf(assignment, state)),
  ]);
  const next = tasks.find(({ hash, record }) => {
    const known = [done, page.positions, state.positions].map((spans) => spanAt(spans, hash).value);
    return spanAt(open, hash).value > 0 && record.position > Math.max(...known);
  });
  const through = next === undefined ? page.through : next.record.position - 1;
  overlay(done, range, open, (position, isOpen) =>
    isOpen ? Math.max(position, through) : position,
  );
  passGaps(done, page.leaps);
  assignment.isAhead ||= JSON.stringify(done) !== JSON.stringify(read.positions);
}

/** After a page with nothing to begin. @returns whether the assignment goes on */
async function tryIdle(assignment: Assignment, { page }: Look): Promise<boolean> {
  if (page.isLast && assignment.running.size === 0) return false;
  if (page.isLast) await pause(assignment, reportAtMs(assignment));
  await reportIfDue(assignment);
  return true;
}

/** An assignment that only waits gives up its claim, because another node may have a place. */
async function tryAwaitPlace(
  assignment: Assignment,
  { isSuspect }: HandlerAttempt,
): Promise<boolean> {
  while (!tryReserve(assignment, isSuspect)) {
    if (
      assignment.pool.stopping.aborted ||
      (assignment.hasClaimed && assignment.running.size === 0)
    )
      return false;
    await pause(assignment, reportAtMs(assignment));
    await reportIfDue(assignment);
  }
  return true;
}

/**
 * The state once the assignment has the only claim, which covers the batch; undefined if it has
 * not.
 */
async function claimed(
  assignment: Assignment,
  batch: readonly HandlerAttempt[],
): Promise<ReadPage | undefined> {
  const { fromHash, endHash } = assignment.range;
  const stretches = batch.map(stretchOf);
  const { after } = must(stretches[0], 'a batch has a record');
  const { through } = must(stretches.at(-1), 'a batch has a record');
  assignment.hasClaimed = true;
  await exchange(assignment, {
    taken: batch.length === 1 ? stretches : [{ fromHash, endHash, after, through }],
  });
  const state = await stateOf(assignment);
  if (state === undefined || holdsClaim(state, assignment.runner)) return state;
  // If this node's clock is ahead, the other claim only seems to have run out.
  unreserve(assignment);
  await assignment.pool.subscription.journals.pause(retryPauseMs);
  return undefined;
}

/** Begins records in their order, one of a key at a time, until all are begun or the turn ends. */
async function dispatch(
  assignment: Assignment,
  batch: readonly HandlerAttempt[],
  state: ReadPage,
): Promise<void> {
  const { pool, running, failures } = assignment;
  const endMs = nowMs(assignment) + turnMsOf(pool.subscription);
  const failing = new Set(state.deliveries?.failures.map(({ hash }) => hash));
  const mayBegin = ({ hash }: HandlerAttempt): boolean =>
    !running.has(hash) && !failures.has(hash) && (failing.has(hash) || hasRoom(assignment, state));
  const pending = [...batch];
  while (!pool.stopping.aborted && nowMs(assignment) < endMs) {
    const at = pending.findIndex(mayBegin);
    const next = pending[at];
    if (next !== undefined && tryReserve(assignment, next.isSuspect)) {
      pending.splice(at, 1);
      void handle(assignment, next);
      continue;
    }
    if (next === undefined) leaveQueue(assignment);
    if (
      next === undefined &&
      (running.size === 0 || pending.every(({ hash }) => failures.has(hash)))
    )
      return;
    await pause(assignment, endMs);
  }
}

/** Runs one attempt in the place that the assignment has reserved. Never rejects. */
async function handle(assignment: Assignment, task: HandlerAttempt): Promise<void> {
  const { pool, done, running, failures } = assignment;
  const { record, hash, id, attempt } = task;
  const place = must(assignment.place, 'the shift has reserved a place');
  const isRun = !task.isFatal || attempt <= pool.attempts;
  assignment.place = undefined;
  running.set(hash, stretchOf(task));
  advance(done, hashRange(hash), record.position - 1);
  let item: object | undefined;
  try {
    item = { ...contentOf(record, id), attempt };
    if (!isRun) throw new Error(lostText);
    await pool.handler(item);
    advance(done, hashRange(hash), record.position);
  } catch (error) {
    failures.set(hash, failureOf(pool, task, { error: errorText(error), isRun }));
    pool.report(error, item);
  }
  running.delete(hash);
  assignment.isAhead = true;
  free(pool, place);
  wake(assignment);
}

/** When the assignment must write, although it takes nothing new. */
function reportAtMs({ pool, hasClaimed, failures, isAhead, writtenAtMs }: Assignment): number {
  if (!hasClaimed) return Number.POSITIVE_INFINITY;
  if (failures.size > 0) return 0;
  return writtenAtMs + (isAhead ? turnMsOf(pool.subscription) : pool.subscription.leaseMs / 3);
}

async function reportIfDue(assignment: Assignment): Promise<void> {
  if (nowMs(assignment) >= reportAtMs(assignment)) await exchange(assignment, {});
}

/** Renews the claim until the handlers have ended, and then ends it. */
async function finish(assignment: Assignment): Promise<void> {
  while (assignment.running.size > 0) {
    await pause(assignment, reportAtMs(assignment));
    if (assignment.running.size > 0) await reportIfDue(assignment);
  }
  while (assignment.failures.size > deliveryLimits.reportedCountMax) await exchange(assignment, {});
  if (assignment.hasClaimed || assignment.isAhead) await exchange(assignment, { isLast: true });
}

async function exchange(
  assignment: Assignment,
  {
    taken = [],
    isLast = false,
  }: { readonly taken?: readonly Stretch[]; readonly isLast?: boolean },
): Promise<void> {
  const { pool, range, runner } = assignment;
  const { journals, leaseMs } = pool.subscription;
  const failures = [...assignment.failures.values()].slice(0, deliveryLimits.reportedCountMax);
  assignment.writtenAtMs = nowMs(assignment);
  assignment.isAhead = false;
  await journals.report(range, {
    ...{ kind: 'exchange', name: pool.name, runner, leaseMs: isLast ? 0 : leaseMs, failures },
    positions: only(assignment.done, range),
    taken: [...assignment.running.values(), ...taken],
  });
  for (const { hash } of failures) assignment.failures.delete(hash);
}
