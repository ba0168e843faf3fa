// The findings and gauges of the recipes, for which a node asks each replica. The work grows with
// the queues and schedules, not with the jobs.

import type { Health } from '../../index.ts';
import { heldBackMsOf, noteReady } from '../jobs/ages.ts';
import { jobStates } from '../queues/control.ts';
import type { QueueStatus } from '../queues/types.ts';
import type { ScheduleStatus } from '../schedules/schedule.ts';
import { limits, type State } from '../state.ts';
import { queueNames, queueStatus } from '../watching/lists.ts';
import { schedulesIn } from '../watching/overview.ts';
import { lateMsOf, scheduleStateOf, waitMsOf } from '../watching/troubles.ts';
import { fullnessFindings, heldBackFindings, queueFindings, scheduleFindings } from './findings.ts';

type Gauge = NonNullable<Health['gauges']>[number];

/**
 * The first `queuesMax` queues have metric series of their own, and the others share one. A queue
 * keeps its series until it has been empty for `keptMs`, so that short-lived names cannot fill a
 * monitoring system.
 */
export const seriesLimits = { queuesMax: 100, keptMs: 3_600_000 } as const;

/** When each queue with its own series was last seen. */
const labelledOf = new WeakMap<State, Map<string, number>>();

/**
 * With more queues than this, the result of `healthOf` is cached, for `keptMsPerQueue` times the
 * number of queues, so that the load does not grow with their number.
 */
const freshQueuesMax = 1_000;
const keptMsPerQueue = 0.5;

const cachedHealthOf = new WeakMap<
  State,
  { readonly health: Health | undefined; readonly atMs: number }
>();

/** Undefined while there is nothing to watch. */
export function healthOf(state: State, nowMs: number): Health | undefined {
  const count = Math.max(state.queues.size, state.pausedQueues?.size ?? 0);
  const last = count > freshQueuesMax ? cachedHealthOf.get(state) : undefined;
  if (last?.health && Math.abs(nowMs - last.atMs) < count * keptMsPerQueue) return last.health;
  const health = measureHealth(state, nowMs);
  cachedHealthOf.set(state, { health, atMs: nowMs });
  return health;
}

function measureHealth(state: State, nowMs: number): Health | undefined {
  for (const queue of state.queues.values()) noteReady(queue, nowMs);
  const queues = Array.from(queueNames(state), (name) => queueStatus(state, name));
  const heldBack = Array.from(state.queues, ([name, queue]) => ({
    name,
    waitMs: heldBackMsOf(queue, nowMs),
  }));
  const schedules = schedulesIn(state);
  const fullness = (state.queuedSize ?? 0) / limits.queuedSizeMax;
  const gauges = [
    ...queueGauges(state, queues, nowMs),
    ...scheduleGauges(schedules, nowMs),
    ...lockGauges(state),
  ];
  if (gauges.length === 0) return undefined;
  return {
    gauges: [...gauges, ['queue.fullness', fullness]],
    findings: [
      ...queueFindings(queues, nowMs),
      ...heldBackFindings(heldBack),
      ...fullnessFindings(queues, fullness),
      ...scheduleFindings(schedules, nowMs),
    ],
  };
}

function queueGauges(state: State, queues: readonly QueueStatus[], nowMs: number): Gauge[] {
  const labelled = labelledOf.get(state) ?? new Map<string, number>();
  labelledOf.set(state, labelled);
  for (const { name } of queues)
    if (labelled.has(name) || labelled.size < seriesLimits.queuesMax) labelled.set(name, nowMs);
  const groups = Map.groupBy(queues, ({ name }) => (labelled.has(name) ? name : ''));
  for (const [name, seenMs] of labelled) {
    if (nowMs - seenMs >= seriesLimits.keptMs) labelled.delete(name);
    else if (!groups.has(name)) groups.set(name, []);
  }
  return [...groups].flatMap(([name, groupQueues]): Gauge[] => [
    ...jobStates.map(
      (each): Gauge => ['queue.jobs', sumOf(groupQueues, (queue) => queue[each]), name, each],
    ),
    ['queue.delay', maxOf(groupQueues, (queue) => waitMsOf(queue, nowMs)) / 1_000, name],
    ['queue.paused', sumOf(groupQueues, ({ isPaused }) => Number(isPaused)), name],
  ]);
}

function scheduleGauges(schedules: readonly ScheduleStatus[], nowMs: number): Gauge[] {
  if (schedules.length === 0) return [];
  const groups = Map.groupBy(schedules, (each) => scheduleStateOf(each, nowMs));
  return [
    ...(['waiting', 'running', 'failed', 'overdue'] as const).map(
      (each): Gauge => ['schedules', groups.get(each)?.length ?? 0, each],
    ),
    ['schedule.delay', maxOf(schedules, (each) => lateMsOf(each, nowMs)) / 1_000],
  ];
}

function lockGauges({ locks }: State): Gauge[] {
  if (locks.size === 0) return [];
  return [
    ['lock.leases', locks.size, 'holding'],
    ['lock.leases', sumOf([...locks.values()], ({ length }) => length - 1), 'waiting'],
  ];
}

function sumOf<Each>(all: readonly Each[], measure: (each: Each) => number): number {
  return all.reduce((sum, each) => sum + measure(each), 0);
}

function maxOf<Each>(all: readonly Each[], measure: (each: Each) => number): number {
  return all.reduce((most, each) => Math.max(most, measure(each)), 0);
}
