// While the application's code runs for an entry, `Date`, `Math.random` and `crypto.randomUUID`
// give the same on every replica, and the other random functions of `crypto` throw.

import { must } from '../../base/assert.ts';
import { RepeatableSources } from '../../base/repeatable-sources.ts';
import { type Reader, sourceState, useSources } from '../../base/sources.ts';
import { wrapGlobalSources } from '../../time/global-sources.ts';
import { isUuidFunction, repeatableUuid } from '../../time/repeatable-uuids.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import type { CommandEntry } from '../definition.ts';
import { isOfLibrary } from './commands.ts';
import { Context } from './context.ts';
import type { Header } from './header.ts';
import type { ServiceStore } from './store.ts';
import type { Version, Versions } from './versions.ts';

// This cannot wait for the first command: the application's modules may take references before.
wrapGlobalSources();

/**
 * What a random function of `crypto` does, unless it gives a UUID after the step `check`.
 *
 * - `fails`: it throws, and the command fails even if it catches the error.
 * - `failsDryRun`: the same, with advice for a migration.
 * - `throws`: for a command that cannot be undone. If that catches the error, it has done the same
 *   on all replicas, and a failure would keep its changes but drop its events and messages.
 * - `draws`: it works, where an error would fail entries that have succeeded, or stop the replica.
 */
type CryptoRule = 'fails' | 'failsDryRun' | 'throws' | 'draws';

/** Runs code of the application with certain sources. */
export type Runner = <Result>(work: () => Result) => Result;

class CommandSources extends RepeatableSources {
  violation: Error | undefined;
  #context: Context | undefined;
  #rule: CryptoRule = 'fails';
  #uuidSeed: Uint8Array | undefined;
  #uuidCount = 0;

  begin(context: Context, rule: CryptoRule): void {
    this.#context = context;
    this.#rule = rule;
    this.violation = undefined;
    this.readingCount = 0;
    this.random = undefined;
    this.#uuidSeed = undefined;
    this.#uuidCount = 0;
  }

  /** The context has the command's entry and its events, which must not stay in memory. */
  end(): void {
    this.#context = undefined;
  }

  /** Undefined unless these are the sources of a dry run. */
  get dryRunContext(): Context | undefined {
    return this.#rule === 'failsDryRun' ? this.#context : undefined;
  }

  protected presentMs(): number {
    return must(this.#context, 'a command runs').timeMs;
  }

  protected seed(): Uint8Array {
    return Context.mathSeedOf(must(this.#context, 'a command runs'));
  }

  /** `checkMachine` reports the call, because code that runs on one node only shifts the stream. */
  override fraction(name: string, reader: Reader): number | undefined {
    sourceState.background?.fraction(name, reader);
    return super.fraction(name, reader);
  }

  secret(name: string, reader: Reader, draw: () => unknown, args: readonly unknown[]): unknown {
    const { background } = sourceState;
    const context = must(this.#context, 'a command runs');
    this.#uuidSeed ??= Context.uuidSeedOf(context);
    const seed = this.#uuidSeed;
    if (seed !== undefined && isUuidFunction(name)) {
      // As for `Math.random`, this lets `checkMachine` report the call.
      background?.fraction(name, reader);
      return repeatableUuid(name, { seed, count: this.#uuidCount++, timeMs: context.timeMs });
    }
    if (this.#rule === 'draws')
      return background === undefined ? draw() : background.secret(name, reader, draw, args);
    const advice = adviceOf(this.#rule, seed !== undefined);
    const error = new TypeError(`${name}() would give each replica another value. ${advice}`);
    if (this.#rule !== 'throws') this.violation ??= error;
    throw error;
  }
}

function adviceOf(rule: CryptoRule, hasUuids: boolean): string {
  if (rule === 'failsDryRun')
    return hasUuids
      ? 'In a migration, use crypto.randomUUID(), which gives all replicas the same'
      : 'In this migration, derive the value from the record, or leave it to a command';
  // Before the step, a node of the last release must give the same text.
  const advice =
    'In a command, use context.newId() or context.random(), or pass the value in the input';
  return hasUuids ? `${advice}. If only a logger needs it, log in queueMicrotask()` : advice;
}

/**
 * A plain version has no header, so nothing tells its older entries from the newer ones. It keeps
 * the class `Date`, or code that has kept that class would not replay the older ones as they ran.
 */
class PlainSources extends CommandSources {
  /** A check has replaced the class already, and reports who reads the clock with it. */
  get keepsGlobals(): boolean {
    return sourceState.background === undefined;
  }

  override timeMs(name: string, reader: Reader): number | undefined {
    const isOfClass = name === 'new Date' || name === 'Date';
    return isOfClass ? sourceState.background?.timeMs(name, reader) : super.timeMs(name, reader);
  }
}

/** Serves one command after the other, which spares each an allocation. */
let spare: CommandSources | undefined;

/** Undefined for the library's own machines, and for entries that ran with the host's values. */
export function cryptoRuleOf(
  { versions, store }: { readonly versions: Versions; readonly store: ServiceStore },
  canUndo: boolean,
): CryptoRule | undefined {
  if (!store.header.hasTransactions || isOfLibrary(versions.newest.definition)) return undefined;
  return canUndo ? 'fails' : 'throws';
}

/** Runs an entry of a plain version, in which `crypto` works. */
export function withPlainSources<Result>(
  version: Version,
  entry: CommandEntry,
  run: () => Result,
): Result {
  if (isOfLibrary(version.definition)) return run();
  const timeMs = timestampWallMs(entry.timestamp);
  const context = new Context({ version, entry, ordinal: 0, key: '', timeMs }, {});
  const sources = new PlainSources();
  sources.begin(context, 'draws');
  const outer = useSources(sources);
  try {
    return run();
  } finally {
    useSources(outer);
  }
}

/**
 * For the dry run of a migration, which fails if the replicas would draw different values.
 * @param isUnchecked the cluster cannot append the step `check` before the switch
 */
export function dryRunnerOf(versions: Versions, header: Header, isUnchecked = false): Runner {
  // A plain version takes no step before its switch.
  const isPlain = header.version === 1 && versions.oldest.isPlain;
  const checks = header.checksCommands ?? !(isUnchecked || isPlain);
  const rule = isOfLibrary(versions.newest.definition) ? undefined : 'failsDryRun';
  const facts = { timeMs: header.timeMs, ...(checks && { checksCommands: true as const }) };
  return runnerOf(versions, facts, 0, rule);
}

/**
 * For a migration that uses only a part of what `read` returns, so that a draw need do no harm. In
 * a dry run, it reads twice as the switch would, and the caller compares the parts that it uses.
 */
export function twiceInDryRun<Value>(read: () => Value): readonly [first: Value, second?: Value] {
  const { present } = sourceState;
  const context = present instanceof CommandSources ? present.dryRunContext : undefined;
  if (context === undefined) return [read()];
  return [withContextSources(context, 'draws', read), withContextSources(context, 'draws', read)];
}

/** For the migration within a merge, which has no entry of its own. @param header the merged one */
export function mergeRunnerOf(versions: Versions, header: Header, sourceIndex: number): Runner {
  return runnerOf(versions, header, sourceIndex, header.checksCommands && 'draws');
}

/** Each run gets other numbers. */
function runnerOf(
  { newest: version }: Versions,
  header: Pick<Header, 'timeMs' | 'secret' | 'checksCommands'>,
  index: number,
  rule: CryptoRule | undefined,
): Runner {
  const { timeMs } = header;
  const entry = { partitionId: 0, index, term: 0, timestamp: timeMs };
  let ordinal = 0;
  return (work) => {
    const invocation = { version, entry, ordinal: ordinal++, key: '', timeMs };
    return withContextSources(new Context(invocation, header), rule, work);
  };
}

/**
 * Runs the application's code with the time of `context`, and random numbers of its entry.
 * @param rule if undefined, the code gets the host's values
 */
export function withContextSources<Result>(
  context: Context,
  rule: CryptoRule | undefined,
  run: () => Result,
): Result {
  if (rule === undefined) return run();
  const sources = spare ?? new CommandSources();
  spare = undefined;
  sources.begin(context, rule);
  const outer = useSources(sources);
  try {
    const result = run();
    if (sources.violation === undefined) return result;
  } catch (error) {
    if (sources.violation === undefined) throw error;
  } finally {
    useSources(outer);
    sources.end();
    spare = sources;
  }
  throw sources.violation;
}
