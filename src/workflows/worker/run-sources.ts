// Outside its steps, a workflow's function gets the same from `Date`, `Math.random` and
// `crypto.randomUUID` in every replay. The other random functions of `crypto` throw.

import { createHash } from 'node:crypto';
import { RepeatableSources } from '../../base/repeatable-sources.ts';
import type { Reader } from '../../base/sources.ts';
import { wrapGlobalSources } from '../../time/global-sources.ts';
import { isUuidFunction, repeatableUuid } from '../../time/repeatable-uuids.ts';
import { isFinal, isNote, isUndo } from '../service/entries.ts';
import { timeInId } from '../service/key-base.ts';
import type { Script } from '../service/views.ts';
import type { HistoryEntry } from './records.ts';
import { presentStep } from './tasks.ts';

// A bundle for a worker may leave out the services, which do this too.
wrapGlobalSources();

interface Run {
  readonly script: Script;
  readonly records: { readonly entries: readonly HistoryEntry[] };
}

/** The sources of one call of a run's function. */
export class RunSources extends RepeatableSources {
  readonly #run: Run;
  readonly #onRefused: (error: Error) => void;
  #outcomeMs = 0;
  /** When the service stored the latest outcome; undefined while that one is this worker's own. */
  #storedMs: number | undefined = 0;
  /** The name of the last outcome, and how many UUIDs were drawn since. */
  #outcomeName = '';
  #uuidCount = 0;
  #mayDraw: boolean | undefined;

  constructor(run: Run, onRefused: (error: Error) => void) {
    super();
    this.#run = run;
    this.#onRefused = onRefused;
  }

  /** The time never goes back, although the clocks of the workers and the service differ. */
  noteOutcome({ name, dueMs, atMs }: HistoryEntry): void {
    if (atMs === undefined) this.#storedMs = undefined;
    else if (this.#storedMs !== undefined || atMs >= this.#outcomeMs)
      this.#storedMs = Math.max(this.#storedMs ?? 0, atMs);
    this.#outcomeMs = Math.max(this.#outcomeMs, dueMs ?? atMs ?? 0);
    this.#outcomeName = name;
    this.#uuidCount = 0;
    this.readingCount = 0;
  }

  /**
   * The run's time by the service's clock, from which a wait of this kind counts. Undefined if a
   * step has just ended here. The wait then counts from its write, so no worker's clock matters.
   */
  waitsFromMs(kind: HistoryEntry['kind']): number | undefined {
    if (this.#storedMs === undefined) return undefined;
    // A wait that has timed out gets its whole time again after a retry, which renews the stamp.
    const retriedMs = kind === 'signal' ? timeInId(this.#run.script.stamp) : 0;
    return Math.max(this.#storedMs, this.#beganMs(), retriedMs);
  }

  protected presentMs(): number {
    return Math.max(this.#outcomeMs, this.#beganMs());
  }

  #beganMs(): number {
    const { beganAtMs, uid, stamp } = this.#run.script;
    return beganAtMs ?? timeInId(isId(uid) ? uid : stamp);
  }

  protected seed(): Uint8Array {
    return createHash('sha256').update(`Math.random ${this.#run.script.uid}`).digest();
  }

  override timeMs(name: string, reader: Reader): number | undefined {
    return isInStep() ? undefined : super.timeMs(name, reader);
  }

  override fraction(name: string, reader: Reader): number | undefined {
    return isInStep() ? undefined : super.fraction(name, reader);
  }

  secret(name: string, _reader: Reader, draw: () => unknown): unknown {
    if (isInStep()) return draw();
    this.#mayDraw ??= !this.#run.records.entries.some(lacksTime);
    if (this.#mayDraw && isUuidFunction(name)) return this.#uuid(name);
    const error = new TypeError(
      `${name}() would give another value in each replay. In a workflow, draw the value in a step, as in await flow.step('id', () => randomBytes(16).toString('hex'))`,
    );
    this.#onRefused(error);
    throw error;
  }

  /** Each outcome begins a sequence, so that a further call shifts no UUID after another one. */
  #uuid(name: string): string {
    const origin = `randomUUID ${this.#run.script.uid} ${this.#outcomeName}`;
    const seed = createHash('sha256').update(origin).digest();
    return repeatableUuid(name, { seed, count: this.#uuidCount++, timeMs: this.presentMs() });
  }
}

/**
 * Whether this is a step's outcome in the format without the worker's time. Its function had the
 * host's UUIDs, so a replay cannot give it the one that the step may have used.
 */
function lacksTime(entry: HistoryEntry): boolean {
  return (
    entry.kind === 'step' && isFinal(entry) && !isUndo(entry.name) && entry.dueMs === undefined
  );
}

/** The tracer counts a step's callback on a promise of the function as part of the function. */
function isInStep(): boolean {
  return presentStep.getStore()?.task !== undefined;
}

/** A key base that was derived, as that of a child, is a hash and has no time. */
function isId(uid: string): boolean {
  return uid.includes('-');
}

/** Whether only `beganAtMs` tells when the history began, because a retry has changed its stamp. */
export function lacksBeginning(script: Script, first: HistoryEntry | undefined): boolean {
  if (script.beganAtMs !== undefined || isId(script.uid)) return false;
  return (first?.atMs ?? Infinity) <= timeInId(script.stamp);
}

/**
 * Whether a run may have done something, other than waiting for its turn under `concurrency`. A
 * derived key base shows that its parent has, or its history before `continueAsNew`.
 */
export function isUnderWay(script: Script, entries: readonly HistoryEntry[]): boolean {
  const isWork = (entry: HistoryEntry): boolean =>
    isNote(entry) ? entry.kind !== 'reached' : entry.name !== '' && entry.kind !== 'place';
  if (!isId(script.uid)) return true;
  return ('wasLost' in script && script.wasLost === true) || entries.some(isWork);
}
