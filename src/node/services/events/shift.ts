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
import { passLeaps, type Stretch } from '../../../typed/service/marks.ts';
import {
  type Attempt,
  batchOf,
  failureOf,
  stretchOf,
  type Task,
  waitingHashes,
} from './attempts.ts';
import { free, leaveQueue, pause, type Shift, tryReserve, unreserve, wake } from './crew.ts';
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
export async function runShift(shift: Shift): Promise<void> {
  const { crew, running } = shift;
  try {
    while (!crew.stopping.aborted && (await tryRound(shift))) unreserve(shift);
  } finally {
    unreserve(shift);
    try {
      await finish(shift);
    } finally {
      while (running.size > 0) await pause(shift, Number.POSITIVE_INFINITY);
    }
  }
}

/** Reads a page, and begins its records for one turn. @returns whether the shift goes on */
async function tryRound(shift: Shift): Promise<boolean> {
  const { subscription } = shift.crew;
  const { alarms, access } = subscription;
  // Local answers never wait, and many of them in a row would block the node.
  await nextTurn(access.owner.timing.clock);
  const look = await lookAt(shift);
  if (look === undefined) return false;
  const wanted = batchOf(look.tasks, look.page, timeMsOf(shift, look.page));
  const [first] = wanted;
  if (first === undefined) {
    pass(shift, look, look.page);
    return await tryIdle(shift, look);
  }
  const state = (await tryAwaitPlace(shift, first)) ? await claimed(shift, wanted) : undefined;
  if (state === undefined) {
    alarms.ring(shift.range);
    return false;
  }
  // Another runner may have been here since the page was read, or have lost its claim just now.
  const batch = batchOf(wanted, state, timeMsOf(shift, state));
  if (batch[0]?.isSuspect !== first.isSuspect) return true;
  await dispatch(shift, batch, state);
  pass(shift, look, state);
  return true;
}

/** Undefined if the range has changed, or another runner has the claim. @throws CURSOR_GONE */
async function lookAt(shift: Shift): Promise<Look | undefined> {
  const { crew, range, done, running, failures } = shift;
  const { subscription } = crew;
  const { alarms, access } = subscription;
  shift.isRung = false;
  const state = await stateOf(shift);
  if (state === undefined) {
    alarms.ring(range);
    return undefined;
  }
  alarms.ringAfter(range, state.index);
  const claimedMs = busyMs(access, state, shift.runner);
  if (claimedMs > 0) {
    alarms.ringIn(range, Math.max(retryPauseMs, claimedMs));
    return undefined;
  }
  overlay(done, range, state.positions, Math.max);
  const timeMs = timeMsOf(shift, state);
  const failing = state.deliveries?.failures ?? [];
  const dueMs = Math.min(...failing.flatMap((it) => (it.dueMs > timeMs ? it.dueMs : [])));
  if (Number.isFinite(dueMs)) alarms.ringIn(range, dueMs - timeMs);
  const open = only(evenSpans(Number(hasRoom(shift, state))), range);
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
async function stateOf({ crew, range }: Shift): Promise<ReadPage | undefined> {
  const state = await readPage(crew.subscription, range, 'probe');
  if (state !== undefined && state.claims === undefined)
    throw cursorGone('removed', crew.name).toError(false);
  return state;
}

function timeMsOf({ crew }: Shift, { timeMs }: ReadPage): number {
  return Math.max(timeMs, crew.subscription.access.owner.timeMs());
}

function nowMs({ crew }: Shift): number {
  return crew.subscription.access.owner.timing.clock.monotonicMs();
}

/** Whether one more key may fall behind. Each is a part of the partition's header. */
function hasRoom({ running, failures }: Shift, { deliveries }: ReadPage): boolean {
  const count = running.size + failures.size + (deliveries?.failures.length ?? 0);
  return count < deliveryLimits.keyCountMax;
}

function close(open: Spans, hashes: readonly number[]): void {
  for (const hash of hashes) update(open, hashRange(hash), () => 0);
}

/** Moves the hashes that nothing holds back up to the first record that is still to be begun. */
function pass(shift: Shift, { page, open, tasks, state: read }: Look, state: ReadPage): void {
  const { range, done, running, failures } = shift;
  close(open, [
    ...running.keys(),
    ...failures.keys(),
    ...waitingHashes(state, timeMsOf(shift, state)),
  ]);
  const next = tasks.find(({ hash, record }) => {
    const known = [done, page.positions, state.positions].map((spans) => spanAt(spans, hash).value);
    return spanAt(open, hash).value > 0 && record.position > Math.max(...known);
  });
  const through = next === undefined ? page.through : next.record.position - 1;
  overlay(done, range, open, (position, isOpen) =>
    isOpen ? Math.max(position, through) : position,
  );
  passLeaps(done, page.leaps);
  shift.isAhead ||= JSON.stringify(done) !== JSON.stringify(read.positions);
}

/** After a page with nothing to begin. @returns whether the shift goes on */
async function tryIdle(shift: Shift, { page }: Look): Promise<boolean> {
  if (page.isLast && shift.running.size === 0) return false;
  if (page.isLast) await pause(shift, reportAtMs(shift));
  await reportIfDue(shift);
  return true;
}

/** A shift that only waits gives up its claim, because another node may have a place. */
async function tryAwaitPlace(shift: Shift, { isSuspect }: Attempt): Promise<boolean> {
  while (!tryReserve(shift, isSuspect)) {
    if (shift.crew.stopping.aborted || (shift.hasClaimed && shift.running.size === 0)) return false;
    await pause(shift, reportAtMs(shift));
    await reportIfDue(shift);
  }
  return true;
}

/** The state once the shift has the only claim, which covers the batch; undefined if it has not. */
async function claimed(shift: Shift, batch: readonly Attempt[]): Promise<ReadPage | undefined> {
  const { fromHash, endHash } = shift.range;
  const stretches = batch.map(stretchOf);
  const { after } = must(stretches[0], 'a batch has a record');
  const { through } = must(stretches.at(-1), 'a batch has a record');
  shift.hasClaimed = true;
  await exchange(shift, {
    taken: batch.length === 1 ? stretches : [{ fromHash, endHash, after, through }],
  });
  const state = await stateOf(shift);
  if (state === undefined || holdsClaim(state, shift.runner)) return state;
  // If this node's clock is ahead, the other claim only seems to have run out.
  unreserve(shift);
  await shift.crew.subscription.journals.pause(retryPauseMs);
  return undefined;
}

/** Begins records in their order, one of a key at a time, until all are begun or the turn ends. */
async function dispatch(shift: Shift, batch: readonly Attempt[], state: ReadPage): Promise<void> {
  const { crew, running, failures } = shift;
  const endMs = nowMs(shift) + turnMsOf(crew.subscription);
  const failing = new Set(state.deliveries?.failures.map(({ hash }) => hash));
  const mayBegin = ({ hash }: Attempt): boolean =>
    !running.has(hash) && !failures.has(hash) && (failing.has(hash) || hasRoom(shift, state));
  const pending = [...batch];
  while (!crew.stopping.aborted && nowMs(shift) < endMs) {
    const at = pending.findIndex(mayBegin);
    const next = pending[at];
    if (next !== undefined && tryReserve(shift, next.isSuspect)) {
      pending.splice(at, 1);
      void handle(shift, next);
      continue;
    }
    if (next === undefined) leaveQueue(shift);
    if (
      next === undefined &&
      (running.size === 0 || pending.every(({ hash }) => failures.has(hash)))
    )
      return;
    await pause(shift, endMs);
  }
}

/** Runs one attempt in the place that the shift has reserved. Never rejects. */
async function handle(shift: Shift, task: Attempt): Promise<void> {
  const { crew, done, running, failures } = shift;
  const { record, hash, id, attempt } = task;
  const place = must(shift.place, 'the shift has reserved a place');
  const isRun = !task.isFatal || attempt <= crew.attempts;
  shift.place = undefined;
  running.set(hash, stretchOf(task));
  advance(done, hashRange(hash), record.position - 1);
  let item: object | undefined;
  try {
    item = { ...contentOf(record, id), attempt };
    if (!isRun) throw new Error(lostText);
    await crew.handler(item);
    advance(done, hashRange(hash), record.position);
  } catch (error) {
    failures.set(hash, failureOf(crew, task, { error: errorText(error), isRun }));
    crew.report(error, item);
  }
  running.delete(hash);
  shift.isAhead = true;
  free(crew, place);
  wake(shift);
}

/** When the shift must write, although it takes nothing new. */
function reportAtMs({ crew, hasClaimed, failures, isAhead, writtenAtMs }: Shift): number {
  if (!hasClaimed) return Number.POSITIVE_INFINITY;
  if (failures.size > 0) return 0;
  return writtenAtMs + (isAhead ? turnMsOf(crew.subscription) : crew.subscription.leaseMs / 3);
}

async function reportIfDue(shift: Shift): Promise<void> {
  if (nowMs(shift) >= reportAtMs(shift)) await exchange(shift, {});
}

/** Renews the claim until the handlers have ended, and then ends it. */
async function finish(shift: Shift): Promise<void> {
  while (shift.running.size > 0) {
    await pause(shift, reportAtMs(shift));
    if (shift.running.size > 0) await reportIfDue(shift);
  }
  while (shift.failures.size > deliveryLimits.reportedCountMax) await exchange(shift, {});
  if (shift.hasClaimed || shift.isAhead) await exchange(shift, { isLast: true });
}

async function exchange(
  shift: Shift,
  {
    taken = [],
    isLast = false,
  }: { readonly taken?: readonly Stretch[]; readonly isLast?: boolean },
): Promise<void> {
  const { crew, range, runner } = shift;
  const { journals, leaseMs } = crew.subscription;
  const failures = [...shift.failures.values()].slice(0, deliveryLimits.reportedCountMax);
  shift.writtenAtMs = nowMs(shift);
  shift.isAhead = false;
  await journals.report(range, {
    ...{ kind: 'exchange', name: crew.name, runner, leaseMs: isLast ? 0 : leaseMs, failures },
    positions: only(shift.done, range),
    taken: [...shift.running.values(), ...taken],
  });
  for (const { hash } of failures) shift.failures.delete(hash);
}
