// The statuses of runs, and the actions on runs.

import type { RunStatus, RunSummary } from '../workflows/index.ts';
import type { Timeline } from '../workflows/service/timeline.ts';
import type { Action } from './actions.ts';
import { hrefOf } from './address.ts';
import { actionOn, type Kind, type Verb } from './item-actions.ts';
import { timeoutSignal } from './requests.ts';
import type { Tone } from './verdict.ts';
import { callWorkflows } from './workflow-calls.ts';

/** The statuses that need attention most come first. */
export const runTones: Readonly<Record<RunStatus, Tone>> = {
  failed: 'warning',
  stuck: 'warning',
  running: 'info',
  ready: 'info',
  waiting: 'info',
  completed: 'good',
  cancelled: 'unknown',
};
export const runStatuses = Object.keys(runTones) as readonly RunStatus[];

export function hasEnded({ status }: RunSummary): boolean {
  return status === 'completed' || status === 'failed' || status === 'cancelled';
}

export function runHref({ workflow, id }: Pick<RunSummary, 'workflow' | 'id'>): string {
  return hrefOf(['workflows', workflow, id]);
}

const retry: Verb<RunSummary> = {
  name: 'Retry',
  participle: 'retried',
  effects: [
    'The step that has failed, and those that were undone, run again. If an undo has failed, only that is repeated.',
    'A retry that could leave wrong effects is refused, and so is that of a child.',
    'A run that is unsettled because of a recovery is only marked as right to wait.',
    'A run under way that has left an effect before continueAsNew does not change. Settle that effect by hand, and use `kommander runs retry WORKFLOW ID --force`.',
  ],
  suits: (run) =>
    run.status === 'failed' || run.status === 'stuck' || (!!run.isUnsettled && !hasEnded(run)),
  apply: calling('retry'),
};

export const runKind: Kind<RunSummary> = {
  noun: 'run',
  keyOf: ({ cursor }) => cursor,
  nameOf: ({ id }) => id,
  hrefOf: runHref,
  verbs: [
    retry,
    {
      name: 'Cancel',
      participle: 'told to stop',
      effects: [
        'A run undoes its finished steps, last first, and ends. One that was stuck and has recovered goes on.',
      ],
      isFinal: true,
      newCheck: () => async (run) => {
        const present = await presentOf(run);
        return present !== undefined && (run.status !== 'stuck' || present.status === 'stuck');
      },
      suits: (run) => !hasEnded(run),
      apply: calling('cancel'),
    },
    {
      name: 'Remove',
      participle: 'removed',
      effects: [
        'A run is deleted permanently, unless it is retried meanwhile. Its id can start another.',
      ],
      isFinal: true,
      newCheck: () => async (run) => (await presentOf(run))?.sinceMs === run.sinceMs,
      suits: hasEnded,
      apply: calling('remove'),
    },
  ],
};

/** Offered for one run at a time, because somebody has to check the effects that each has left. */
export function forceRetry(run: RunSummary, obstacle: string): Action {
  const effects = [
    `A retry is unsafe: ${obstacle}.`,
    'The step that has failed, and those that were undone, run again all the same.',
  ];
  const verb = { ...retry, effects, apply: calling('retry', { force: true }) };
  return { ...actionOn(runKind, verb, [run]), confirmationText: 'force' };
}

/** Undefined if the run is gone, also if another one has its id by now. */
async function presentOf({ workflow, id, cursor }: RunSummary): Promise<RunSummary | undefined> {
  const present = await callWorkflows<Timeline>('timeline', { workflow, id }, timeoutSignal());
  return present?.cursor === cursor ? present : undefined;
}

function calling(name: string, options: object = {}): Verb<RunSummary>['apply'] {
  return async ({ workflow, id }, signal) =>
    (await callWorkflows(name, { workflow, id, ...options }, signal)) === true;
}
