// The health findings and gauges of the workflow service. The time to compute them grows with the
// number of workflows, of the runs that workers hold, and of the children that queue below a run
// with a limit of concurrency, but not with the other runs that wait.

import { durationText } from '../../base/wording.ts';
import type { Health, QueryContext } from '../../index.ts';
import { heldSinceMsOf } from './held-runs.ts';
import { deadlockedPlaces } from './places.ts';
import { refusesRuns } from './room.ts';
import { indexedRun } from './shard-runs.ts';
import { type Line, nameOf, runStatuses, type Shards } from './state.ts';
import { countsOf, type RunCounts } from './views.ts';

/**
 * After how many milliseconds a delay causes a finding. The times are long enough that a deployment
 * causes none.
 */
export const findingThresholds = {
  readyMs: 60_000,
  /** For a step without a timeout. */
  stepMs: 600_000,
  /** For such a step in a run that has failed or was cancelled. */
  stoppingStepMs: 60_000,
} as const;

/** For how many milliseconds a finding reports that runs were dropped. */
export const droppedReportMs = { unsettled: 7 * 86_400_000, shed: 3_600_000 } as const;

/** How many workflows have metric series of their own. */
const seriesCountMax = 100;
/** How many workflows get a finding of each kind. */
const findingsPerKindMax = 12;

interface Trouble {
  readonly cause: 'runs-stranded' | 'runs-failed';
  /** Ends the sentence "the workflow has runs …". */
  readonly problem: string;
  /** The flags with which `kommander runs list` finds them. */
  readonly flags: string;
  readonly advice: string;
  readonly appliesTo: (counts: RunCounts) => boolean;
}

/** The option `health` of all versions. */
export function healthOf(state: Shards, { timeMs }: QueryContext): Health | undefined {
  const all = countsOf(state);
  const deadlocks = deadlocksIn(state);
  const dropped = [...droppedUnsettled(state, timeMs), ...droppedForMemory(state, timeMs)];
  if (all.length + deadlocks.length + dropped.length === 0) return undefined;
  const delays = delaysOf(state, timeMs);
  const delayOf = ({ workflow }: RunCounts): number => delays.get(workflow) ?? 0;
  const slow = withSlowSteps(state, timeMs);
  const has = (workflow: string, index: (line: Line) => { size: number } | undefined): boolean =>
    [...state.values()].some(({ lines }) => {
      const line = lines.get(workflow);
      return line !== undefined && (index(line)?.size ?? 0) > 0;
    });
  const troubles: Trouble[] = [
    {
      cause: 'runs-failed',
      problem: 'that are unsettled and fill their room in memory, so its new runs are refused',
      flags: '--unsettled',
      advice:
        'Undo by hand what remains of them, and remove them, or give the nodes more memory. Runs that were accepted may wait for that too.',
      appliesTo: ({ workflow }) => refusesRuns(state, workflow),
    },
    {
      cause: 'runs-stranded',
      problem: 'that cannot begin, because other runs fill their room in memory',
      flags: '--status ready',
      advice:
        'They begin as other runs end, or as unsettled ones are removed. If that takes too long, give the nodes more memory, let steps return smaller results, or cancel runs.',
      appliesTo: ({ workflow }) =>
        timeMs - heldSinceMsOf(state, workflow) >= findingThresholds.readyMs,
    },
    {
      cause: 'runs-stranded',
      problem: 'that its code cannot continue',
      flags: '--status stuck',
      advice: 'Each has the reason. They go on when a worker with fitting code starts.',
      appliesTo: ({ stuck }) => stuck > 0,
    },
    {
      cause: 'runs-stranded',
      problem: 'that no worker takes',
      flags: '--status ready',
      advice: 'Start a worker that has this workflow, or raise the concurrency of the workers.',
      appliesTo: (counts) => delayOf(counts) >= findingThresholds.readyMs,
    },
    {
      cause: 'runs-stranded',
      problem: 'with a step that does not end',
      flags: '--status running',
      advice:
        'Each names its step. If the step hangs, restart its worker, which has it run again. Give it a `timeout`, also if it is meant to take this long.',
      appliesTo: ({ workflow }) => slow.has(workflow),
    },
    {
      cause: 'runs-stranded',
      problem: 'that call a command which its service does not have yet',
      flags: '--status waiting',
      advice:
        'They go on when the service has switched; `kommander upgrade status` shows what blocks that.',
      appliesTo: ({ workflow }) => has(workflow, ({ early }) => early),
    },
    {
      cause: 'runs-stranded',
      problem: 'that wait for something that a recovery may have lost',
      flags: '--unsettled',
      advice:
        'Send a lost signal again. Cancel with --force a run whose call or child no longer answers, and settle what remains. Retry a run that is right to wait, which only takes it off this list.',
      appliesTo: ({ workflow }) => has(workflow, ({ doubted }) => doubted),
    },
    {
      cause: 'runs-stranded',
      problem: 'that were under way at the recovery point of a restore',
      flags: '--unsettled',
      advice:
        'They have lost their later signals and cancellations. Stop the workers, and compare each run with the systems on which it acts. Send a lost signal or cancellation again, and cancel with --force a run whose wait has wrongly timed out. Then `kommander runs retry WORKFLOW ID` takes it off this list. That also resumes a failed run, so remove one that must not go on.',
      appliesTo: ({ workflow }) => has(workflow, ({ restored }) => restored),
    },
    {
      cause: 'runs-failed',
      problem: 'that have continued as new or have ended without undoing all that they did',
      flags: '--unsettled',
      advice:
        '`kommander runs show` names what remains. Retry a run whose undo has failed. Otherwise settle what remains by hand, and remove the run; if it has not ended, `kommander runs retry WORKFLOW ID --force` only takes it off this list.',
      appliesTo: ({ workflow }) => has(workflow, ({ unsettled }) => unsettled),
    },
    {
      cause: 'runs-failed',
      problem: 'that have failed',
      flags: '--status failed',
      advice:
        'Correct the cause and retry them, or remove them. A child is retried with its parent.',
      appliesTo: ({ failed }) => failed > 0,
    },
  ];
  return {
    findings: [
      ...dropped,
      ...droppedIds(state, timeMs),
      ...deadlocks,
      ...troubles.flatMap((trouble) =>
        all
          .filter(trouble.appliesTo)
          .slice(0, findingsPerKindMax)
          .map((counts) => findingOf(trouble, counts)),
      ),
    ],
    gauges: all
      .slice(0, seriesCountMax)
      .flatMap((counts) => [
        ...runStatuses.map(
          (each) => ['workflow.runs', counts[each], counts.workflow, each] as const,
        ),
        ['workflow.delay', delayOf(counts) / 1_000, counts.workflow] as const,
      ]),
  };
}

function findingOf(
  { cause, problem, flags, advice }: Trouble,
  counts: RunCounts,
): Health['findings'][number] {
  const present = runStatuses.filter((status) => counts[status] > 0);
  return {
    cause,
    severity: 'warning',
    summary: `the workflow "${counts.workflow}" has runs ${problem}`,
    evidence: [present.map((status) => `${counts[status]} ${status}`).join(', ')],
    nextStep: `\`kommander runs list ${counts.workflow} ${flags}\` lists them. ${advice}`,
  };
}

/** A limit may be kept in a partition that has no run of its workflow. */
function deadlocksIn(state: Shards): Health['findings'] {
  const places = [...state.values()].flatMap(deadlockedPlaces);
  const workflows = new Set(places.map((place) => nameOf(place).workflow));
  return [...workflows].slice(0, findingsPerKindMax).map((workflow) => ({
    cause: 'runs-stranded',
    severity: 'warning',
    summary: `the workflow "${workflow}" has runs that use up its concurrency, and wait for children that need it too`,
    evidence: [
      'each run within the limit has a child, or a run below that, in the queue of the same limit',
    ],
    nextStep: `\`kommander runs list ${workflow} --status waiting\` lists them. Cancel them, or deploy a higher \`concurrency\`, which counts from the start of the next run. To prevent this, give the children a workflow or a \`concurrencyKey\` of their own.`,
  }));
}

/**
 * The finding about ids that were dropped early. It lasts for as long as such an id should still
 * have prevented a start.
 */
function droppedIds(state: Shards, timeMs: number): Health['findings'] {
  const [last] = [...state.values()]
    .flatMap(({ ids }) =>
      ids?.dropped !== undefined && ids.dropped.untilMs > timeMs ? ids.dropped : [],
    )
    .sort((one, other) => other.atMs - one.atMs);
  if (last === undefined) return [];
  const [agoText, earlyText] = [timeMs - last.atMs, last.untilMs - last.atMs].map(durationText);
  return [
    {
      cause: 'run-ids-dropped',
      severity: 'warning',
      summary:
        'the memory for the ids of finished runs is full, so an id prevents a second start for less than its lifetime',
      evidence: [`the last was dropped ${agoText} ago, ${earlyText} before its time`],
      nextStep:
        'Give the busiest workflows a shorter `idLifetime`, and start runs without an id where no request can be repeated.',
    },
  ];
}

/** The finding about runs that were dropped although they needed an administrator. */
function droppedUnsettled(state: Shards, timeMs: number): Health['findings'] {
  const losses = [...state.values()]
    .flatMap(({ lostUnsettled }) => lostUnsettled ?? [])
    .sort((one, other) => other.atMs - one.atMs);
  const [last] = losses;
  if (last === undefined || timeMs - last.atMs >= droppedReportMs.unsettled) return [];
  const count = losses.reduce((sum, each) => sum + each.count, 0);
  const agoText = durationText(Math.max(0, timeMs - last.atMs));
  return [
    {
      cause: 'runs-dropped',
      severity: 'warning',
      summary: 'unsettled runs were dropped, because the room for them is full',
      evidence: [`${count} so far; the last, of the workflow "${last.workflow}", ${agoText} ago`],
      nextStep:
        'What they have left behind is no longer known, so look for it in the systems on which they act. `kommander runs list --unsettled` lists those that are still kept: settle them before more are dropped.',
    },
  ];
}

function droppedForMemory(state: Shards, timeMs: number): Health['findings'] {
  const lastMs = Math.max(...Array.from(state.values(), ({ shedAtMs = -Infinity }) => shedAtMs));
  if (timeMs - lastMs >= droppedReportMs.shed) return [];
  return [
    {
      cause: 'runs-dropped',
      severity: 'warning',
      summary: "finished runs were dropped early, because a node's memory was full",
      evidence: [`the last was dropped ${durationText(Math.max(0, timeMs - lastMs))} ago`],
      nextStep:
        'New data is refused each time until that has made room. Give the nodes more memory, or let steps return smaller results.',
    },
  ];
}

/** How long the first ready run of each workflow has waited. */
function delaysOf(state: Shards, timeMs: number): Map<string, number> {
  const delays = new Map<string, number>();
  for (const shard of state.values())
    for (const [workflow, { ready }] of shard.lines) {
      const [first] = ready;
      const delayMs = first === undefined ? 0 : timeMs - indexedRun(shard, first).sinceMs;
      delays.set(workflow, Math.max(delays.get(workflow) ?? 0, delayMs));
    }
  return delays;
}

/** The workflows with a step that has no timeout, and has run for too long. */
function withSlowSteps(state: Shards, timeMs: number): Set<string> {
  const workflows = new Set<string>();
  for (const shard of state.values())
    for (const [key, { steps }] of shard.leases) {
      const oldest = steps?.find(({ hasTimeout }) => !hasTimeout);
      if (oldest === undefined) continue;
      const limitMs = indexedRun(shard, key).isStopping
        ? findingThresholds.stoppingStepMs
        : findingThresholds.stepMs;
      if (timeMs - oldest.sinceMs >= limitMs) workflows.add(nameOf(key).workflow);
    }
  return workflows;
}
