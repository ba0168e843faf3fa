// The findings and gauges of the service. The work grows with the workflows, not with the runs.

import type { Health, QueryContext } from '../../index.ts';
import { runStatuses, type Shards } from './state.ts';
import { countsOf, type RunCounts } from './views.ts';

/** How long a run is ready before that is a finding. A deployment must not cause one. */
const readyMsMax = 60_000;
/** The workflows that have series of their own. */
const seriesCountMax = 100;

export function healthOf(state: Shards, { timeMs }: QueryContext): Health | undefined {
  const all = countsOf(state);
  if (all.length === 0) return undefined;
  const delays = new Map<string, number>();
  for (const { lines, runs } of state.values())
    for (const [workflow, { ready }] of lines) {
      const [first = ''] = ready;
      const delayMs = timeMs - (runs.get(first)?.sinceMs ?? timeMs);
      delays.set(workflow, Math.max(delays.get(workflow) ?? 0, delayMs));
    }
  const delayOf = ({ workflow }: RunCounts): number => delays.get(workflow) ?? 0;
  const finding = (
    status: 'ready' | 'stuck' | 'failed',
    words: { readonly cause: string; readonly problem: string; readonly advice: string },
    concerned = all.filter((counts) => counts[status] > 0),
  ): Health['findings'] =>
    concerned.slice(0, 16).map((counts) => ({
      cause: words.cause,
      severity: 'warning',
      summary: `the workflow "${counts.workflow}" has runs ${words.problem}`,
      evidence: [
        runStatuses
          .flatMap((each) => (counts[each] > 0 ? `${counts[each]} ${each}` : []))
          .join(', '),
      ],
      nextStep: `\`kommander runs list ${counts.workflow} --status ${status}\` lists them. ${words.advice}`,
    }));
  return {
    findings: [
      ...finding('stuck', {
        cause: 'runs-stranded',
        problem: 'that its code cannot continue',
        advice: 'Each has the reason. They go on when a worker with fitting code starts.',
      }),
      ...finding(
        'ready',
        {
          cause: 'runs-stranded',
          problem: 'that no worker takes',
          advice: 'Start a worker that has this workflow, or raise the concurrency of the workers.',
        },
        all.filter((counts) => delayOf(counts) >= readyMsMax),
      ),
      ...finding('failed', {
        cause: 'runs-failed',
        problem: 'that have failed',
        advice: 'Correct the cause and retry them, or remove them.',
      }),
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
