// Outside its steps, a workflow's function gets the same from `Date` and `Math.random` in every
// replay, and the random functions of `crypto` throw.

import { createHash } from 'node:crypto';
import { RepeatableSources } from '../../base/repeatable-sources.ts';
import type { Reader } from '../../base/sources.ts';
import { wrapGlobalSources } from '../../time/global-sources.ts';
import { isNote } from '../service/entries.ts';
import { timeInId } from '../service/key-base.ts';
import type { Script } from '../service/views.ts';
import type { HistoryEntry } from './records.ts';
import { presentStep } from './tasks.ts';

// A bundle for a worker may leave out the services, which do this too.
wrapGlobalSources();

/** The sources of one call of a run's function. */
export class RunSources extends RepeatableSources {
  readonly #run: { readonly script: Script };
  readonly #onRefused: (error: Error) => void;
  #outcomeMs = 0;

  constructor(run: { readonly script: Script }, onRefused: (error: Error) => void) {
    super();
    this.#run = run;
    this.#onRefused = onRefused;
  }

  /** The time never goes back, although the clocks of the workers and the service differ. */
  noteOutcome({ dueMs, atMs = 0 }: HistoryEntry): void {
    this.#outcomeMs = Math.max(this.#outcomeMs, dueMs ?? atMs);
    this.readingCount = 0;
  }

  protected presentMs(): number {
    const { beganAtMs, uid, stamp } = this.#run.script;
    return Math.max(this.#outcomeMs, beganAtMs ?? timeInId(isId(uid) ? uid : stamp));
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
    const error = new TypeError(
      `${name}() would give another value in each replay. In a workflow, draw the value in a step, as in await flow.step('id', () => randomUUID())`,
    );
    this.#onRefused(error);
    throw error;
  }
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
