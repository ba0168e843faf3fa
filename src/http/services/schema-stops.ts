// Stops the one run of a schema once its budget is spent. Until then, its output is not affected.
// Valibot has a switch that ends a run at its next issue. The other libraries and asynchronous
// Valibot are broken off by an exception. The output of a stopped run must not be used.

import { isSchema, type Schema } from '../../services/commands/schema.ts';

export interface SchemaRun {
  /** Once true, it stays so. Only ArkType gives the number of its issues. */
  readonly mustStop: (issueCount?: number) => boolean;
  /** The issues so far, which Zod 3 and ArkType do not return after that. */
  issues?: readonly { readonly expected?: unknown }[] | undefined;
  /** Ends a run of asynchronous Valibot. */
  fail?: (error: unknown) => Promise<never>;
}

type Fields = Record<PropertyKey, unknown>;

/** A schema or a part of it, with the internals of Zod 4 (`_zod`), Zod 3 (`_def`) or ArkType. */
interface Part extends Fields {
  readonly _zod?: { readonly def?: Fields; readonly innerType?: Part };
  readonly _def?: Fields;
  readonly $?: { type(name: string): { narrow(predicate: Check): Check } };
}

/** What a library passes to all parts of one run. */
interface Context extends Fields {
  [runKey]?: SchemaRun;
  readonly issues?: SchemaRun['issues'];
}

type Check = (value: unknown, context?: Context) => unknown;

/** Marks a wrapped method, and has the run in a library's context. Other runs are not affected. */
const runKey = Symbol('run');
const links =
  'in out element innerType valueType left right options items rest catchall type schema item value wrapped pipe'.split(
    ' ',
  );
/** A lazy schema may make new parts without end. */
const partsMax = 1_024;
const stop = new RangeError('the validation was stopped');
let starting: { readonly root: unknown; readonly run: SchemaRun } | undefined;

/** @param validate runs the schema */
export function runStoppably<Result>(
  schema: Schema | undefined,
  run: SchemaRun,
  validate: () => Result,
): Result {
  const root = schema as unknown as Part;
  const vendor = schema?.['~standard'].vendor;
  if (vendor === 'arktype') return runArkType(root, run, validate);
  if (vendor !== 'zod' && vendor !== 'valibot') return validate();
  const parts = partsOf(root);
  for (const part of parts) {
    if (part._zod) wrap(part._zod, 'run', stepOfZod4);
    else if (part._def) wrap(part, '_parse', stepOfZod3);
    else if (part === root || part.async) wrap(part, '~run', stepOfValibot);
  }
  starting = { root, run };
  try {
    return validate();
  } finally {
    starting = undefined;
  }
}

/**
 * Whether an input may be accepted in spite of an issue in this part of Valibot. An issue that
 * expects a date or bigint may be converted away (`plain-input.ts`), and a raw action can add any.
 */
function mayForgive(part: Part): boolean {
  if ('fallback' in part || /^(Date|bigint)$/.test(String(part.expects))) return true;
  const steps = [part, ...((part.pipe ?? []) as Part[])];
  return steps.some(({ type }) => /^(union|variant|lazy|raw_\w+)$/.test(String(type)));
}

function partsOf(root: Part): Part[] {
  const parts = new Set([root]);
  for (const part of parts) {
    if (parts.size >= partsMax) break;
    const definition = part._zod?.def ?? part._def ?? part;
    const fields = Object.values(Object(part.shape ?? definition.shape ?? part.entries) as Fields);
    const lazy = part._zod?.innerType ?? part.schema;
    for (const each of [lazy, ...fields, ...links.flatMap((link) => definition[link])])
      if (isSchema(each)) parts.add(each as unknown as Part);
  }
  return [...parts];
}

function wrap<Value>(
  owner: Fields,
  name: string,
  step: (this: Part, check: Check, value: Value, context: Context) => unknown,
): void {
  const check = owner[name];
  if (typeof check !== 'function' || runKey in check) return;
  function wrapped(this: Part, value: Value, context: Context): unknown {
    return step.call(this, check as Check, value, context);
  }
  Reflect.set(owner, name, Object.assign(wrapped, { [runKey]: true }));
}

function breakOffIfDue(run: SchemaRun | undefined): void {
  if (run?.mustStop()) throw stop;
}

function stepOfZod4(
  this: unknown,
  check: Check,
  payload: { issues: unknown[] },
  context?: Context,
): unknown {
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

function stepOfZod3(this: unknown, check: Check, input: { parent: { common: Context } }): unknown {
  const { common } = input.parent;
  if (starting && starting.root === this && !(runKey in common)) {
    const { run } = starting;
    if (!run.mustStop()) run.issues = common.issues;
    common[runKey] = run;
    // This also reaches the parts that a lazy schema makes anew for each value.
    common.contextualErrorMap ??= (_issue: unknown, { defaultError }: Fields) => {
      breakOffIfDue(run);
      return { message: defaultError };
    };
  }
  breakOffIfDue(common[runKey]);
  return check.call(this, input);
}

function stepOfValibot(this: Part, check: Check, dataset: unknown, config: Context): unknown {
  if (this?.async && runKey in config) {
    breakOffIfDue(config[runKey]);
    return Promise.resolve(check.call(this, dataset, config)).catch(config[runKey]?.fail);
  }
  if (!starting || starting.root !== this || runKey in config)
    return check.call(this, dataset, config);
  const { run } = starting;
  const parts = partsOf(this);
  // If any issue refuses the whole input, the first one is enough.
  const endsAtIssue = parts.length < partsMax && !parts.some(mayForgive);
  const failure = Promise.withResolvers();
  // A list that is broken off drops the promises of its items, so they must never reject.
  run.fail = (error) => new Promise(() => failure.reject(error));
  const result = check.call(this, dataset, {
    ...config,
    [runKey]: run,
    get abortEarly() {
      return endsAtIssue || run.mustStop() || config.abortEarly;
    },
  });
  return this.async ? Promise.race([result, failure.promise]) : result;
}

/** ArkType's lists read the getter `failFast` of a context that only a predicate gets to see. */
function runArkType<Result>(root: Part, run: SchemaRun, validate: () => Result): Result {
  // ArkType keeps every type for good, so each schema makes this one only once.
  if (!root[runKey])
    root.$?.type('unknown').narrow((_: unknown, value: unknown) =>
      Reflect.defineProperty(root, runKey, { value, configurable: true }),
    )(0);
  let owner = root[runKey] as object | undefined;
  while (owner && !Object.hasOwn(owner, 'failFast')) owner = Object.getPrototypeOf(owner) as object;
  const original = owner && Object.getOwnPropertyDescriptor(owner, 'failFast');
  if (!owner || !original?.get) return validate();
  function get(this: Fields): boolean {
    if (!run.issues && run.mustStop(Number(this.errN ?? this.currentErrorCount)))
      run.issues = (this.errors as Context).issues;
    if (run.issues) throw stop;
    return original?.get?.call(this) === true;
  }
  Reflect.defineProperty(owner, 'failFast', { get });
  try {
    return validate();
  } finally {
    Reflect.defineProperty(owner, 'failFast', original);
  }
}
