// Reads the timeline of a run. During an upgrade, a node without the run's partition may have to
// ask a node of release 0.4.0, which has the query `inspect` but not `timeline`.

import type { RunDetails, StepSummary } from '../workflows/index.ts';
import type { Phase, Timeline, TimelineRequest } from '../workflows/service/timeline.ts';
import { Refusal } from './requests.ts';
import { callWorkflows } from './workflow-calls.ts';

export interface ShownRun extends Timeline {
  /**
   * A node of release 0.4.0 has answered, so the run lacks the attempts of its steps, its parent,
   * and its remaining effects.
   */
  readonly isFromEarlierRelease?: true;
}

const stepsMax = 50;

/** Undefined for a run that is not kept. @throws Refusal */
export async function askTimeline(
  question: TimelineRequest,
  signal: AbortSignal,
): Promise<ShownRun | undefined> {
  try {
    return await callWorkflows<Timeline>('timeline', question, signal);
  } catch (error) {
    if (!(error instanceof Refusal && error.code === 'MACHINE_VERSION')) throw error;
    const { workflow, id } = question;
    const run = await callWorkflows<RunDetails>('inspect', { workflow, id }, signal);
    return run && timelineFrom(run, question);
  }
}

function timelineFrom(run: RunDetails, question: TimelineRequest): ShownRun {
  const narrowed = run.steps.filter(
    ({ name, status, failureCount }) =>
      status !== 'done' || failureCount > 0 || name.startsWith('undo:'),
  );
  const all = question.isNarrowed ? narrowed : run.steps;
  const lastFrom = Math.max(0, Math.ceil(all.length / stepsMax) - 1) * stepsMax;
  const from = Math.min(question.from ?? 0, lastFrom);
  return {
    ...run,
    steps: all
      .slice(from, from + stepsMax)
      .map((step) => ({ ...step, phases: [phaseOf(step, run)] })),
    from,
    stepsMax,
    stepCount: run.steps.length,
    narrowedCount: narrowed.length,
    remaining: [],
    remainingCount: 0,
    hasContinued: false,
    isFromEarlierRelease: true,
  };
}

/**
 * Shows all attempts of a step as one phase. The start is unknown, so the phase begins at the last
 * time that any step changed before this step ended.
 */
function phaseOf({ status, sinceMs, error }: StepSummary, run: RunDetails): Phase {
  if (status !== 'done' && status !== 'failed') return { outcome: 'open', fromMs: sinceMs };
  const earlier = run.steps.map((step) => step.sinceMs).filter((atMs) => atMs < sinceMs);
  return {
    outcome: status,
    fromMs: Math.max(run.startedAtMs, ...earlier),
    untilMs: sinceMs,
    isStartUnknown: true,
    error: status === 'failed' && error ? { name: 'Error', message: error } : undefined,
  };
}
