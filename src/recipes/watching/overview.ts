// What the dashboard shows of the recipes: a few of each kind, those in trouble first.

import type { LockStatus } from '../locks/lock.ts';
import { aNumber, type Operation, type Operations, operation } from '../operation.ts';
import type { QueueStatus } from '../queues/types.ts';
import { type ScheduleStatus, scheduleStatusOf } from '../schedules/schedule.ts';
import { viewOf } from '../schedules/steps.ts';
import type { State } from '../state.ts';
import {
  aPrefix,
  compareStrings,
  firstSorted,
  lockPage,
  lockStatus,
  queueNames,
  queuePage,
  queueStatus,
} from './lists.ts';
import { isStalled, type ScheduleState, scheduleStateOf } from './troubles.ts';

export interface Overview {
  /** The time of the node that was asked. */
  readonly nowMs: number;
  readonly queues: Shown<QueueStatus & { readonly isStalled: boolean }>;
  readonly schedules: Shown<ScheduleStatus & { readonly state: ScheduleState }>;
  readonly locks: Shown<LockStatus>;
}

interface Shown<Entry> {
  readonly first: readonly Entry[];
  /** The number of all entries that have the prefix. */
  readonly count: number;
}

/** How many entries of each kind are shown. */
export const shownMax = 50;

export const overview: Operation<{ prefix: string; nowMs: number }, Overview> = operation(
  'queue.overview',
  { prefix: aPrefix, nowMs: aNumber() },
  (state, { prefix, nowMs }) => {
    const shown = <Entry extends { readonly name: string }>(
      all: Entry[],
      rank: (entry: Entry) => number,
    ): Shown<Entry> => {
      const matching = all.filter(({ name }) => name.startsWith(prefix));
      const compare = (one: Entry, other: Entry): number =>
        rank(other) - rank(one) || compareStrings(one.name, other.name);
      return { first: firstSorted(matching, shownMax, compare), count: matching.length };
    };
    const queues = Array.from(queueNames(state), (name) => {
      const queue = queueStatus(state, name);
      return Object.assign(queue, { isStalled: isStalled(queue, nowMs) });
    });
    const schedules = schedulesIn(state).map((each) => ({
      ...each,
      state: scheduleStateOf(each, nowMs),
    }));
    const locks = Array.from(state.locks.keys(), (name) => lockStatus(state, name));
    return {
      nowMs,
      queues: shown(queues, (each) =>
        each.failed > 0 || each.isStalled ? 2 : Number(each.isPaused),
      ),
      schedules: shown(schedules, (each) =>
        Number(each.state === 'overdue' || each.state === 'failed'),
      ),
      locks: shown(locks, (each) => Number(each.waiting > 0)),
    };
  },
);

const queries = [queuePage, lockPage, overview];

/**
 * These queries concern no single name against which a token could be checked. So they are marked
 * as internal: clients reach them only through routes that check what the caller may see.
 */
export const listOperations: Operations = { commands: [], freeing: [], queries, internal: queries };

/**
 * The status of all schedules. If the processes that run a schedule ended before they had computed
 * its first due time, the schedule counts as due from when it was stored.
 */
export function schedulesIn(state: State): ScheduleStatus[] {
  return Array.from(state.schedules ?? [], ([name, stored]) =>
    scheduleStatusOf(viewOf(state, name, { ...stored, nextMs: stored.nextMs ?? stored.nowMs })),
  );
}
