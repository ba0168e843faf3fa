// Administration of a queue: the queries that list and find jobs, and the commands of version 3
// that cancel, promote, pause and drain. A command's `noOpResult` gives its result if it would be a
// no-op, which avoids a needless migration to version 3.

import * as v from 'valibot';
import { drainJobs, removeJob } from '../jobs/job-removal.ts';
import { type FoundItem, findJob, jobsIn } from '../jobs/job-search.ts';
import { dropItem, enqueue, type QueueScope, queueScopeOf } from '../jobs/store.ts';
import {
  aName,
  aNumber,
  laterOperation,
  type Operation,
  type Operations,
  operation,
} from '../operation.ts';
import { limits, type State, type StoredItem, stateFull } from '../state.ts';
import { countsOf, listLengthMax } from './operations.ts';
import type { JobState } from './types.ts';

interface QueueName {
  readonly name: string;
}

export const jobStates: readonly JobState[] = ['ready', 'taken', 'delayed', 'failed'];

/** The jobs before a page are read too, so `offset` is limited. */
export const jobPageLimits = { offsetMax: 100_000, limitMax: 1_000 } as const;

export const listJobs: Operation<
  QueueName & { state: JobState; offset: number; limit: number },
  FoundItem[]
> = operation(
  'queue.jobs',
  {
    name: aName,
    state: v.picklist(jobStates),
    offset: aNumber(0, jobPageLimits.offsetMax),
    limit: aNumber(1, jobPageLimits.limitMax),
  },
  (recipesState, { name, state, offset, limit }) => {
    const scope = queueScopeOf(recipesState, name);
    const page: FoundItem[] = [];
    let [position, length] = [0, 0];
    for (const found of scope === undefined ? [] : jobsIn(scope, state)) {
      if (position++ < offset) continue;
      length += found.item.json.length;
      if (page.push(found) === limit || length >= listLengthMax) break;
    }
    return page;
  },
);

/** Finds one job. An `id` that is a string is the job's `uniqueId`. */
export const find: Operation<QueueName & { id: number | string }, FoundItem | undefined> =
  operation(
    'queue.find',
    { name: aName, id: v.union([aNumber(), aName]) },
    (state, { name, id }) => {
      const scope = queueScopeOf(state, name);
      const number = typeof id === 'number' ? id : scope?.queue.extension?.ids.get(id);
      return scope === undefined || number === undefined ? undefined : findJob(scope, number);
    },
  );

export const cancel: Operation<QueueName & { id: number }, boolean> = jobOperation(
  'queue.cancel',
  ['ready', 'delayed', 'failed'],
  dropItem,
);

export const promote: Operation<QueueName & { id: number }, boolean> = jobOperation(
  'queue.promote',
  ['delayed'],
  enqueue,
);

/** Pauses or resumes a queue. The result is whether that has changed anything. */
export const pause: Operation<QueueName & { isPaused: boolean }, boolean> = {
  ...laterOperation('queue.pause', { name: aName, isPaused: v.boolean() }, (state, fields) => {
    if (isAlreadySet(state, fields)) return false;
    state.pausedQueues ??= new Set();
    if (!fields.isPaused) return state.pausedQueues.delete(fields.name);
    if (state.pausedQueues.size >= limits.pausedQueuesMax) throw stateFull('pausedQueuesMax');
    state.pausedQueues.add(fields.name);
    return true;
  }),
  sinceVersion: 3,
  noOpResult: (state, fields) => (isAlreadySet(state, fields) ? { result: false } : undefined),
};

/** One step of a drain. Unless it is the last, the next one is written with its `throughId`. */
export interface Drained {
  readonly count: number;
  readonly throughId: number;
  readonly isDone: boolean;
}

const nothingDrained: Drained = { count: 0, throughId: 0, isDone: true };

export const drain: Operation<QueueName & { throughId?: number | undefined }, Drained> = {
  ...laterOperation(
    'queue.drain',
    { name: aName, throughId: v.optional(aNumber()) },
    (state, { name, throughId = state.lastItemId }, log) => {
      const scope = queueScopeOf(state, name);
      return scope ? { ...drainJobs({ ...scope, log }, throughId), throughId } : nothingDrained;
    },
  ),
  sinceVersion: 3,
  noOpResult(state, { name }) {
    const { ready, delayed } = countsOf(state.queues.get(name));
    return ready + delayed === 0 ? { result: nothingDrained } : undefined;
  },
};

/** Writes the steps of a drain, and resolves with the number of its jobs. */
export async function drainWhole(
  write: (fields: { throughId?: number }) => Promise<Drained>,
): Promise<number> {
  let step = await write({});
  let { count } = step;
  while (!step.isDone) {
    step = await write({ throughId: step.throughId });
    count += step.count;
  }
  return count;
}

const commands = [cancel, promote, pause, drain];

/** These commands work even while memory is full, when an operator needs them most. */
export const controlOperations: Operations = {
  commands,
  freeing: commands,
  queries: [listJobs, find],
};

function isAlreadySet(
  state: State,
  { name, isPaused }: QueueName & { isPaused: boolean },
): boolean {
  return (state.pausedQueues?.has(name) ?? false) === isPaused;
}

/** A command for one job. Its result is whether the job was in one of these states. */
function jobOperation(
  kind: string,
  states: readonly JobState[],
  move: (scope: QueueScope, item: StoredItem) => void,
): Operation<QueueName & { id: number }, boolean> {
  const foundIn = (scope: QueueScope | undefined, id: number): FoundItem | undefined => {
    const found = scope && findJob(scope, id);
    return found && states.includes(found.state) ? found : undefined;
  };
  return {
    ...laterOperation(kind, { name: aName, id: aNumber() }, (state, { name, id }, log) => {
      const scope = queueScopeOf(state, name, log);
      const found = foundIn(scope, id);
      if (scope === undefined || found === undefined) return false;
      removeJob({ ...scope, log }, found);
      move(scope, found.item);
      return true;
    }),
    sinceVersion: 3,
    noOpResult: (state, { name, id }) =>
      foundIn(queueScopeOf(state, name), id) ? undefined : { result: false },
  };
}
