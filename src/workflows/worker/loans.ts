// Tracks loans: the signals that have gone to waits which the workflow's function did not await, as
// after a lost race. Such a wait gets its signal because a callback on it may set a flag. But
// nobody can see whether the function ever reads that flag, so the signal is only lent.
// `borrowed-signals.ts` decides what becomes of a loan once this file reports it as due.
//
// A round is the function's reaction to one outcome, and a trace records who waits for one promise.

import { isLost } from './listeners.ts';
import type { Records } from './records.ts';
import { type RequestedTask, signalsOf } from './tasks.ts';
import type { Tracer } from './tracer.ts';
import { lastUseOf, standingOf, type Trace } from './traces.ts';

/** A signal that the function may not have seen. */
export interface Loan {
  /** The name of the wait. */
  readonly name: string;
  readonly signal: string;
  /** The round in which the wait has got it. */
  readonly round: number;
  /** The wait had lost a race. */
  readonly isLost: boolean;
  /** The promises through which the function could still come to see the signal. */
  readonly traces: readonly Trace[];
  /** The round in which the function has come back for the signal. */
  dueRound?: number;
  /**
   * Set if the branch that lost the race has reacted to the signal by asking for a step or wait.
   * `declined`: that request is refused, and the signal is requeued at once. `begun`: the request
   * stands, so the signal can never be requeued.
   */
  answer?: 'declined' | 'begun';
}

/** The loans of one function. */
export class Loans {
  readonly #tracer: Tracer;
  readonly #records: Records;
  /** Oldest first. */
  #all: Loan[] = [];

  constructor(tracer: Tracer, records: Records) {
    this.#tracer = tracer;
    this.#records = records;
  }

  get isEmpty(): boolean {
    return this.#all.length === 0;
  }

  /** Call it in the round in which a wait gets a signal, before the function does. */
  noteSignal({ task: { name }, answer }: RequestedTask, signal: string): void {
    if (this.#tracer.isSurelyAwaited(answer.trace)) return;
    // Under version 2 of the service, the worker itself passes a signal on to a later wait. The
    // service has never seen that wait open, and so cannot requeue its signal.
    if (this.#records.get(name)?.first.state !== 'waiting') return;
    const { attention, traces } = standingOf(answer.trace);
    const { round } = this.#tracer;
    this.#all.push({ name, signal, round, traces, isLost: attention === 'lost' });
  }

  /** The function has asked for a step or wait of any kind. */
  noteAsked({ task, round }: RequestedTask): void {
    const isNewTask = !this.#records.has(task.name);
    const isFromLosingBranch = isLost(this.#tracer.caller);
    const newest = this.#all.at(-1);
    // The request comes in the round of the newest loan, so it is a reaction to that signal. Unless
    // it comes from a branch that has lost a race, the function has seen the signal and the loan
    // ends.
    if (newest?.round === round) {
      // A wait that is named after its signal is the only one for it, so its request is not
      // declined.
      const isOneOfSeveral = newest.name !== newest.signal;
      const mayDecline = isNewTask && isOneOfSeveral && !this.#records.declined.has(newest.name);
      if (!newest.isLost || !isFromLosingBranch) this.#all.pop();
      else if (mayDecline) Object.assign(newest, { answer: 'declined', dueRound: round });
      else newest.answer = 'begun';
    }
    if (isFromLosingBranch) return;
    // A new wait for a lent signal makes the loan due. A wait that the history already has ends it.
    const requestedLoans = this.#all.filter(({ signal }) => signalsOf(task).includes(signal));
    if (isNewTask) for (const loan of requestedLoans) loan.dueRound ??= round;
    else this.forget(requestedLoans);
  }

  /**
   * The oldest loan that is due, and all later ones; empty if none is due. One without `dueRound`
   * is due because the function has ended.
   *
   * @param hasEnded the function has returned, or continues as new
   */
  due(hasEnded: boolean): Loan[] {
    const { round } = this.#tracer;
    const awaited = this.#all.filter((loan) => lastUseOf(loan.traces) > loan.round);
    // Of two waits that are awaited again, the race might let the later signal win.
    if (awaited.filter(({ isLost }) => isLost).length > 1)
      for (const loan of awaited) loan.dueRound ??= lastUseOf(loan.traces);
    const isLeftOver = (loan: Loan): boolean =>
      hasEnded && loan.round < round && !awaited.includes(loan);
    const first = this.#all.findIndex((loan) => loan.dueRound !== undefined || isLeftOver(loan));
    const due = first === -1 ? [] : this.#all.slice(first);
    this.forget(awaited.filter((loan) => !due.includes(loan)));
    return due;
  }

  /** The function has seen these signals. */
  forget(loans: readonly Loan[]): void {
    if (loans.length > 0) this.#all = this.#all.filter((loan) => !loans.includes(loan));
  }
}
