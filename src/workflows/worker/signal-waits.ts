// Keeps signals from being swallowed by waits that a workflow's function no longer awaits. A wait
// "has lost" if a `Promise.race` was decided without it; it stays open nevertheless. The replay
// tells this class of every step or wait that the function asks for, and of every outcome. The
// class passes that on to two parts: `listeners.ts` decides which waits may take a signal, and
// `signalLoans.ts` tracks the signals that went to a wait which was not awaited, so that they can
// be requeued.
//
// Sometimes nobody can tell which wait a signal is meant for (`stuckReason`). The run then gets the
// status `stuck`, but none of its steps is compensated. A round is the function's reaction to one
// outcome.

import { type Change, type Listening, sizeOf } from '../service/state.ts';
import { invalid, isSameValue, storableCopy } from '../values.ts';
import { hasLost, isLost, Listeners } from './listeners.ts';
import { Loans } from './loans.ts';
import type { Records } from './records.ts';
import { type RequestedTask, signalsOf, type Task } from './tasks.ts';
import type { Tracer } from './tracer.ts';

/** What the waits need to know of their replay. */
export interface Replayed {
  readonly version: number;
  readonly records: Records;
  readonly open: ReadonlyMap<string, RequestedTask>;
  readonly effects: readonly RequestedTask[];
}

/** The signal waits of one call of a function. */
export class SignalWaits {
  readonly signalLoans: Loans;
  readonly #replay: Replayed;
  readonly #tracer: Tracer;
  readonly #listeners: Listeners;
  #stuckReason: string | undefined;

  constructor(replay: Replayed, tracer: Tracer) {
    this.#replay = replay;
    this.#tracer = tracer;
    this.#listeners = new Listeners(tracer);
    this.signalLoans = new Loans(tracer, replay.records);
  }

  /** Why the run must be stuck. Call it when the function has had its history. */
  stuckReason(): string | undefined {
    const { stop, declinedWaits } = this.#replay.records;
    if (stop !== undefined) return undefined;
    return this.#stuckReason ?? (declinedWaits.size > 0 ? this.#ignoredSignalProblem() : undefined);
  }

  /** Sets `stuckReason`, unless there is an earlier reason. */
  noteStuckReason(reason: string): void {
    this.#stuckReason ??= reason;
  }

  /** The waits that may take a signal now. */
  receivingWaits(): Listening {
    const { records, version } = this.#replay;
    if (this.stuckReason() !== undefined) return { waits: [] };
    const open = [...this.#replay.open.values()];
    const isBusy = (requested: RequestedTask): boolean =>
      (requested.task.kind === 'step' || requested.task.kind === 'call') && !hasLost(requested);
    // The open `waitForAny` calls whose list of signals a deployment has changed.
    const changed = open.flatMap(({ task: { name, wait } }) => {
      const [inCode, inHistory] = [wait?.signals, records.get(name)?.first.signals];
      return inCode && inHistory && !isSameValue(inCode, inHistory)
        ? [[name, inCode] as const]
        : [];
    });
    const listening = this.#listeners.receivingWaits({
      busyRound: open.findLast(isBusy)?.round,
      isIdle: open.findLast((requested) => !hasLost(requested)) === undefined,
      mayBorrow: (name) => version > 2 && !records.declinedWaits.has(name),
    });
    return changed.length === 0 ? listening : { ...listening, changed };
  }

  /**
   * The signals that went to waits which had lost, and that the function has never seen. Empty from
   * version 3 of the service on, which requeues such signals.
   */
  droppedSignals(): ReturnType<Listeners['dropped']> {
    return this.#replay.version > 2 ? [] : this.#listeners.dropped();
  }

  /**
   * Checks a wait that the history lacks against the earlier ones for its signals.
   *
   * @returns whether there are any
   * @throws INVALID_ARGUMENT if the function still awaits one
   */
  checkNew(task: Task): boolean {
    const signals = signalsOf(task);
    const earlier = this.#listeners.earlierFor(signals);
    const stillAwaited = earlier.find((each) => !hasLost(each));
    if (stillAwaited === undefined || isLost(this.#tracer.caller)) return earlier.length > 0;
    const problem = `"${task.name}" waits for the signal "${signals.join('" or "')}", which the earlier wait "${stillAwaited.task.name}" could still take. Wait with flow.waitForAny in place of a race, or give parallel branches signals of their own`;
    // Two awaited waits for one signal are a mistake, which fails the run. But the earlier wait may
    // have lost a race that the tracer could not see. If so, the run only gets stuck.
    if (this.#tracer.isSurelyAwaited(stillAwaited.pendingResult.trace)) throw invalid(problem);
    this.noteStuckReason(problem);
    return true;
  }

  /**
   * The function has asked for a step or wait of any kind.
   *
   * @returns under version 2 of the service, which cannot requeue signals: the outcome of a new
   * wait that inherits the signal of an earlier one
   */
  noteAsked(requested: RequestedTask): Change | undefined {
    const { name, kind } = requested.task;
    const unheeded = this.#listeners.add(requested);
    if (!this.signalLoans.isEmpty) this.signalLoans.noteAsked(requested);
    if (unheeded === undefined || this.#replay.version > 2 || this.#replay.records.has(name))
      return undefined;
    const { value, size } = storableCopy('the data of the signal', unheeded.value);
    return { name, kind, state: 'done', value, size: sizeOf(name, size) };
  }

  /**
   * Call it in the round of an outcome of any kind, before the function gets it.
   *
   * @returns what the function gets, if it is no error
   */
  noteOutcome(requested: RequestedTask, outcome: Change): unknown {
    this.#listeners.noteOutcome(requested, outcome);
    if (outcome.state !== 'done') return undefined;
    const { value: data } = storableCopy('the result', outcome.value);
    const isOfAny = requested.task.wait?.signals !== undefined;
    const signal = isOfAny ? outcome.target : signalsOf(requested.task)[0];
    if (signal !== undefined) this.signalLoans.noteSignal(requested, signal);
    if (!isOfAny) return data;
    return signal === undefined ? undefined : { signal, data };
  }

  /**
   * Detects an ambiguous case. A signal was requeued because its wait had lost a race and would
   * have begun something. If the function now begins another effect instead of waiting for the
   * signal, the signal may have been meant to prevent that effect.
   */
  #ignoredSignalProblem(): string | undefined {
    const { records, open, effects } = this.#replay;
    for (const [name, position] of records.declinedWaits) {
      const wait = open.get(name);
      if (wait === undefined || !this.#listeners.hasLostRace(wait)) continue;
      const next = effects.findLast((it) => it.historyLength > position && !hasLost(it))?.task.name;
      if (next === undefined || records.has(next)) continue;
      return `the signal "${signalsOf(wait.task).join()}" has come for the wait "${name}", which has lost a race but would act on it, and the function goes on to "${next}" without it. Await that wait again, or wait with flow.waitForAny in place of the race`;
    }
    return undefined;
  }
}
