// Stops the one run of a schema early, without touching its input. Until then, the run is like any
// other. Valibot and ArkType have a switch that ends a run at its next issue. Zod and asynchronous
// Valibot go on regardless, so each of their parts asks before it checks a value.

import type { Schema } from '../../services/commands/schema.ts';

export interface SchemaRun {
  /** Once true, it stays so. */
  readonly mustStop: () => boolean;
  /** Values were left unchecked, so an output must not be used. */
  isBrokenOff?: true;
  /** The issues so far, which Zod 3 does not return after that. */
  issues?: readonly { readonly expected?: unknown }[];
}

// biome-ignore lint/suspicious/noExplicitAny: the internals of libraries, in any of their versions
type Foreign = any;

/** Marks a wrapped method, and has the run in a library's context. Other runs are not affected. */
const runKey = Symbol('run');
const links =
  'in out element innerType valueType left right options items rest catchall type schema item value wrapped pipe'.split(
    ' ',
  );
/** A lazy schema may make new parts without end. */
const partsMax = 1_024;
/** ArkType's issues are final, and in version 2 each costs more than the one before. */
const arkIssuesMax = 100;
const stop = new RangeError('the validation was stopped');
let starting:
  | { readonly root: unknown; readonly run: SchemaRun; readonly endsAtIssue: boolean }
  | undefined;

/** @param validate runs the schema */
export function runStoppably<Result>(
  schema: Schema | undefined,
  run: SchemaRun,
  validate: () => Result,
): Result {
  const root: Foreign = schema;
  const vendor = schema?.['~standard'].vendor;
  if (vendor === 'arktype') return runArkType(root, validate);
  if (vendor !== 'zod' && vendor !== 'valibot') return validate();
  const parts = partsOf(root);
  for (const part of parts) {
    if (part._zod) wrap(part._zod, 'run', stepOfZod4);
    else if (part._def) wrap(part, '_parse', stepOfZod3);
    else if (part === root || part.async) wrap(part, '~run', stepOfValibot);
  }
  starting = {
    root,
    run,
    endsAtIssue: vendor === 'valibot' && parts.length < partsMax && !parts.some(mayForgive),
  };
  try {
    return validate();
  } finally {
    starting = undefined;
  }
}

/** Whether an input may be accepted in spite of an issue in this part of Valibot. */
function mayForgive(part: Foreign): boolean {
  return 'fallback' in part || /^(union|variant|lazy|date|bigint)$/.test(part.type);
}

function partsOf(root: Foreign): Foreign[] {
  const parts = new Set<Foreign>([root]);
  for (const part of parts) {
    if (parts.size >= partsMax) break;
    const definition = part._zod?.def ?? part._def ?? part;
    const fields = Object.values({ ...(part.shape ?? definition.shape ?? part.entries) });
    const lazy = part._zod?.innerType ?? part.schema;
    for (const each of [lazy, ...fields, ...links.flatMap((link) => definition[link])])
      if (each?.['~standard']) parts.add(each);
  }
  return [...parts];
}

function wrap(owner: Foreign, name: string, step: (...given: Foreign[]) => unknown): void {
  const check = owner[name];
  if (typeof check !== 'function' || runKey in check) return;
  function wrapped(this: unknown, value: unknown, context: unknown): unknown {
    return step.call(this, check, value, context);
  }
  Reflect.set(owner, name, Object.assign(wrapped, { [runKey]: true }));
}

function breakOffIfDue(run: SchemaRun | undefined): void {
  if (!run?.mustStop()) return;
  run.isBrokenOff = true;
  throw stop;
}

function stepOfZod4(this: unknown, check: Foreign, payload: Foreign, context: Foreign): unknown {
  if (starting && context) context[runKey] ??= starting.run;
  try {
    breakOffIfDue(context?.[runKey]);
    return check.call(this, payload, context);
  } catch (error) {
    // A part that has issues has failed anyway, and they tell the caller why.
    if (error !== stop || payload.issues.length === 0) throw error;
    return Object.assign(payload, { aborted: true });
  }
}

function stepOfZod3(this: unknown, check: Foreign, input: Foreign): unknown {
  const { common } = input.parent;
  if (starting && starting.root === this && !(runKey in common)) {
    const { run } = starting;
    if (!run.isBrokenOff) run.issues = common.issues;
    common[runKey] = run;
    // This also reaches the parts that a lazy schema makes anew for each value.
    common.contextualErrorMap ??= (_issue: unknown, { defaultError }: Foreign) => {
      breakOffIfDue(run);
      return { message: defaultError };
    };
  }
  breakOffIfDue(common[runKey]);
  return check.call(this, input);
}

function stepOfValibot(this: Foreign, check: Foreign, dataset: unknown, config: Foreign): unknown {
  if (this?.async && runKey in config) {
    breakOffIfDue(config[runKey].run);
    return Promise.resolve(check.call(this, dataset, config)).catch(config[runKey].fail);
  }
  if (!starting || starting.root !== this || runKey in config)
    return check.call(this, dataset, config);
  const { run, endsAtIssue } = starting;
  const failure = Promise.withResolvers();
  // A list that is broken off drops the promises of its items, so they must never reject.
  const fail = (error: unknown) => new Promise(() => failure.reject(error));
  const result = check.call(this, dataset, {
    ...config,
    [runKey]: { run, fail },
    get abortEarly() {
      return endsAtIssue || run.mustStop() || config.abortEarly;
    },
  });
  return this.async ? Promise.race([result, failure.promise]) : result;
}

/** The switch is a getter of ArkType's context, which only a predicate gets to see. */
function runArkType<Result>(root: Foreign, validate: () => Result): Result {
  // ArkType keeps every type for good, so each schema makes this one only once.
  if (!root[runKey])
    root.$?.type('unknown').narrow((_: unknown, value: unknown) =>
      Reflect.defineProperty(root, runKey, { value, configurable: true }),
    )(0);
  let owner = root[runKey];
  while (owner && !Object.hasOwn(owner, 'failFast')) owner = Object.getPrototypeOf(owner);
  const original = owner && Object.getOwnPropertyDescriptor(owner, 'failFast');
  if (!original?.get) return validate();
  function get(this: Foreign): boolean {
    return original.get.call(this) || (this.errN ?? this.currentErrorCount) > arkIssuesMax;
  }
  Reflect.defineProperty(owner, 'failFast', { get });
  try {
    return validate();
  } finally {
    Reflect.defineProperty(owner, 'failFast', original);
  }
}
