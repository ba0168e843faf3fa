// The actions on queues, jobs and schedules. Those on a whole queue name no counts, because these
// change all the time.

import type { FoundItem } from '../recipes/jobs/job-search.ts';
import type { Drained } from '../recipes/queues/control.ts';
import type { JobState } from '../recipes/queues/types.ts';
import type { Action } from './actions.ts';
import { hrefOf } from './address.ts';
import type { Check } from './batch.ts';
import type { Kind } from './item-actions.ts';
import { fetchJson, timeoutSignal } from './requests.ts';
import { pluralize } from './words.ts';

/**
 * Calls a recipe (a built-in queue, lock or schedule). The call is sent in the body, as
 * `kommander/client` does, because not every name fits into a path.
 */
export async function callRecipe<Result>(call: object, signal: AbortSignal): Promise<Result> {
  return (await fetchJson<{ result: Result }>('recipes', { body: { op: 'recipe', call }, signal }))
    .result;
}

/** The jobs of one queue. */
export function jobKind(name: string): Kind<FoundItem> {
  const verbFor = (kind: string, state: JobState, other?: JobState) => ({
    suits: (job: FoundItem) => job.state === state || job.state === other,
    apply: ({ item: { id } }: FoundItem, signal: AbortSignal) =>
      callRecipe<boolean>({ kind, name, id }, signal),
  });
  // A job keeps its id when it fails, and nobody has seen that failure yet.
  const newCheck = (): Check<FoundItem> => async (job) => {
    const call = { kind: 'queue.find', name, id: job.item.id };
    const present = await callRecipe<FoundItem | undefined>(call, timeoutSignal());
    return present !== undefined && present.failedAtMs === job.failedAtMs;
  };
  return {
    noun: 'job',
    keyOf: ({ item }) => String(item.id),
    nameOf: ({ item }) => String(item.id),
    hrefOf: ({ item }) => hrefOf(['queues', name, item.id]),
    verbs: [
      {
        name: 'Retry',
        participle: 'retried',
        effects: ['A job goes to the end of the queue, with all its attempts.'],
        ...verbFor('queue.retry', 'failed'),
      },
      {
        name: 'Remove',
        participle: 'removed',
        effects: ['A job and its error are permanently deleted, unless it is retried meanwhile.'],
        isFinal: true,
        newCheck,
        ...verbFor('queue.remove', 'failed'),
      },
      {
        name: 'Promote',
        participle: 'promoted',
        effects: ['A job goes to the end of the queue now, without its delay.'],
        ...verbFor('queue.promote', 'delayed'),
      },
      {
        name: 'Cancel',
        participle: 'cancelled',
        effects: ['A job is deleted permanently, unless a worker has it or it has failed by now.'],
        isFinal: true,
        newCheck,
        ...verbFor('queue.cancel', 'ready', 'delayed'),
      },
    ],
  };
}

export function pauseQueue(name: string, isPaused: boolean): Action {
  const buttonLabel = isPaused ? 'Pause' : 'Resume';
  const steps = isPaused
    ? ['Workers finish the jobs that they have, and get no others.', 'Jobs can still be added.']
    : ['Workers get the jobs of the queue again.'];
  return actionOf(
    { title: `${buttonLabel} the queue “${name}”`, buttonLabel },
    steps,
    async (signal) => {
      await callRecipe({ kind: 'queue.pause', name, isPaused }, signal);
      return isPaused ? 'The queue is paused.' : 'The queue hands out jobs again.';
    },
  );
}

export function drainQueue(name: string): Action {
  const steps = [
    'All jobs that are ready or delayed when you confirm are deleted permanently, also new ones.',
    'Taken and failed jobs stay.',
  ];
  return actionOf(
    { title: `Drain the queue “${name}”`, buttonLabel: 'Drain', confirmationText: 'drain' },
    steps,
    async (signal) => {
      let count = 0;
      for (let step: Partial<Drained> = {}; !step.isDone; count += step.count ?? 0)
        step = await callRecipe({ kind: 'queue.drain', name, throughId: step.throughId }, signal);
      return `${pluralize(count, 'job is', 'jobs are')} removed.`;
    },
  );
}

export function removeSchedule(name: string): Action {
  const steps = [
    'The schedule ends in all processes, and its runs lose their leases.',
    'It returns when a process sets it again.',
  ];
  return actionOf(
    { title: `Remove the schedule “${name}”`, buttonLabel: 'Remove the schedule' },
    steps,
    async (signal) => {
      await callRecipe({ kind: 'schedule.remove', name }, signal);
      return 'The schedule is removed.';
    },
  );
}

function actionOf(
  words: Omit<Action, 'plan'>,
  steps: readonly string[],
  run: (signal: AbortSignal) => Promise<string>,
): Action {
  return { ...words, plan: () => Promise.resolve({ steps, run }) };
}
