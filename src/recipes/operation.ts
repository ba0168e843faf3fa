// A command or query of a recipe: its name in the log, the shape of its fields, and what it does
// with the state.

import * as v from 'valibot';
import { isJson, KommanderError } from './library.ts';
import type { State } from './state.ts';

/**
 * The versions of `recipeMachine`. Version 2 adds timers, schedules and queue workers; version 3
 * adds cancelling, promoting, pausing and draining jobs; a partition migrates at the first command
 * that needs it. Version 4 has no command of its own: it lets suspects share a lease.
 */
export type Version = 1 | 2 | 3 | 4;

export interface Operation<Fields = never, Result = unknown> {
  readonly kind: string;
  /** @throws INVALID_ARGUMENT */
  readonly check: (fields: unknown) => void;
  /** For a command that has more options than every write has. @throws INVALID_ARGUMENT */
  readonly checkOptions?: (options: unknown) => void;
  /** The first version of `recipeMachine` that has the command. */
  readonly sinceVersion: Version;
  /**
   * For a command of version 3: its result if it would change nothing, so that a mistyped name or
   * id does not trigger the partition's migration to that version.
   */
  readonly noOpResult?: (state: State, fields: Fields) => { readonly result: Result } | undefined;
  /** Queries, and commands in version 1, get no `log`. */
  readonly run: (state: State, fields: Fields, log?: Log) => Result;
}

/** The time and the timers of the log, which a partition has from version 2 on. */
export interface Log {
  readonly timeMs: number;
  readonly entry: { readonly index: number; readonly timestamp: number };
  setTimer(id: string, when: { readonly atMs: number }, command: string, input: unknown): void;
  cancelTimer(id: string): void;
}

/** What one recipe adds to the state machine. */
export interface Operations {
  readonly commands: readonly Operation[];
  /**
   * The commands that are allowed while memory is full: they free memory, or only keep or hand out
   * what is stored.
   */
  readonly freeing: readonly Operation[];
  readonly queries: readonly Operation[];
  /** The operations that only nodes and timers call. The server takes all others from clients. */
  readonly internal?: readonly Operation[];
}

/** An operation as it is written and sent. */
export interface OperationCall {
  readonly kind: string;
}

export const aName: v.GenericSchema<string> = v.pipe(v.string(), v.minLength(1), v.maxLength(256));
/** An option that is checked where it is used. */
export const anOption: v.OptionalSchema<v.UnknownSchema, undefined> = v.optional(v.unknown());
export const aValue: v.GenericSchema<unknown> = v.nonOptional(v.unknown());

export function aNumber(min = 0, max: number = Number.MAX_SAFE_INTEGER): v.GenericSchema<number> {
  return v.pipe(v.number(), v.integer(), v.minValue(min), v.maxValue(max));
}

export function operation<Shape extends v.ObjectEntries, Result>(
  kind: string,
  shape: Shape,
  run: (state: State, fields: v.InferOutput<v.ObjectSchema<Shape, undefined>>, log?: Log) => Result,
): Operation<v.InferOutput<v.ObjectSchema<Shape, undefined>>, Result> {
  return { kind, sinceVersion: 1, check: checkOf(v.object(shape)), run };
}

/** A command that version 1 lacks. The first call of one migrates its partition to version 2. */
export function laterOperation<Shape extends v.ObjectEntries, Result>(
  kind: string,
  shape: Shape,
  run: (state: State, fields: v.InferOutput<v.ObjectSchema<Shape, undefined>>, log: Log) => Result,
): Operation<v.InferOutput<v.ObjectSchema<Shape, undefined>>, Result> {
  return { ...operation(kind, shape, run as () => Result), sinceVersion: 2 };
}

/** Runs a command when the log's time has reached `atMs`. It replaces the timer with this id. */
export function runAt<Fields>(
  log: Log,
  { id, atMs }: { readonly id: string; readonly atMs: number },
  { kind }: Operation<Fields>,
  fields: NoInfer<Fields>,
): void {
  log.setTimer(id, { atMs }, 'fire', { kind, ...fields });
}

/**
 * Serializes fields that are written later. The caller may change its value as soon as its call
 * returns.
 * @throws INVALID_ARGUMENT
 */
export function jsonTextOf(fields: object): string {
  if (isJson(fields)) return JSON.stringify(fields);
  throw new KommanderError('JSON cannot keep the value; use plain objects, lists and text', {
    code: 'INVALID_ARGUMENT',
    details: { argument: 'value' },
  });
}

/**
 * A function that throws INVALID_ARGUMENT for bad or unknown options: a misspelt condition must not
 * be ignored.
 */
export function optionsCheck(shape: v.ObjectEntries): (options: unknown) => void {
  const message = `the options are ${Object.keys(shape).join(', ')}`;
  return checkOf(v.optional(v.strictObject(shape, message)));
}

function checkOf(schema: v.GenericSchema): (fields: unknown) => void {
  return (fields) => {
    const [issue] = v.safeParse(schema, fields, { abortEarly: true }).issues ?? [];
    if (issue === undefined) return;
    const argument = v.getDotPath(issue) ?? 'options';
    throw new KommanderError(`the argument ${argument} is not valid: ${issue.message}`, {
      code: 'INVALID_ARGUMENT',
      details: { argument },
    });
  };
}

/**
 * Runs whichever of `operations` a call names. The call is checked here again, because anybody may
 * have written it.
 */
export function dispatcherOf(
  operations: readonly Operation[],
  version: Version,
): (state: State, call: OperationCall, log?: Log) => unknown {
  const byKind = new Map(operations.map((each) => [each.kind, each]));
  return (state, call, log) => {
    const found = byKind.get(call?.kind);
    if (found === undefined) throw unknownOperation(call?.kind, version);
    found.check(call);
    return found.run(state, call as never, log);
  };
}

/**
 * An unknown operation whose name looks like a recipe's stops the replica: replicas of a later
 * release apply it, and this replica would diverge from them.
 * Version 1 does not treat `schedule` as a recipe's name, and its stored logs must replay so.
 */
function unknownOperation(kind: unknown, version: Version): Error {
  const pattern = /^(lease|lock|map|queue|schedule|sequence)\.\w+$/;
  const recipe = typeof kind === 'string' ? pattern.exec(kind)?.[1] : undefined;
  if (recipe === undefined || (recipe === 'schedule' && version === 1))
    return new Error('no recipe has such an operation');
  return new KommanderError(`the recipes of this release lack ${String(kind)}; upgrade this node`, {
    code: 'APPLY_FAILED',
  });
}
