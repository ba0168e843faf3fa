// The health findings of the recipes: problems of queues and schedules, with evidence and a next
// step. Read-only tokens see them, so they have names and counts, but no value and no error of a
// job.

import { escapeControlCharacters } from '../../base/shown-json.ts';
import { durationText } from '../../base/wording.ts';
import type { Health } from '../../index.ts';
import type { QueueStatus } from '../queues/types.ts';
import type { ScheduleStatus } from '../schedules/schedule.ts';
import { compareStrings, firstSorted } from '../watching/lists.ts';
import {
  isStalled,
  lateMsOf,
  scheduleStateOf,
  troubleThresholds,
  waitMsOf,
} from '../watching/troubles.ts';

type MachineFinding = Health['findings'][number];

export function queueFindings(queues: readonly QueueStatus[], nowMs: number): MachineFinding[] {
  const waiting = (queue: QueueStatus): string =>
    `${jobsText(queue.ready)} ready${queue.ready > 0 ? `, the first for ${durationText(waitMsOf(queue, nowMs))}` : ''}`;
  return [
    ...findingOf(
      queues.filter(({ failed }) => failed > 0),
      {
        cause: 'jobs-failed',
        kind: 'queue',
        problem: [
          'has jobs that have failed permanently',
          'have jobs that have failed permanently',
        ],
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

/** @param queues for how long each has held back suspects (`queues/suspects.ts`) */
export function heldBackFindings(
  queues: readonly { readonly name: string; readonly waitMs: number }[],
): MachineFinding[] {
  const problem = 'stalled jobs that wait for each other, because one may crash its worker';
  return findingOf(
    queues.filter(({ waitMs }) => waitMs >= troubleThresholds.waitMs),
    {
      cause: 'jobs-waiting',
      kind: 'queue',
      problem: [`has ${problem}`, `have ${problem}`],
      weight: ({ waitMs }) => waitMs,
      line: ({ waitMs }) => `such jobs have waited for ${durationText(waitMs)}`,
      nextStep:
        'Find out why workers have died without `stop()`. Each further worker runs at least one more of these jobs. Jobs with more `attempts` run side by side after more losses.',
    },
  );
}

export function fullnessFindings(
  queues: readonly QueueStatus[],
  fullness: number,
): MachineFinding[] {
  if (fullness < troubleThresholds.fullness) return [];
  const depthOf = ({ ready, taken, delayed, failed }: QueueStatus): number =>
    ready + taken + delayed + failed;
  return [
    {
      cause: 'queues-nearly-full',
      severity: 'warning',
      summary: `the jobs take ${Math.floor(100 * fullness)} % of their capacity, beyond which pushes are refused`,
      evidence: evidenceOf(queues, { weight: depthOf, line: (queue) => jobsText(depthOf(queue)) }),
      nextStep: 'Add workers, remove failed jobs, or run `kommander queue drain NAME`.',
    },
  ];
}

export function scheduleFindings(
  schedules: readonly ScheduleStatus[],
  nowMs: number,
): MachineFinding[] {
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
  /** The entries with the highest weights are shown as evidence. */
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
  const heaviest = firstSorted(
    entries,
    5,
    (one, other) => weight(other) - weight(one) || compareStrings(one.name, other.name),
  );
  return heaviest.map((entry) => `${quoted(entry.name)}: ${line(entry)}`);
}

function quoted(name: string): string {
  return escapeControlCharacters(JSON.stringify(name));
}

function jobsText(count: number): string {
  return count === 1 ? '1 job' : `${count} jobs`;
}
