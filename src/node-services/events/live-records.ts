// Implements `subscribe`: streams the records (events and refusals) in the journals of a service's
// partitions, page by page. The cursor has a position (a record's number) for each range of key
// hashes, and `alarms` tells which partition may have new records.
//
// With the option `consumer` or `hold`, the partitions store the subscription's progress, and it
// does its own reads (`turnItems`). Any other subscription shares its reads with those that stand
// at the same position (`shared-reads.ts`). For those, this file supplies the `Steps`: a generator
// of pages, each with the position (`place`) after it. `unbound` marks the key hashes that start at
// the oldest record and have not been read yet.

import { must } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { advance, uniformSpans, update } from '../../base/hash-spans.ts';
import { partOf } from '../../base/parts.ts';
import { nextTurn, pacedTurns } from '../../base/sleep.ts';
import type { WaitOptions } from '../../node/shared/index.ts';
import { nodeClosed, waited } from '../../node/shared/index.ts';
import { hashRange } from '../../services/service/deliveries.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import type { ServiceAccess } from '../calls/service-access.ts';
import { beginRun, handOverLimits } from './closing.ts';
import { type Cursor, formatCursor, parseCursor } from './cursor.ts';
import { type Step, type Steps, type SubscriptionPosition, sharedItems } from './shared-reads.ts';
import type { SubscriptionSettings } from './subscribe-options.ts';
import {
  beginSubscription,
  moveCursorToPageStart,
  pageRecords,
  type ReadPage,
  readPage,
  type Subscription,
  stateItems,
  subscriptionOf,
  turnItems,
} from './subscription.ts';
import { type Watch, type Watching, watchFor } from './watches.ts';

/**
 * The pages that a service reads in one turn of the event loop for subscribers that catch up. As
 * many subscribers may begin in that turn.
 */
export const pagesPerTurnMax = 16;

/** As `EventMethods.subscribe`. */
export async function* itemsOf(
  access: ServiceAccess,
  settings: SubscriptionSettings,
  runner: string,
): AsyncGenerator<object, void> {
  if (settings.consumer === undefined) return yield* readItems(access, settings, runner);
  const run = beginRun(access.owner, settings.limits.signal, handOverLimits.loopMs);
  try {
    const limits = { ...settings.limits, signal: run.signal };
    yield* readItems(access, { ...settings, limits }, runner);
  } catch (error) {
    const isClosed = await run.end();
    throw isClosed && isKommanderError(error, 'ABORTED')
      ? nodeClosed(access.owner.node.nodeId)
      : error;
  } finally {
    await run.end();
  }
}

async function* readItems(
  access: ServiceAccess,
  settings: SubscriptionSettings,
  runner: string,
): AsyncGenerator<object, void> {
  const { key, limits } = settings;
  const scopedAccess = key === undefined ? access : narrowedToKey(access, key);
  const subscription = subscriptionOf(scopedAccess, settings, runner);
  const { alarms } = subscription;
  /** Its first position, if it begins now, and so has nothing to catch up on. */
  let newPlace: SubscriptionPosition | undefined;
  // A shared reader may outlive this subscriber, so it reads with a subscription of its own.
  const steps: Steps = (place, signal, onWait) => {
    const sharedSettings = {
      ...settings,
      cursor: parseCursor(place.cursor),
      limits: { ...limits, signal },
    };
    const shared = {
      ...subscriptionOf(scopedAccess, sharedSettings, runner),
      unbound: [...place.unbound],
    };
    const isNew = place === newPlace;
    return key === undefined
      ? pagesOfAllKeys(shared, isNew)
      : pagesOfOneKey(shared, { access, key, onWait, isNew });
  };
  try {
    const isPaced = mayBeginLater(settings);
    if (isPaced) await partOf(access, newPaces).toBegin();
    await beginSubscription(subscription, { needsUpgrade: false });
    if (settings.state !== undefined) yield* stateItems(subscription, settings.state);
    if ((settings.consumer ?? settings.hold) === undefined) {
      const first = positionOf(subscription);
      if (!isPaced) newPlace = first;
      return yield* sharedItems(access, settings, first, steps);
    }
    for (;;) yield* turnItems(subscription, await nextRange(subscription));
  } finally {
    alarms.close();
  }
}

/** Whether a subscription without a name gets the same records if it begins some turns later. */
function mayBeginLater({ consumer, hold, from, cursor }: SubscriptionSettings): boolean {
  if ((consumer ?? hold) !== undefined) return false;
  return from !== 'now' || cursor.positions.some(({ value }) => value > 0);
}

/** The service as if its only partition had only the hash of this key. */
function narrowedToKey(access: ServiceAccess, key: string): ServiceAccess {
  const { keys } = access;
  const keyRange = hashRange(keys.hashOf(key));
  const ranges = (): MachineRange[] =>
    keys
      .ranges()
      .filter(
        ({ fromHash, endHash }) => fromHash <= keyRange.fromHash && keyRange.fromHash < endHash,
      )
      .map((range) => ({ ...range, ...keyRange }));
  return { ...access, keys: { ...keys, ranges } };
}

async function nextRange({ access, alarms, limits }: Subscription): Promise<MachineRange> {
  const range = await alarms.next(limits.signal);
  // Yields to the event loop: local reads never wait, so many in a row would block the node.
  await nextTurn(access.owner.timing.clock);
  return range;
}

/**
 * Like `nextRange`, this yields to the event loop. Thousands of subscriptions without a name may
 * have to catch up at once, so they take turns. One that is up to date reads little, and must keep
 * up with the commands, so it does not wait behind them. Nor do consumers and holds, which are few.
 */
function turnForPage(access: ServiceAccess, isUpToDate: boolean): Promise<void> {
  return isUpToDate ? nextTurn(access.owner.timing.clock) : partOf(access, newPaces).toRead();
}

/** In a single queue, no page would be read until all subscriptions that resume had begun. */
function newPaces({ owner }: ServiceAccess): Record<'toBegin' | 'toRead', () => Promise<void>> {
  const { clock } = owner.timing;
  return {
    toBegin: pacedTurns(clock, pagesPerTurnMax),
    toRead: pacedTurns(clock, pagesPerTurnMax),
  };
}

/**
 * Subscriptions whose positions have the same `name` will get the same items, and so can share
 * reads.
 */
function positionOf(subscription: Subscription): SubscriptionPosition {
  const { key, refusals, from, limits, unbound } = subscription;
  const cursor = formatCursor(subscription.cursor);
  const beginning = unbound.some(({ value }) => value > 0) && [from, unbound];
  const name = JSON.stringify([key, refusals, limits.timeoutMs, cursor, beginning]);
  return { name, cursor, unbound: [...unbound] };
}

/**
 * Moves the subscription to the end of the page. Returns a `Step`: the page's records and the
 * position after them.
 */
function consumePage(subscription: Subscription, page: ReadPage): Step {
  moveCursorToPageStart(subscription, page);
  update(subscription.unbound, page.range, () => 0);
  return { records: [...pageRecords(subscription, page)], place: positionOf(subscription) };
}

async function* pagesOfAllKeys(
  subscription: Subscription,
  isNew: boolean,
): AsyncGenerator<Step, never> {
  const { access, alarms, limits } = subscription;
  try {
    for (let isUpToDate = isNew; ;) {
      const range = await alarms.next(limits.signal);
      await turnForPage(access, isUpToDate);
      const page = await readPage(subscription, range, 'records');
      isUpToDate = page?.isLast === true;
      // At the journal's end, read again after the partition's next entry; otherwise at once.
      if (page?.isLast) alarms.markDueAfter(range, page.index);
      else alarms.markDue(range);
      if (page !== undefined) yield consumePage(subscription, page);
    }
  } finally {
    alarms.close();
  }
}

/**
 * Reads the pages for a subscription of one key. Reading after every entry would mostly find the
 * records of other keys. So this registers with the partition's watch (`watches.ts`), which follows
 * the keys of all commands, and calls `onChange` once, when this key may have changed. Each pass of
 * the loop registers, reads to the journal's end, and waits for that call.
 *
 * The watch also knows the position up to which it has seen all commands, and the cursor advances
 * to it. So the records of other keys are never read, and the journal may drop them.
 */
async function* pagesOfOneKey(
  subscription: Subscription,
  {
    access: fullAccess,
    key,
    onWait,
    isNew,
  }: {
    readonly access: ServiceAccess;
    readonly key: string;
    readonly onWait: Parameters<Steps>[2];
    readonly isNew: boolean;
  },
): AsyncGenerator<Step, never> {
  const { access, journals, cursor, limits } = subscription;
  const hashes = hashRange(access.keys.hashOf(key));
  let watching: Watching | undefined;
  /** The watch as it was before the change that has ended the wait. */
  let endedWatch: Pick<Watch, 'range' | 'position' | 'localPosition'> | undefined;
  let wake = (): void => {};
  const currentWatch = (): Watch => must(watching?.watches[0], 'a key has an owner');
  const onChange = (): void => {
    const { range, index, position, localPosition } = currentWatch();
    journals.noteIndex(range.partitionId, index);
    endedWatch = { range, position, localPosition };
    wake();
  };
  const restartWatch = async (rest: WaitOptions): Promise<void> => {
    watching?.cancel();
    endedWatch = undefined;
    watching = watchFor(fullAccess, { key, isExact: true, onChange });
    await watching.whenStarted(rest);
  };
  /** Moves the cursor past the records of other keys. */
  const skipOtherKeys = (): Cursor => {
    advance(cursor.positions, hashes, (endedWatch ?? currentWatch()).position);
    return cursor;
  };
  try {
    for (let previousWatch: typeof endedWatch; ; previousWatch = endedWatch) {
      const earlierWatch = watching?.watches[0];
      await journals.withRetries(restartWatch);
      journals.noteIndex(currentWatch().range.partitionId, currentWatch().index);
      for (let page: ReadPage | undefined; !page?.isLast;) {
        // A watch that has gone on has missed nothing.
        const isCurrent = earlierWatch === undefined ? isNew : currentWatch() === earlierWatch;
        await turnForPage(access, page === undefined && isCurrent);
        const range = must(access.keys.ranges()[0], 'a key has an owner');
        const isSameRange =
          previousWatch?.range.partitionId === range.partitionId &&
          previousWatch.range.rangeVersion === range.rangeVersion;
        // The previous watch has seen no command of this key up to `localPosition`, so the read
        // skips that far.
        const ahead = isSameRange ? uniformSpans(previousWatch?.localPosition ?? 0) : undefined;
        page = await readPage(subscription, range, 'records', ahead);
        if (page !== undefined) yield consumePage(subscription, page);
      }
      onWait(() => formatCursor(skipOtherKeys()));
      await waited<void>({ deadlineMs: Infinity, signal: limits.signal }, (wait) => {
        wake = () => wait.succeed();
        if (endedWatch !== undefined) wake();
      });
      onWait(undefined);
      skipOtherKeys();
    }
  } finally {
    watching?.cancel();
  }
}
