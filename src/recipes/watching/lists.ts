// Lists the queues, locks and schedules of a partition by name, in pages.

import * as v from 'valibot';
import { ask, type Context } from '../calls/context.ts';
import { waitingSinceMs } from '../jobs/ages.ts';
import type { ReadOptions } from '../library.ts';
import type { LockStatus } from '../locks/lock.ts';
import { aNumber, type Operation, operation } from '../operation.ts';
import { countsOf } from '../queues/operations.ts';
import type { QueueStatus } from '../queues/types.ts';
import { type ScheduleStatus, scheduleMethods } from '../schedules/schedule.ts';
import { names } from '../schedules/table.ts';
import type { State } from '../state.ts';

/** What each list has. */
export interface Listed {
  readonly queues: QueueStatus;
  readonly locks: LockStatus;
  readonly schedules: ScheduleStatus;
}

/** Each list is sorted by name. The token of a client must be allowed to read all of `prefix`. */
export interface ListMethods {
  /** The queues that have jobs, or are paused. */
  listQueues(options?: ListOptions): Promise<QueueStatus[]>;
  /** The locks that are held, and the elections that have a leader. */
  listLocks(options?: ListOptions): Promise<LockStatus[]>;
  listSchedules(options?: ListOptions): Promise<ScheduleStatus[]>;
}

type ListOptions = Pick<ReadOptions, 'signal' | 'timeoutMs'> & { readonly prefix?: string };

export interface PageRequest {
  readonly prefix: string;
  /** The page begins behind this name. */
  readonly after: string;
  readonly limit: number;
}

export interface Page<Entry> {
  readonly entries: Entry[];
  /** The `after` of the next page, if there is one. */
  readonly next: string | undefined;
}

/**
 * The most entries in a page. Pages of schedules are shorter, because each may list a hundred runs.
 */
export const pageMax: Readonly<Record<keyof Listed, number>> = {
  queues: 1_000,
  locks: 1_000,
  schedules: 100,
};

export const aPrefix: v.GenericSchema<string> = v.pipe(v.string(), v.maxLength(256));
const aPageRequest = { prefix: aPrefix, after: aPrefix, limit: aNumber(1, pageMax.queues) };

export const queuePage: Operation<PageRequest, Page<QueueStatus>> = operation(
  'queue.list',
  aPageRequest,
  (state, request) => {
    const { entries, next } = pageIn(queueNames(state), request);
    return { entries: entries.map((name) => queueStatus(state, name)), next };
  },
);

export const lockPage: Operation<PageRequest, Page<LockStatus>> = operation(
  'lock.list',
  aPageRequest,
  (state, request) => {
    const { entries, next } = pageIn(state.locks.keys(), request);
    return { entries: entries.map((name) => lockStatus(state, name)), next };
  },
);

export const pageReaders: {
  readonly [List in keyof Listed]: (
    context: Context,
    request: PageRequest,
    options: ReadOptions,
  ) => Promise<Page<Listed[List]>>;
} = {
  queues: (context, request, options) => ask(context, queuePage, request, options),
  locks: (context, request, options) => ask(context, lockPage, request, options),
  // Schedules have no query for a page: their names are listed, and each is then looked up.
  async schedules(context, request, options) {
    const { entries, next } = pageIn(await ask(context, names, {}, options), request);
    const methods = scheduleMethods(context);
    const found = await Promise.all(entries.map((name) => methods.scheduleStatus(name, options)));
    return { entries: found.filter((each) => each !== undefined), next };
  },
};

/** @param read gets one page, from a node or over HTTP */
export function listMethods(
  read: <List extends keyof Listed>(
    list: List,
    request: PageRequest,
    options: Omit<ListOptions, 'prefix'>,
  ) => Promise<Page<Listed[List]>>,
): ListMethods {
  const allPagesOf =
    <List extends keyof Listed>(list: List) =>
    async ({ prefix = '', ...options }: ListOptions = {}): Promise<Listed[List][]> => {
      const all: Listed[List][] = [];
      for (let after = ''; ;) {
        const request = { prefix, after, limit: pageMax[list] };
        queuePage.check(request);
        const { entries, next } = await read(list, request, options);
        all.push(...entries);
        if (next === undefined || next <= after) return all;
        after = next;
      }
    };
  return {
    listQueues: allPagesOf('queues'),
    listLocks: allPagesOf('locks'),
    listSchedules: allPagesOf('schedules'),
  };
}

export function* queueNames({ queues, pausedQueues }: State): Generator<string> {
  yield* queues.keys();
  for (const name of pausedQueues ?? []) if (!queues.has(name)) yield name;
}

export function queueStatus(state: State, name: string): QueueStatus {
  const queue = state.queues.get(name);
  const isPaused = state.pausedQueues?.has(name) ?? false;
  const { ready, taken, delayed, failed } = countsOf(queue);
  const sinceMs = queue && waitingSinceMs(queue);
  return { name, ready, taken, delayed, failed, isPaused, readySinceMs: sinceMs };
}

export function lockStatus({ locks, leases }: State, name: string): LockStatus {
  const holderAndWaiters = locks.get(name) ?? [];
  const [token = 0] = holderAndWaiters;
  return {
    name,
    nodeId: leases.get(token)?.nodeId ?? '',
    token,
    waiting: holderAndWaiters.length - 1,
  };
}

/** The first `count` items in the order of `compare`, found without sorting them all. */
export function firstSorted<Each>(
  all: Iterable<Each>,
  count: number,
  compare: (one: Each, other: Each) => number,
): Each[] {
  const kept: Each[] = [];
  let last: Each | undefined;
  for (const each of all) {
    if (last !== undefined && compare(each, last) >= 0) continue;
    if (kept.push(each) < 2 * count) continue;
    kept.sort(compare).length = count;
    last = kept.at(-1);
  }
  return kept.sort(compare).slice(0, count);
}

export function compareStrings(one: string, other: string): number {
  return one < other ? -1 : Number(one > other);
}

function pageIn(all: Iterable<string>, { prefix, after, limit }: PageRequest): Page<string> {
  const rest = [...all].filter((name) => name > after && name.startsWith(prefix));
  const entries = firstSorted(rest, limit, compareStrings);
  return { entries, next: rest.length > limit ? entries.at(-1) : undefined };
}
