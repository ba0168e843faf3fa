// How a worker reports errors. `onError` gets all of them. Without it, those that a developer
// must see become warnings of the process, with their stacks.

import { emitWarning } from '../../base/standard-error.ts';
import type { Clock } from '../../index.ts';
import type { WorkerOptions } from '../api.ts';
import { isClosed } from '../link.ts';
import { problemOf } from '../problems.ts';
import { nameOf } from '../service/state.ts';

/**
 * In each `pauseMs` there is one warning for each workflow and place in the code, for up to
 * `placesMax` places.
 */
export const warningLimits = { pauseMs: 60_000, placesMax: 100 } as const;

/** An error that concerns one run. */
export interface RunError {
  readonly error: unknown;
  readonly run: string;
  readonly step?: string | undefined;
  /**
   * Without `onError`, it becomes a warning, because it indicates a bug, or work that is repeated
   * or left undone.
   */
  readonly isWarning: boolean;
}

/** The reports of one worker. None of them throws. */
export class Reporter {
  readonly #clock: Clock;
  readonly #onError: WorkerOptions['onError'];
  readonly #warned = new Set<string>();
  #warnedSinceMs = -Infinity;

  constructor(clock: Clock, onError: WorkerOptions['onError']) {
    this.#clock = clock;
    this.#onError = onError;
  }

  /** The service cannot be reached, or refuses a call. */
  reportServiceError(error: unknown): void {
    if (isClosed(error)) return;
    if (this.#onError !== undefined) this.#callOnError(error, undefined);
    else if (this.#tryWarning(''))
      emitWarning(`a worker cannot reach its workflows: ${problemOf(error).message}`);
  }

  reportRunError({ error, run, step, isWarning }: RunError): void {
    const name = nameOf(run);
    if (this.#onError !== undefined) return this.#callOnError(error, { ...name, step });
    if (!isWarning) return;
    const frames = framesOf(error);
    if (!this.#tryWarning(`${name.workflow} ${frames[0]}`)) return;
    const where = step === undefined ? '' : `, in the step "${step}"`;
    const message = `the run ${JSON.stringify(run)}${where}: ${problemOf(error).message}`;
    emitWarning(message, { detail: frames.join('\n') });
  }

  #callOnError(...reportArguments: Parameters<NonNullable<WorkerOptions['onError']>>): void {
    try {
      this.#onError?.(...reportArguments);
    } catch (thrown) {
      emitWarning(`onError of a worker has thrown: ${problemOf(thrown).message}`);
    }
  }

  #tryWarning(location: string): boolean {
    const nowMs = this.#clock.monotonicMs();
    if (nowMs - this.#warnedSinceMs >= warningLimits.pauseMs) {
      this.#warned.clear();
      this.#warnedSinceMs = nowMs;
    }
    if (this.#warned.has(location) || this.#warned.size === warningLimits.placesMax) return false;
    this.#warned.add(location);
    return true;
  }
}

/** An error with this text whose stack shows where its cause was thrown. */
export function errorAt(message: string, cause: unknown): Error {
  const error = new Error(message);
  const frames = framesOf(cause);
  if (frames.length > 0) error.stack = [`Error: ${message}`, ...frames].join('\n');
  return error;
}

function framesOf(error: unknown): string[] {
  try {
    const { stack } = Object(error) as { readonly stack?: unknown };
    return typeof stack === 'string'
      ? stack.split('\n').filter((line) => /^\s+at /.test(line))
      : [];
  } catch {
    // A getter of the application has thrown.
    return [];
  }
}
