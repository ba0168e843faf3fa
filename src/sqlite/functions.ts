// Replaces the functions of SQLite that read the clock or draw random numbers by those that use the
// time and the numbers of the command. Defaults, triggers and views call the replacements too.

import { createHash } from 'node:crypto';
import type { DatabaseSync, SQLOutputValue, StatementSync } from 'node:sqlite';

/** The time and random numbers for SQL. If `random` is absent, SQLite's own generator is used. */
export interface SqlSources {
  readonly timeMs: number;
  readonly random?: () => number;
}

/** The positions of the arguments that are times. */
export const timeArguments: Readonly<Record<string, readonly number[]>> = {
  date: [0],
  time: [0],
  datetime: [0],
  julianday: [0],
  unixepoch: [0],
  strftime: [1],
  timediff: [0, 1],
};
/** The keywords that call a function without arguments. */
export const timeKeywords: Readonly<Record<string, string>> = {
  current_date: 'date',
  current_time: 'time',
  current_timestamp: 'datetime',
};
/** Gives NULL, and does not count as deterministic. */
export const nullFunction = '_kommander_null';
export const randomBytesMax = 1_048_576;

/** A connection with SQLite's own functions, and its statements by function and arity. */
let builtInDatabase: DatabaseSync;
const calls = new Map<string, StatementSync>();
/** The results of `randomblob()` by their length. Logs are replayed with this limit. */
const sharedBlobs = new Map<number, Uint8Array<ArrayBuffer>>();
const sharedBytesMax = 2_048;

type SqlFunction = (...values: SQLOutputValue[]) => SQLOutputValue;

/**
 * The name of the twin of a time function or keyword: the same function, registered as
 * deterministic.
 */
export function deterministicNameOf(name: string): string {
  return `_kommander_${name}`;
}

interface Replacing {
  /** The connection runs only queries, so its time functions can be deterministic. */
  readonly isReader?: boolean;
  /** Is told of every call, and may throw. It gets no result that all calls share. */
  readonly onCall?: (name: string, values: SQLOutputValue[], result?: SQLOutputValue) => void;
}

/**
 * Registers the replacements as non-deterministic, so that SQLite refuses them in indexes and
 * generated columns, where a stored `'now'` would damage the index. Each time function also gets a
 * deterministic twin, which the application's SQL is not allowed to name.
 */
export function replaceFunctions(
  database: DatabaseSync,
  sources: () => SqlSources,
  { isReader = false, onCall }: Replacing = {},
): void {
  // The programs of child processes include this file, so it does not load the module itself.
  builtInDatabase ??= new (database.constructor as typeof DatabaseSync)(':memory:');
  const reported =
    (name: string, compute: SqlFunction): SqlFunction =>
    (...values) => {
      const result = compute(...values);
      onCall?.(name, values, result);
      return result;
    };
  for (const name of [...Object.keys(timeArguments), ...Object.keys(timeKeywords)]) {
    const options = { varargs: Object.hasOwn(timeArguments, name), useBigIntArguments: true };
    const call = reported(name, timeFunction(timeKeywords[name] ?? name, sources));
    database.function(name, { ...options, deterministic: isReader }, call);
    database.function(deterministicNameOf(name), { ...options, deterministic: true }, call);
  }
  database.function(
    nullFunction,
    reported(nullFunction, () => null),
  );
  database.function(
    'random',
    reported('random', () => randomBytes(8, sources()).readBigInt64BE()),
  );
  database.function('randomblob', (length) => {
    const bytes = randomBytes(Number(length), sources());
    const shared = sharedCopyOf(bytes);
    onCall?.('randomblob', [length], shared === undefined ? bytes : undefined);
    return shared ?? bytes;
  });
}

/**
 * SQLite copies a result at once, but node:sqlite keeps the object until the statement returns. So
 * all short results of one length use the same object.
 */
function sharedCopyOf(bytes: Uint8Array): Uint8Array<ArrayBuffer> | undefined {
  if (bytes.length > sharedBytesMax) return undefined;
  const shared = sharedBlobs.get(bytes.length) ?? new Uint8Array(bytes.length);
  sharedBlobs.set(bytes.length, shared);
  shared.set(bytes);
  return shared;
}

/** It keeps its last result, because a view, a trigger or a default calls it for every row. */
function timeFunction(name: string, sources: () => SqlSources): SqlFunction {
  let last: { timeMs: number; given: SQLOutputValue[]; result: SQLOutputValue } | undefined;
  return (...args) => {
    const { timeMs } = sources();
    if (
      last?.timeMs !== timeMs ||
      last.given.length !== args.length ||
      last.given.some((value, at) => !Object.is(value, args[at]))
    ) {
      const result = timeCall(name, [...args], timeMs);
      // Of two equal strings, the earlier one is kept anyway until the statement returns.
      last = {
        timeMs,
        given: args,
        result: Object.is(last?.result, result) ? (last?.result ?? null) : result,
      };
    }
    return last.result;
  };
}

function timeCall(name: string, args: SQLOutputValue[], timeMs: number): SQLOutputValue {
  const positions = timeArguments[name] as readonly number[];
  const values = args.length === positions[0] ? [...args, 'now'] : args;
  for (const [at, value] of [...values].entries()) {
    const word = wordIn(value);
    if (!positions.includes(at)) {
      if (word === 'localtime' || word === 'utc')
        throw new TypeError(`${name}(): '${word}' depends on the time zone of each node`);
    } else if (word === 'now' || word === 'subsec' || word === 'subsecond') {
      values[at] = new Date(timeMs).toISOString();
      if (word !== 'now' && name !== 'timediff') values.push('subsec');
    }
  }
  return builtIn(name, values);
}

/** The beginning of a value as SQLite compares it: a blob is a string, which ends at a NUL. */
function wordIn(value: SQLOutputValue): string | undefined {
  const text = ArrayBuffer.isView(value) ? String.fromCharCode(...value.subarray(0, 10)) : value;
  return typeof text === 'string' ? text.slice(0, 10).split('\0')[0]?.toLowerCase() : undefined;
}

/** Logs are replayed with this function, so it must never change. */
function randomBytes(wanted: number, { random }: SqlSources): Buffer<ArrayBuffer> {
  if (wanted > randomBytesMax)
    throw new RangeError(`randomblob() gives at most ${randomBytesMax} bytes`);
  const outputLength = Math.max(1, Math.trunc(wanted) || 1);
  if (random === undefined) return Buffer.from(builtIn('randomblob', [outputLength]) as Uint8Array);
  return createHash('shake256', { outputLength }).update(`${random()},${random()}`).digest();
}

function builtIn(name: string, values: readonly SQLOutputValue[]): SQLOutputValue {
  const sql = `SELECT ${name}(${values.map(() => '?').join()}) AS value`;
  let statement = calls.get(sql);
  if (statement === undefined) {
    statement = builtInDatabase.prepare(sql);
    statement.setReadBigInts(true);
    calls.set(sql, statement);
  }
  return statement.get(...values)?.value ?? null;
}
