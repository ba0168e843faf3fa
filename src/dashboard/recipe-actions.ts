// The actions on queues, jobs and schedules. Their plans have no counts, which change all the time.

import type { Drained } from '../recipes/queues/control.ts';
import type { Action } from './actions.ts';
import { callRecipe } from './recipe-polling.ts';
import { counted } from './words.ts';

const jobActions = {
  Retry: [
    'queue.retry',
    'The job goes to the end of the queue, with all its attempts.',
    'is ready again',
  ],
  Remove: ['queue.remove', 'The job and its error are deleted for good.', 'is removed'],
  Promote: [
    'queue.promote',
    'The job goes to the end of the queue now, without its delay.',
    'is ready',
  ],
  Cancel: [
    'queue.cancel',
    'The job is deleted for good, unless a worker has it by now.',
    'is cancelled',
  ],
} as const;

export type JobVerb = keyof typeof jobActions;

const endsWayBack = 'The first such change ends the way back to release 0.3.0.';

export function changeJob(verb: JobVerb, name: string, id: number): Action {
  const [kind, step, outcome] = jobActions[verb];
  const steps = verb === 'Retry' || verb === 'Remove' ? [step] : [step, endsWayBack];
  return actionOf({ title: `${verb} job ${id}`, verb: `${verb} the job` }, steps, async (signal) =>
    (await callRecipe({ kind, name, id }, signal))
      ? `Job ${id} ${outcome}.`
      : `Nothing was changed: job ${id} is no longer where it was.`,
  );
}

export function pauseQueue(name: string, isPaused: boolean): Action {
  const verb = isPaused ? 'Pause' : 'Resume';
  const steps = isPaused
    ? [
        'Workers finish the jobs that they have, and get no others.',
        'Jobs can still be added.',
        endsWayBack,
      ]
    : ['Workers get the jobs of the queue again.'];
  return actionOf({ title: `${verb} the queue “${name}”`, verb }, steps, async (signal) => {
    await callRecipe({ kind: 'queue.pause', name, isPaused }, signal);
    return isPaused ? 'The queue is paused.' : 'The queue hands out jobs again.';
  });
}

export function drainQueue(name: string): Action {
  const steps = [
    'All jobs that are ready or delayed are deleted for good.',
    'Taken and failed jobs stay.',
    endsWayBack,
  ];
  return actionOf(
    { title: `Drain the queue “${name}”`, verb: 'Drain', typed: 'drain' },
    steps,
    async (signal) => {
      let count = 0;
      for (let step: Partial<Drained> = {}; !step.isDone; count += step.count ?? 0)
        step = await callRecipe({ kind: 'queue.drain', name, throughId: step.throughId }, signal);
      return `${counted(count, 'job is', 'jobs are')} removed.`;
    },
  );
}

export function removeSchedule(name: string): Action {
  const steps = [
    'The schedule ends in all processes, and its runs lose their leases.',
    'It returns when a process sets it again.',
  ];
  return actionOf(
    { title: `Remove the schedule “${name}”`, verb: 'Remove the schedule' },
    steps,
    async (signal) => {
      await callRecipe({ kind: 'schedule.remove', name }, signal);
      return 'The schedule is removed.';
    },
  );
}

export function actionOf(
  words: Omit<Action, 'plan'>,
  steps: readonly string[],
  run: (signal: AbortSignal) => Promise<string>,
): Action {
  return { ...words, plan: () => Promise.resolve({ steps, run }) };
}
