// Decides which of a function's open waits may take a signal. A wait that has lost a race takes
// none until it is awaited again, so a loop may keep its waits or begin new ones, and loses no
// signal. The service only follows this decision, so the rules may change between releases. A round
// is the stretch in which the function reacts to one outcome (`tracer.ts`).

import { LazyMap } from '../../base/lazy-collections.ts';
import type { Change, Listening } from '../service/state.ts';
import { invalid } from '../values.ts';
import type { Asked } from './tasks.ts';
import type { Tracer } from './tracer.ts';
import { hasCodeBehind, lastUseOf, standingOf, type Trace } from './traces.ts';

/**
 * A callback may set a flag that the function reads without ever awaiting the wait, so the function
 * may need a signal that is held back. These bounds keep the function from waiting for ever.
 */
export const holdLimits = {
  /** For how many outcomes a wait lets older signals go first. */
  roundsMax: 100,
  /** After this many sleeps, a wait that has lost listens again, unless another has replaced it. */
  sleepsMax: 100,
} as const;

/** `yields`: the wait takes a signal only if no unread one is older. */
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
}

/** A signal that has gone to a wait which had lost, and that has had no visible effect. */
interface Unheeded {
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
}

/** The open signal waits of one function. */
export class Listeners {
  readonly #tracer: Tracer;
  /** By the name of their signal, oldest first. */
  readonly #waits = new LazyMap<string, Map<Asked, Listener>>();
  /** The newest wait for each signal. */
  readonly #newest = new LazyMap<string, Listener>();
  /** By the name of their signal. */
  readonly #unheeded = new LazyMap<string, Unheeded>();
  #sleepCount = 0;
  /** The last round in which a signal wait has ended, and that wait. */
  #last: { readonly round: number; readonly asked: Asked } | undefined;
  /**
   * The last round in which a signal wait has ended and the function has then asked for a step or
   * wait.
   */
  #reactionRound = 0;

  constructor(tracer: Tracer) {
    this.#tracer = tracer;
  }

  /**
   * Refuses a new wait if an earlier one for its signal is still wanted, because it is unclear
   * which of them should get the signal.
   *
   * @returns whether it follows waits that have lost
   * @throws INVALID_ARGUMENT
   */
  checkNew(name: string, signal: string): boolean {
    const { round, caller } = this.#tracer;
    const earlier = [...(this.#waits.get(signal)?.keys() ?? [])].filter((it) => it.round < round);
    const wanted = earlier.find((each) => !hasLost(each));
    if (wanted === undefined || isLost(caller)) return earlier.length > 0;
    throw invalid(
      `"${name}" waits for the signal "${signal}", which the earlier wait "${wanted.task.name}" could still take. Await that one instead, or give parallel branches signals of their own`,
    );
  }

  /**
   * The function has asked for a step or wait of any kind.
   *
   * @returns for a signal wait, the outcome of an earlier wait for the same signal that the
   * function has left unheeded
   */
  add(asked: Asked): Change | undefined {
    if (this.#last?.round === asked.round) {
      this.#reactionRound = asked.round;
      this.#unheeded.delete(signalOf(this.#last.asked));
    }
    if (asked.task.kind !== 'signal') return undefined;
    const signal = signalOf(asked);
    const listener = { sleepCount: this.#sleepCount, isReplaced: false };
    const before = this.#newest.get(signal);
    if (before !== undefined) before.isReplaced = true;
    this.#newest.set(signal, listener);
    this.#waits.set(
      signal,
      (this.#waits.get(signal) ?? new Map<Asked, Listener>()).set(asked, listener),
    );
    const unheeded = this.#unheeded.get(signal);
    this.#unheeded.delete(signal);
    return unheeded && isDropped(unheeded) ? unheeded.outcome : undefined;
  }

  /**
   * The signals that went to waits which had lost a race, and that neither the function nor a later
   * wait has got, oldest first.
   */
  dropped(): { readonly name: string; readonly data: unknown }[] {
    return [...this.#unheeded]
      .filter(([, unheeded]) => isDropped(unheeded))
      .map(([name, { outcome }]) => ({ name, data: outcome.value }));
  }

  /** Call it in the round of an outcome of any kind, before the function gets it. */
  noteOutcome(asked: Asked, outcome: Change): void {
    if (asked.task.kind === 'sleep') this.#sleepCount += 1;
    if (asked.task.kind !== 'signal') return;
    const { round } = this.#tracer;
    const { attention, traces } = standingOf(asked.answer.trace);
    this.#waits.get(signalOf(asked))?.delete(asked);
    this.#last = { round, asked };
    if (attention === 'lost' && outcome.state === 'done')
      this.#unheeded.set(signalOf(asked), { outcome, round, traces });
  }

  /** For each signal, the wait that is to get it. */
  listening(activity: Activity): Listening {
    const waits: string[] = [];
    const yielding: string[] = [];
    for (const own of this.#waits.values()) {
      const stances = Array.from(own, ([asked, listener]) => ({
        asked,
        stance: this.#stanceOf(asked, listener, activity),
      }));
      // A wait that has lost is deaf unless it is the newest, so one that has not lost comes first.
      const chosen = stances.find(({ stance }) => stance !== 'deaf');
      if (chosen !== undefined) waits.push(chosen.asked.task.name);
      if (chosen?.stance === 'yields') yielding.push(chosen.asked.task.name);
    }
    return yielding.length === 0 ? { waits } : { waits, yielding };
  }

  #stanceOf(asked: Asked, listener: Listener, activity: Activity): Stance {
    const { task, answer } = asked;
    const { attention, traces } = standingOf(answer.trace);
    if (attention === 'lost') return this.#stanceOfLoser(asked, listener, activity);
    listener.sleepCount = this.#sleepCount;
    // Nothing uses this wait yet, so older signals go first. Not so if it has a timeout, which it
    // might then reach although its signal has come.
    if (answer.trace.lastRound === undefined && task.wait?.afterMs === undefined) return 'yields';
    const { busyRound } = activity;
    const usedRound = lastUseOf(traces);
    const heldRounds = this.#tracer.round - Math.max(usedRound, this.#last?.round ?? 0);
    if (busyRound === undefined || heldRounds >= holdLimits.roundsMax) return 'listens';
    // After its present steps, the function may race this wait against a wait for an older signal.
    if (attention !== 'awaited') return 'yields';
    // Another branch works on a signal, and may then wait for the next one.
    const isOtherBusy = usedRound < this.#reactionRound && this.#reactionRound <= busyRound;
    return isOtherBusy ? 'yields' : 'listens';
  }

  /**
   * The stance of a wait that has lost a race. A callback on it may set a flag, which the function
   * reads without awaiting the wait again.
   */
  #stanceOfLoser(asked: Asked, { isReplaced, sleepCount }: Listener, { isIdle }: Activity): Stance {
    if (isReplaced || !hasCodeBehind(asked.answer.trace)) return 'deaf';
    if (isIdle || this.#sleepCount - sleepCount >= holdLimits.sleepsMax) return 'listens';
    // A wait whose name differs from its signal's is one of several for that signal, as in a loop.
    // It leaves the signal to a later one.
    return asked.task.name === signalOf(asked) ? 'yields' : 'deaf';
  }
}

/** Whether the code behind the wait has returned something, and only to a race that was over. */
function isDropped({ traces, round }: Unheeded): boolean {
  return lastUseOf(traces) < round && traces.some(({ hasValueDropped }) => hasValueDropped);
}

/** Whether the function has left an open step or wait behind, and has not come back to it. */
export function hasLost({ answer }: Asked): boolean {
  return isLost(answer.trace);
}

function isLost(trace: Trace | undefined): boolean {
  return trace !== undefined && standingOf(trace).attention === 'lost';
}

function signalOf({ task }: Asked): string {
  return task.wait?.target ?? task.name;
}
