// The inputs of the public commands of version 1, and the parts that later versions build on.

import * as v from 'valibot';
import type { Schema } from '../../../index.ts';
import { byName, byRun, byShard } from './keys.ts';
import {
  type Change,
  kinds,
  limits,
  type RunName,
  type RunStatus,
  runStatuses,
  shardKeys,
  stopKinds,
} from './state.ts';

export const text = (what: string, lengthMax: number): v.GenericSchema<string> =>
  v.custom<string>(
    (given) =>
      typeof given === 'string' &&
      given !== '' &&
      given.length <= lengthMax &&
      given.isWellFormed(),
    `${what} must be a text of 1 to ${lengthMax} characters`,
  );
export const count = (max = Number.MAX_SAFE_INTEGER): v.GenericSchema<number> =>
  v.pipe(v.number(), v.integer(), v.minValue(0), v.maxValue(max));

/** Says in error messages what `workflowName` takes. */
export const workflowNames = "1 to 100 letters, digits and the characters '_', '.', ':' and '-'";
/** Has no slash, because a slash separates it from the id in the key of a run. */
export const workflowName: v.GenericSchema<string> = v.custom<string>(
  (given) => typeof given === 'string' && /^[\w.:-]{1,100}$/.test(given),
  `the name of a workflow must have ${workflowNames}`,
);
/** The name of a step, a wait or a signal. */
export const stepName = text('a name', 200);
/** The longest lease that a worker may ask for. */
export const leaseMsMax = 3_600_000;

const named = { workflow: workflowName, id: text('the id', 256) };
const run = text('the run', 512);
const shard = v.picklist(shardKeys);
const leaseMs = count(leaseMsMax);
const data = v.optional(v.unknown());
const short = v.optional(text('a text', 512));
const longText = v.pipe(v.string(), v.maxLength(8_192));

export interface Start extends RunName {
  readonly input?: unknown;
  /** Claims the run for the caller's worker. */
  readonly leaseMs?: number | undefined;
}

export interface Signal extends RunName {
  readonly name: string;
  readonly data?: unknown;
}

export interface Cancel extends RunName {
  readonly force?: boolean | undefined;
}

export interface Take {
  readonly shard: string;
  readonly workflows: readonly string[];
  readonly count: number;
  readonly leaseMs: number;
}

export interface Save {
  readonly run: string;
  readonly token: number;
  readonly changes: readonly Change[];
  /** The status that the run is to have. */
  readonly status: RunStatus;
  readonly result?: unknown;
  readonly error?: string | undefined;
}

export interface Renew {
  readonly shard: string;
  readonly leases: readonly (readonly [run: string, token: number])[];
}

const change = v.object({
  name: v.pipe(v.string(), v.maxLength(256)),
  kind: v.picklist([...kinds, ...stopKinds]),
  state: v.picklist(['waiting', 'done', 'failed']),
  value: data,
  error: v.optional(
    v.object({
      name: longText,
      message: longText,
      code: v.optional(longText),
      refusal: v.optional(longText),
    }),
  ),
  target: short,
  command: v.optional(longText),
  key: v.optional(longText),
  dueMs: v.optional(count(2 ** 50)),
  afterMs: v.optional(count(2 ** 50)),
  hasUndo: v.optional(v.boolean()),
  size: count(limits.runSizeMax),
});

export interface Options<Input> {
  readonly input: Schema<Input>;
  readonly key: (input: Input) => string;
  readonly public: true;
}

export function options<Input>(
  input: v.GenericSchema,
  key: (input: Input) => string,
): Options<Input> {
  return { input: input as Schema<Input>, key, public: true };
}

/**
 * Through these commands a worker can call any command of any service, public or not, so the port
 * requires full access for them.
 */
export function forWorkers<Input>(
  input: v.GenericSchema,
  key: (input: Input) => string,
): Options<Input> {
  return Object.assign(options(input, key), { [Symbol.for('kommander.fullAccess')]: true });
}

export const inputs = {
  start: options<Start>(v.object({ ...named, input: data, leaseMs: v.optional(leaseMs) }), byName),
  signal: options<Signal>(v.object({ ...named, name: stepName, data }), byName),
  cancel: options<Cancel>(v.object({ ...named, force: v.optional(v.boolean()) }), byName),
  named: options<RunName>(v.object(named), byName),
  take: forWorkers<Take>(
    v.object({
      shard,
      workflows: v.array(workflowName),
      count: count(limits.batchCountMax),
      leaseMs,
    }),
    byShard,
  ),
  save: forWorkers<Save>(
    v.object({
      run,
      token: count(),
      changes: v.pipe(v.array(change), v.maxLength(limits.batchSize / limits.entrySize + 2)),
      status: v.picklist(runStatuses),
      result: data,
      error: v.optional(longText),
    }),
    byRun,
  ),
  renew: forWorkers<Renew>(v.object({ shard, leases: v.array(v.tuple([run, count()])) }), byShard),
  review: forWorkers<{ readonly shard: string }>(v.object({ shard }), byShard),
};
