// The commands that add jobs. Only `push` exists in version 1, where it must replay stored logs
// exactly as they ran.

import * as v from 'valibot';
import { addItem, type QueueScope } from '../jobs/store.ts';
import { isKommanderError } from '../library.ts';
import { aName, aNumber, aValue, laterOperation, type Operation, operation } from '../operation.ts';
import { aRetries } from './exchange.ts';
import type { PushOptions } from './types.ts';

export interface Pushed {
  readonly name: string;
  readonly value: unknown;
}

export type Settings = Pick<PushOptions, 'delayMs' | 'uniqueId' | 'attempts' | 'backoffMs'>;

export interface NewJob extends Settings {
  readonly json: string;
}

/** The bounds of `addAll`: its jobs, and the characters of one value. */
export const addLimits = { countMax: 256, lengthMax: 1_024 } as const;

/** Ten years. */
const delayMsMax = 315_360_000_000;

const aSettings = {
  delayMs: v.optional(aNumber(0, delayMsMax)),
  uniqueId: v.optional(aName),
  attempts: v.optional(aRetries.attempts),
  backoffMs: v.optional(aRetries.backoffMs),
};
const aJson = v.pipe(v.string(), v.maxLength(addLimits.lengthMax), v.check(isJsonText));

export const push: Operation<Pushed, number> = operation(
  'queue.push',
  { name: aName, value: aValue },
  (state, { name, value }, log) => addItem({ state, name, log }, { json: JSON.stringify(value) }),
);

/** A push with the settings that version 1 lacks. */
export const add: Operation<Pushed & Settings, number> = laterOperation(
  'queue.add',
  { name: aName, value: aValue, ...aSettings },
  (state, job, log) =>
    addJob({ state, name: job.name, log }, { ...job, json: JSON.stringify(job.value) }),
);

/** Several pushes. The result has the ids of the jobs before the first one that did not fit. */
export const addAll: Operation<{ name: string; jobs: NewJob[] }, number[]> = laterOperation(
  'queue.addAll',
  {
    name: aName,
    jobs: v.pipe(v.array(v.object({ json: aJson, ...aSettings })), v.maxLength(addLimits.countMax)),
  },
  (state, { name, jobs }, log) => {
    const ids: number[] = [];
    try {
      for (const job of jobs) ids.push(addJob({ state, name, log }, job));
    } catch (error) {
      if (!isKommanderError(error, 'STATE_FULL')) throw error;
    }
    return ids;
  },
);

function addJob(scope: Omit<QueueScope, 'queue'>, job: NewJob): number {
  const { json, delayMs, uniqueId, attempts, backoffMs } = job;
  const existingId = uniqueId && scope.state.queues.get(scope.name)?.extension?.ids.get(uniqueId);
  if (existingId) return existingId;
  const fields = {
    json,
    ...(uniqueId !== undefined && { uniqueId }),
    ...(attempts !== undefined && { attempts }),
    ...(backoffMs !== undefined && { backoffMs }),
  };
  return addItem(scope, fields, delayMs);
}

/** A worker parses the values of many jobs at once, so one bad text would spoil them all. */
function isJsonText(text: string): boolean {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}
