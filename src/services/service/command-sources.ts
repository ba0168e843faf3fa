// While the application's code runs for an entry, `Date` and `Math.random` give the same on every
// replica, and the random functions of `crypto` throw.

import { must } from '../../base/assert.ts';
import { RepeatableSources } from '../../base/repeatable-sources.ts';
import { type Reader, sourceState, useSources } from '../../base/sources.ts';
import { wrapGlobalSources } from '../../time/global-sources.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import type { CommandEntry } from '../definition.ts';
import { isOfLibrary } from './commands.ts';
import { Context } from './context.ts';
import type { ServiceStore } from './store.ts';
import type { Version, Versions } from './versions.ts';

// This cannot wait for the first command: the application's modules may take references before.
wrapGlobalSources();

/**
 * What a random function of `crypto` does.
 *
 * - `fails`: it throws, and the command fails even if it catches the error.
 * - `throws`: for a command that cannot be undone. If that catches the error, it has done the same
 *   on all replicas, and a failure would keep its changes but drop its events and messages.
 * - `draws`: it works, where an error would fail entries that have succeeded, or stop the replica.
 */
type CryptoRule = 'fails' | 'throws' | 'draws';

class CommandSources extends RepeatableSources {
  violation: Error | undefined;
  #context: Context | undefined;
  #rule: CryptoRule = 'fails';

  begin(context: Context, rule: CryptoRule): void {
    this.#context = context;
    this.#rule = rule;
    this.violation = undefined;
    this.readingCount = 0;
    this.random = undefined;
  }

  /** The context has the command's entry and its events, which must not stay in memory. */
  end(): void {
    this.#context = undefined;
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
    if (this.#rule === 'draws')
      return background === undefined ? draw() : background.secret(name, reader, draw, args);
    const error = new TypeError(
      `${name}() would give each replica another value. In a command, use context.newId() or context.random(), or pass the value in the input`,
    );
    if (this.#rule === 'fails') this.violation ??= error;
    throw error;
  }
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
