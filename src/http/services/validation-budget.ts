// Bounds the memory that schemas take for the inputs of callers. A schema makes an issue of each
// missing field of each item, so three bytes of input can become many kilobytes. Standard Schema
// cannot be told to stop early, and a limit of items would refuse valid inputs. So while a schema
// runs, some properties of a wide input are getters that look at the heap.

import * as v from 'valibot';
import { KommanderError } from '../../base/errors.ts';
import { isThenable } from '../../base/thenables.ts';
import { orInvalidInput, parsedInput } from '../../node/api/services/calls/service-access.ts';
import { collectNow } from '../../ports/collections.ts';
import { heapUse, ownHeapLimit } from '../../ports/process-limits.ts';
import { withRejectionsHandled } from '../../services/commands/containment.ts';
import type { Parsed, Schema } from '../../services/commands/schema.ts';
import { issuesText } from '../../services/commands/verdict.ts';
import { refusedArgument } from '../../services/service/calls.ts';
import { systemClock } from '../../time/system-clock.ts';

type Operation = Parameters<typeof parsedInput>[0];

const heapBytes = ownHeapLimit();
/** So few values cannot fill the heap, even if each has a hundred issues. */
const wideValuesMin = heapBytes / 262_144;
const valuesPerCheck = 64;

/** One request may have many narrow inputs, whose asynchronous schemas all run at once. */
let turn: { valueCount: number; isSpent: (() => boolean) | undefined } | undefined;

/**
 * As `parsedInput`, for an input that `decodeInput` has made. It is emptied if it takes too much.
 * @throws INVALID_ARGUMENT, QUEUE_FULL
 */
export function parsedWithinBudget(operation: Operation, input: unknown): Parsed | Promise<Parsed> {
  const valueCount = countValues(input);
  if (turn?.isSpent?.()) {
    const message = 'other inputs are being validated, and take too much memory; try again';
    throw new KommanderError(message, { code: 'QUEUE_FULL' });
  }
  const parsing = (valueCount < wideValuesMin ? parsedInput : parsedWatched)(operation, input);
  if (isThenable(parsing)) {
    if (turn === undefined) systemClock.defer(() => (turn = undefined));
    turn ??= { valueCount: 0, isSpent: undefined };
    turn.valueCount += valueCount;
    if (turn.valueCount >= wideValuesMin) turn.isSpent ??= newBudget();
  }
  return parsing;
}

export function isWide(input: unknown): boolean {
  return countValues(input) >= wideValuesMin;
}

/** Returns whether the heap has since grown by too much. Libraries copy their issues at the end. */
function newBudget(): () => boolean {
  let baseBytes = heapUse().usedBytes;
  let isSpent = false;
  const isExceeded = (): boolean => {
    const { usedBytes } = heapUse();
    baseBytes = Math.min(baseBytes, usedBytes);
    return usedBytes - baseBytes > Math.max((heapBytes - baseBytes) / 8, heapBytes / 32);
  };
  return () => {
    if (isSpent || !isExceeded()) return isSpent;
    collectNow('young');
    isSpent = isExceeded();
    return isSpent;
  };
}

function parsedWatched(operation: Operation, input: unknown): Parsed | Promise<Parsed> {
  const isSpent = newBudget();
  const watch: Watch = { check, counts: new Map(), restorers: [] };
  let refusal: KommanderError | undefined;
  let hasEnded = false;
  function check(): void {
    if (hasEnded || refusal !== undefined || !isSpent()) return;
    const problem = `its validation takes too much of the node's heap; send fewer items, which also shows whether they are valid, or give the node a larger heap`;
    refusal = refusedArgument('input', new RangeError(problem));
    // A library may catch the error and begin again. A second error might reject a promise that the
    // first has made it drop, so it finds nothing more to check instead.
    for (const container of watch.counts.keys()) empty(container);
    throw refusal;
  }
  const end = (): void => {
    hasEnded = true;
    if (refusal !== undefined) throw refusal;
    for (const restore of watch.restorers) restore();
  };
  const unwatchZod4 = orInvalidInput(watchZod4, operation.options?.input, check);
  countValues(input, watch);
  let parsing: Parsed | Promise<Parsed> | undefined;
  try {
    rehearseZod3(operation.options?.input, input, check);
    parsing = tryParseValibot(operation.options?.input, input) ?? parsedInput(operation, input);
    return isThenable(parsing) ? parsing.finally(end) : parsing;
  } finally {
    unwatchZod4();
    if (!isThenable(parsing)) end();
  }
}

/** Valibot can stop at the first issue, which saves seconds. @throws INVALID_ARGUMENT */
function tryParseValibot(schema: Schema | undefined, input: unknown): Parsed | undefined {
  if (schema?.['~standard'].vendor !== 'valibot' || Reflect.get(schema, 'async') !== false)
    return undefined;
  const run = () => v.safeParse(schema as v.GenericSchema, input, { abortEarly: true });
  const { issues, output } = orInvalidInput(run);
  if (issues === undefined) return { value: output };
  // `plain-input.ts` needs all issues of these types.
  if (issues[0].expected === 'Date' || issues[0].expected === 'bigint') return undefined;
  throw refusedArgument('input', new Error(issuesText(issues)));
}

/** Zod 3 copies a list before it checks any item, but its own method tells of each issue. */
function rehearseZod3(schema: Schema | undefined, input: unknown, check: () => void): void {
  if (schema?.['~standard'].vendor !== 'zod' || '_zod' in schema) return;
  const errorMap = (): object => {
    check();
    return { message: '' };
  };
  const zod = schema as Schema & { safeParse(input: unknown, options: object): unknown };
  try {
    withRejectionsHandled(() => zod.safeParse(input, { errorMap }));
  } catch {
    // The run that follows has the verdict.
  }
}

interface ZodPart {
  readonly def?: Record<string, object | undefined>;
  readonly innerType?: object;
  readonly run: (...given: unknown[]) => unknown;
}
const zodLinks = 'in out element innerType valueType left right options items rest catchall';
/** A lazy schema may make new parts without end. */
const zodPartsMax = 1_024;

/** A pipe checks a copy, which has no getters, so the schema's parts look at the heap as well. */
function watchZod4(schema: Schema | undefined, check: () => void): () => void {
  const runs = new Map<ZodPart, ZodPart['run']>();
  const found: unknown[] = [schema];
  for (const each of found) {
    const part = (each as { _zod?: ZodPart } | undefined)?._zod;
    if (part?.def === undefined || runs.has(part) || runs.size >= zodPartsMax) continue;
    runs.set(part, part.run);
    const linked = zodLinks.split(' ').flatMap((link) => part.def?.[link]);
    found.push(part.innerType, ...linked, ...Object.values<unknown>({ ...part.def.shape }));
  }
  let runCount = 0;
  for (const [part, run] of runs)
    Reflect.set(part, 'run', (...given: unknown[]) => {
      if (++runCount % valuesPerCheck === 0) check();
      return run.apply(part, given);
    });
  return () => {
    for (const [part, run] of runs) Reflect.set(part, 'run', run);
  };
}

interface Watch {
  readonly check: () => void;
  /** The values in each watched container, which an input may use several times. */
  readonly counts: Map<object, number>;
  readonly restorers: (() => void)[];
}

/** With `watch`, also places the getters. `decodeInput` has bounded depth and repetitions. */
function countValues(value: unknown, watch?: Watch): number {
  if (typeof value !== 'object' || value === null || ArrayBuffer.isView(value)) return 1;
  let count = watch?.counts.get(value) ?? 1;
  if (count > 1) return count;
  if (value instanceof Map || value instanceof Set) {
    if (value instanceof Map) for (const key of value.keys()) count += countValues(key, watch);
    for (const item of value.values()) count += countValues(item, watch);
    if (watch !== undefined && count >= valuesPerCheck) watchIterator(watch, value);
  } else {
    let checkedCount = 0;
    for (const key of Array.isArray(value) ? value.keys() : Object.keys(value)) {
      count += countValues(value[key as keyof object], watch);
      if (watch === undefined || count - checkedCount < valuesPerCheck) continue;
      checkedCount = count;
      watchProperty(watch, value, key);
    }
  }
  if (count >= valuesPerCheck) watch?.counts.set(value, count);
  return count;
}

function watchProperty({ check, restorers }: Watch, container: object, key: PropertyKey): void {
  const value: unknown = Reflect.get(container, key);
  function get(): unknown {
    check();
    return value;
  }
  function set(this: object, next: unknown): void {
    Reflect.defineProperty(this, key, { value: next, writable: true });
  }
  Reflect.defineProperty(container, key, { get, set });
  restorers.push(() => {
    if (Object.getOwnPropertyDescriptor(container, key)?.get === get) set.call(container, value);
  });
}

function watchIterator({ check, restorers }: Watch, container: Iterable<unknown>): void {
  const iterate = container[Symbol.iterator].bind(container);
  function* value(): Iterable<unknown> {
    for (const item of { [Symbol.iterator]: iterate }) {
      check();
      yield item;
    }
  }
  Reflect.defineProperty(container, Symbol.iterator, { value, configurable: true });
  restorers.push(() => Reflect.deleteProperty(container, Symbol.iterator));
}

function empty(container: object): void {
  if (container instanceof Map || container instanceof Set) container.clear();
  else if (Array.isArray(container)) Reflect.set(container, 'length', 0);
  else for (const key of Object.keys(container)) Reflect.deleteProperty(container, key);
}
