// The findings and gauges of the recipes, for which a node asks each replica. The work grows with
// the queues and schedules, not with the jobs. Read-only tokens see all of this, so it has names
// and counts, but no value and no error of a job.

import { harmless } from '../../base/shown-json.ts';
import { durationText } from '../../base/wording.ts';
import type { Gauge, Health, MachineFinding } from '../../typed/health.ts';
import { noteReady } from '../jobs/ages.ts';
import { jobStates } from '../queues/control.ts';
import type { QueueStatus } from '../queues/types.ts';
import type { ScheduleStatus } from '../schedules/schedule.ts';
import { limits, type State } from '../state.ts';
import { byText, firstOf, queueNames, queueStatus } from '../watching/lists.ts';
import { schedulesIn } from '../watching/overview.ts';
import {
  isStalled,
  lateMsOf,
  scheduleStateOf,
  troubleMarks,
  waitMsOf,
} from '../watching/troubles.ts';

/**
 * So many queues have series of their own, and the others share one. A queue keeps its series until
 * it has been empty for `keptMs`, so that passing names cannot fill a monitoring system.
 */
export const seriesLimits = { queuesMax: 100, keptMs: 3_600_000 } as const;

/** When each queue with its own series was last seen. */
const labelledOf = new WeakMap<State, Map<string, number>>();

/** Beyond this many queues an answer is kept, so that their number does not add to the load. */
const freshQueuesMax = 1_000;
const keptMsPerQueue = 0.5;

const lastOf = new WeakMap<State, { readonly health: Health | undefined; readonly atMs: number }>();

/** Undefined while there is nothing to watch. */
export function healthOf(state: State, nowMs: number): Health | undefined {
  const count = Math.max(state.queues.size, state.pausedQueues?.size ?? 0);
  const last = count > freshQueuesMax ? lastOf.get(state) : undefined;
  if (last?.health && Math.abs(nowMs - last.atMs) < count * keptMsPerQueue) return last.health;
  const health = measured(state, nowMs);
  lastOf.set(state, { health, atMs: nowMs });
  return health;
}

function measured(state: State, nowMs: number): Health | undefined {
  for (const queue of state.queues.values()) noteReady(queue, nowMs);
  const queues = Array.from(queueNames(state), (name) => queueStatus(state, name));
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
  return [...groups].flatMap(([name, own]): Gauge[] => [
    ...jobStates.map(
      (each): Gauge => ['queue.jobs', sumOf(own, (queue) => queue[each]), name, each],
    ),
    ['queue.delay', mostOf(own, (queue) => waitMsOf(queue, nowMs)) / 1_000, name],
    ['queue.paused', sumOf(own, ({ isPaused }) => Number(isPaused)), name],
  ]);
}

function scheduleGauges(schedules: readonly ScheduleStatus[], nowMs: number): Gauge[] {
  if (schedules.length === 0) return [];
  const groups = Map.groupBy(schedules, (each) => scheduleStateOf(each, nowMs));
  return [
    ...(['waiting', 'running', 'failed', 'overdue'] as const).map(
      (each): Gauge => ['schedules', groups.get(each)?.length ?? 0, each],
    ),
    ['schedule.delay', mostOf(schedules, (each) => lateMsOf(each, nowMs)) / 1_000],
  ];
}

function lockGauges({ locks }: State): Gauge[] {
  if (locks.size === 0) return [];
  return [
    ['lock.leases', locks.size, 'holding'],
    ['lock.leases', sumOf([...locks.values()], ({ length }) => length - 1), 'waiting'],
  ];
}

function queueFindings(queues: readonly QueueStatus[], nowMs: number): MachineFinding[] {
  const waiting = (queue: QueueStatus): string =>
    `${jobsText(queue.ready)} ready${queue.ready > 0 ? `, the first for ${durationText(waitMsOf(queue, nowMs))}` : ''}`;
  return [
    ...findingOf(
      queues.filter(({ failed }) => failed > 0),
      {
        cause: 'jobs-failed',
        kind: 'queue',
        problem: ['has jobs that have failed for good', 'have jobs that have failed for good'],
        weight: ({ failed }) => failed,
        line: ({ failed }) => `${jobsText(failed)} failed`,
        nextStep:
          'Read their errors in the dashboard or with `kommander queue failed NAME`, correct the cause, and retry or remove each.',
      },
    ),
    ...findingOf(
      queues.filter((queue) => isStalled(queue, nowMs)),
      {
        cause: 'jobs-waiting',
        kind: 'queue',
        problem: ['has no worker that keeps up', 'have no workers that keep up'],
        weight: (queue) => waitMsOf(queue, nowMs),
        line: (queue) => `${waiting(queue)}; ${queue.taken} taken`,
        nextStep:
          'Start a worker, or raise its concurrency. If the jobs are no longer needed, run `kommander queue drain NAME`.',
      },
    ),
    ...findingOf(
      queues.filter(({ isPaused }) => isPaused),
      {
        cause: 'queue-paused',
        severity: 'info',
        kind: 'queue',
        problem: ['is paused', 'are paused'],
        weight: ({ ready }) => ready,
        line: waiting,
        nextStep: 'Workers get its jobs again after `kommander queue resume NAME`.',
      },
    ),
  ];
}

function fullnessFindings(queues: readonly QueueStatus[], fullness: number): MachineFinding[] {
  if (fullness < troubleMarks.fullness) return [];
  const depthOf = (queue: QueueStatus): number => sumOf(jobStates, (each) => queue[each]);
  return [
    {
      cause: 'queues-nearly-full',
      severity: 'warning',
      summary: `the jobs take ${Math.floor(100 * fullness)} % of their room, beyond which pushes are refused`,
      evidence: evidenceOf(queues, { weight: depthOf, line: (queue) => jobsText(depthOf(queue)) }),
      nextStep: 'Add workers, remove failed jobs, or run `kommander queue drain NAME`.',
    },
  ];
}

function scheduleFindings(schedules: readonly ScheduleStatus[], nowMs: number): MachineFinding[] {
  const groups = Map.groupBy(schedules, (each) => scheduleStateOf(each, nowMs));
  return [
    ...findingOf(groups.get('overdue') ?? [], {
      cause: 'schedule-overdue',
      kind: 'schedule',
      problem: ['is overdue', 'are overdue'],
      weight: (each) => lateMsOf(each, nowMs),
      line: (each) =>
        `due for ${durationText(lateMsOf(each, nowMs))}, and ${each.running.length > 0 ? 'an earlier run has not ended' : 'no process runs it'}`,
      nextStep:
        'Start a process that calls `schedule` for it, or restart the one whose run hangs. If it is no longer needed, run `kommander schedule remove NAME`.',
    }),
    ...findingOf(groups.get('failed') ?? [], {
      cause: 'schedule-failed',
      kind: 'schedule',
      problem: ['has failed in its last run', 'have failed in their last runs'],
      weight: ({ last }) => last?.endedMs ?? 0,
      line: ({ last }) =>
        `failed ${durationText(Math.max(0, nowMs - (last?.endedMs ?? nowMs)))} ago`,
      nextStep:
        'Read the error in the dashboard or with `kommander schedule show NAME`. The task runs again at its next due time.',
    }),
  ];
}

interface Wording<Entry> extends Pick<MachineFinding, 'cause' | 'nextStep'> {
  /** Default: `warning`. */
  readonly severity?: MachineFinding['severity'];
  readonly kind: string;
  readonly problem: readonly [ofOne: string, ofSeveral: string];
  /** The heaviest entries are the evidence. */
  readonly weight: (entry: Entry) => number;
  readonly line: (entry: Entry) => string;
}

/** One finding for all entries, or none. */
function findingOf<Entry extends { readonly name: string }>(
  entries: readonly Entry[],
  wording: Wording<Entry>,
): MachineFinding[] {
  const { cause, severity = 'warning', kind, problem, nextStep } = wording;
  const [first] = entries;
  if (first === undefined) return [];
  const summary =
    entries.length === 1
      ? `the ${kind} ${quoted(first.name)} ${problem[0]}`
      : `${entries.length} ${kind}s ${problem[1]}`;
  return [{ cause, severity, summary, evidence: evidenceOf(entries, wording), nextStep }];
}

function evidenceOf<Entry extends { readonly name: string }>(
  entries: readonly Entry[],
  { weight, line }: Pick<Wording<Entry>, 'weight' | 'line'>,
): string[] {
  const heaviest = firstOf(
    entries,
    5,
    (one, other) => weight(other) - weight(one) || byText(one.name, other.name),
  );
  return heaviest.map((entry) => `${quoted(entry.name)}: ${line(entry)}`);
}

function quoted(name: string): string {
  return harmless(JSON.stringify(name));
}

function jobsText(count: number): string {
  return count === 1 ? '1 job' : `${count} jobs`;
}

function sumOf<Each>(all: readonly Each[], measure: (each: Each) => number): number {
  return all.reduce((sum, each) => sum + measure(each), 0);
}

function mostOf<Each>(all: readonly Each[], measure: (each: Each) => number): number {
  return all.reduce((most, each) => Math.max(most, measure(each)), 0);
}
