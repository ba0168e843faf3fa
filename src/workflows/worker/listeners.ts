// Decides which open waits of a workflow's function listen, that is, may take a signal now. For
// `waitForAny` the answer is always yes. The rest of this file exists because `Promise.race` does
// not cancel its losers. In `Promise.race([flow.waitFor('paid'), flow.sleep(…)])`, the wait stays
// open after the sleep has won. It has lost, and must not swallow a signal that a later wait needs.
//
// So a wait that has lost takes no signal until it is awaited again. The exception is one with a
// callback, which may set a flag that the function reads. It may get the signal provisionally
// (borrow it, `loans.ts`). The service only follows this decision, so the rules may change between
// releases.
//
// The function gets the outcomes of its steps and waits one at a time, and its reaction to each is
// a numbered round (`tracer.ts`). A trace is the record of who waits for one promise (`traces.ts`).

import { LazyMap } from '../../base/lazy-collections.ts';
import type { Change, Listening } from '../service/state.ts';
import { type RequestedTask, signalsOf } from './tasks.ts';
import type { Tracer } from './tracer.ts';
import { hasCodeBehind, lastUseOf, standingOf, type Trace } from './traces.ts';

/**
 * A callback may set a flag that the function reads without ever awaiting the wait, so the function
 * may need a signal that is held back. These bounds keep the function from waiting for ever.
 */
export const holdBackLimits = {
  /** For how many outcomes a wait lets older signals go first. */
  roundsMax: 100,
  /** After this many sleeps, a wait that has lost listens again, unless another has replaced it. */
  sleepsMax: 100,
} as const;

/**
 * Whether a wait takes its signal: always (`listens`), only if no unread one is older (`yields`),
 * or never (`deaf`).
 */
type Stance = 'listens' | 'yields' | 'deaf';

/**
 * What a function has under way besides its signal waits. When that work ends, the function may
 * begin further waits.
 */
export interface Activity {
  /** The round that has begun the newest step or call that is under way and has not lost a race. */
  readonly busyRound: number | undefined;
  /** Whether all open steps and waits have lost a race. */
  readonly isIdle: boolean;
  /** Whether this wait may get a signal provisionally, because the service can requeue it. */
  readonly mayBorrow?: (name: string) => boolean;
}

/**
 * A signal that has gone to a wait which had lost, and that has had no visible effect. Version 2 of
 * the service cannot requeue it, so the worker keeps it for the next wait for that signal.
 */
interface UnheededSignal {
  readonly outcome: Change;
  readonly round: number;
  /** The promises through which the function could still come to see the signal. */
  readonly traces: readonly Trace[];
}

/** What is remembered of an open wait. */
interface Listener {
  /** How many sleeps had ended when the wait was last seen not to have lost. */
  sleepCount: number;
  /** A later wait for its signal has begun. */
  isReplaced: boolean;
  /** The function has begun no earlier wait for its signal. */
  readonly isFirst: boolean;
}

/** The open signal waits of one function. */
export class Listeners {
  readonly #tracer: Tracer;
  /** By the name of their signal, oldest first. */
  readonly #waits = new LazyMap<string, Map<RequestedTask, Listener>>();
  /** The newest wait for each signal. */
  readonly #newestListeners = new LazyMap<string, Listener>();
  /** By the name of their signal. */
  readonly #unseenSignals = new LazyMap<string, UnheededSignal>();
  #sleepCount = 0;
  /** The last round in which a signal wait has ended, and that wait. */
  #lastEndedWait: { readonly round: number; readonly requested: RequestedTask } | undefined;
  /**
   * The last round in which a signal wait has ended and the function has then asked for a step or
   * wait.
   */
  #reactionRound = 0;

  constructor(tracer: Tracer) {
    this.#tracer = tracer;
  }

  /** The open waits of earlier rounds for one of these signals. */
  earlierFor(signals: readonly string[]): RequestedTask[] {
    const all = signals.flatMap((signal) => [...(this.#waits.get(signal)?.keys() ?? [])]);
    return all.filter(({ round }) => round < this.#tracer.round);
  }

  /** Whether a wait has lost a race, and no later one has begun for its signal. */
  hasLostRace(requested: RequestedTask): boolean {
    return (
      hasLost(requested) &&
      this.#waits.get(signalOf(requested))?.get(requested)?.isReplaced === false
    );
  }

  /**
   * The function has asked for a step or wait of any kind.
   *
   * @returns for a signal wait, the outcome of an earlier wait for the same signal that the
   * function has left unheeded. Only version 2 of the service needs that, because it cannot requeue
   * a signal.
   */
  add(requested: RequestedTask): Change | undefined {
    if (this.#lastEndedWait?.round === requested.round) {
      this.#reactionRound = requested.round;
      this.#unseenSignals.delete(signalOf(this.#lastEndedWait.requested));
    }
    if (requested.task.kind !== 'signal') return undefined;
    for (const signal of signalsOf(requested.task)) {
      const before = this.#newestListeners.get(signal);
      const listener = { sleepCount: this.#sleepCount, isReplaced: false, isFirst: !before };
      if (before !== undefined) before.isReplaced = true;
      this.#newestListeners.set(signal, listener);
      const signalWaits = this.#waits.get(signal) ?? new Map<RequestedTask, Listener>();
      this.#waits.set(signal, signalWaits.set(requested, listener));
    }
    const signal = signalOf(requested);
    const unheeded = this.#unseenSignals.get(signal);
    this.#unseenSignals.delete(signal);
    return unheeded && isDropped(unheeded) ? unheeded.outcome : undefined;
  }

  /**
   * The signals that went to waits which had lost a race, and that neither the function nor a later
   * wait has got, oldest first.
   */
  dropped(): { readonly name: string; readonly data: unknown }[] {
    return [...this.#unseenSignals]
      .filter(([, unheeded]) => isDropped(unheeded))
      .map(([name, { outcome }]) => ({ name, data: outcome.value }));
  }

  /** Call it in the round of an outcome of any kind, before the function gets it. */
  noteOutcome(requested: RequestedTask, outcome: Change): void {
    if (requested.task.kind === 'sleep') this.#sleepCount += 1;
    if (requested.task.kind !== 'signal') return;
    const { round } = this.#tracer;
    const { attention, traces } = standingOf(requested.pendingResult.trace);
    for (const signal of signalsOf(requested.task)) this.#waits.get(signal)?.delete(requested);
    this.#lastEndedWait = { round, requested };
    if (attention === 'lost' && outcome.state === 'done')
      this.#unseenSignals.set(signalOf(requested), { outcome, round, traces });
  }

  /** For each signal, the wait that is to get it. */
  receivingWaits(activity: Activity): Listening {
    const waits = new Set<string>();
    const yielding = new Set<string>();
    for (const signalWaits of this.#waits.values()) {
      const stances = Array.from(signalWaits, ([requested, listener]) => ({
        asked: requested,
        stance: this.#stanceOf(requested, listener, activity),
      }));
      // A wait that has lost is deaf unless it is the newest, so one that has not lost comes first.
      const chosen = stances.find(({ stance }) => stance !== 'deaf');
      if (chosen !== undefined) waits.add(chosen.asked.task.name);
      if (chosen?.stance === 'yields') yielding.add(chosen.asked.task.name);
    }
    return { waits: [...waits], ...(yielding.size > 0 && { yielding: [...yielding] }) };
  }

  #stanceOf(requested: RequestedTask, listener: Listener, activity: Activity): Stance {
    const { task, pendingResult } = requested;
    // `attention` says how strongly the wait's promise is awaited: `unused`, `lost` (a race),
    // `detached` (by a branch that nothing awaits yet) or `awaited` (by the function).
    const { attention, traces } = standingOf(pendingResult.trace);
    if (attention === 'lost') return this.#stanceOfLoser(requested, listener, activity);
    listener.sleepCount = this.#sleepCount;
    // Only a `waitForAny` has `signals`.
    if (task.wait?.signals !== undefined) return 'listens';
    // Nothing uses this wait yet, so older signals go first. A wait with a timeout is exempt,
    // because it might otherwise time out although its signal has come.
    if (pendingResult.trace.lastRound === undefined && task.wait?.afterMs === undefined)
      return 'yields';
    const { busyRound } = activity;
    const usedRound = lastUseOf(traces);
    const heldRounds = this.#tracer.round - Math.max(usedRound, this.#lastEndedWait?.round ?? 0);
    if (busyRound === undefined || heldRounds >= holdBackLimits.roundsMax) return 'listens';
    // After its present steps, the function may race this wait against a wait for an older signal.
    if (attention !== 'awaited') return 'yields';
    // Since this wait was last used, another branch has reacted to a signal, and has a step or call
    // under way. That branch may then wait for an older signal, which must not be overtaken.
    const isOtherBusy = usedRound < this.#reactionRound && this.#reactionRound <= busyRound;
    return isOtherBusy ? 'yields' : 'listens';
  }

  /**
   * The stance of a wait that has lost a race. A callback on it may set a flag, which the function
   * reads without awaiting the wait again.
   */
  #stanceOfLoser(
    requested: RequestedTask,
    listener: Listener,
    { isIdle, mayBorrow }: Activity,
  ): Stance {
    const { isReplaced, isFirst, sleepCount } = listener;
    // A later wait gets the signal, or no code would run if this one got it.
    if (isReplaced || !hasCodeBehind(requested.pendingResult.trace)) return 'deaf';
    // The function may be waiting for just that flag: nothing else is open, or it polls in a loop.
    if (isIdle || this.#sleepCount - sleepCount >= holdBackLimits.sleepsMax) return 'listens';
    const { name } = requested.task;
    // Names are unique, so a wait that is named after its signal is not part of a loop. The first
    // wait for a signal may not be either. Any other probably is, so the signal is left for the
    // wait of the next iteration.
    return name === signalOf(requested) || (isFirst && mayBorrow?.(name)) ? 'yields' : 'deaf';
  }
}

/** Whether the code behind the wait has returned something, and only to a race that was over. */
function isDropped({ traces, round }: UnheededSignal): boolean {
  return lastUseOf(traces) < round && traces.some(({ hasValueDropped }) => hasValueDropped);
}

/** Whether the function has left an open step or wait behind, and has not come back to it. */
export function hasLost({ pendingResult }: RequestedTask): boolean {
  return isLost(pendingResult.trace);
}

/** As `hasLost`, for any promise of the function. */
export function isLost(trace: Trace | undefined): boolean {
  return trace !== undefined && standingOf(trace).attention === 'lost';
}

function signalOf({ task }: RequestedTask): string {
  return signalsOf(task)[0] ?? task.name;
}
