// Tracks the signals that a workflow's function may never have seen. Take
// `flow.waitFor('stop').then(() => { isStopped = true; })`, which the function does not await, or
// which has lost a `Promise.race`. The wait must get its signal, because the function may read the
// flag. But nobody can observe whether it does, and if not, a later wait needs that signal. So the
// signal is only lent to the wait: a loan.
//
// A loan ends when the function evidently reacts to the signal. It becomes due when the function
// waits for the same signal again, or ends. `borrowed-signals.ts` then replays the function without
// the signal, and returns the signal to the run's queue if that makes no difference.

import { type Change, sizeOf } from '../../service/entries.ts';
import { storableCopy } from '../../service/values.ts';
import type { Records } from '../records.ts';
import { type RequestedTask, signalsOf, type Task } from '../tasks.ts';
import type { Tracer } from './tracer.ts';
import { isLost, lastUseOf, standingOf, type Trace } from './traces.ts';

/** A signal that the function may not have seen. */
export interface Loan {
  /** The name of the wait. */
  readonly name: string;
  readonly signal: string;
  readonly data: unknown;
  /** The round in which the wait has got it. */
  readonly round: number;
  /** The wait had lost a race. */
  readonly isLost: boolean;
  /** The promises through which the function could still come to see the signal. */
  readonly traces: readonly Trace[];
  /** The round in which the loan became due, mostly by a new wait for the same signal. */
  dueRound?: number;
  /**
   * Set if the branch that lost the race has reacted to the signal by asking for a step or wait.
   * `declined`: that request is refused, and the signal is requeued at once. `begun`: the request
   * stands, so the signal can never be requeued.
   */
  reaction?: 'declined' | 'begun';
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
  noteSignal(
    { task: { name }, pendingResult }: RequestedTask,
    signal: string,
    data: unknown,
  ): void {
    if (this.#tracer.isSurelyAwaited(pendingResult.trace)) return;
    // Under version 2 of the service, the worker itself passes a signal on to a later wait. The
    // service has never seen that wait open, and so cannot requeue its signal.
    if (this.#records.get(name)?.first.state !== 'waiting') return;
    const { attention, traces } = standingOf(pendingResult.trace);
    const { round } = this.#tracer;
    this.#all.push({ name, signal, data, round, traces, isLost: attention === 'lost' });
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
      // A wait with a name other than its signal's may be left over from an earlier iteration of a
      // loop, so its request is declined. A wait that is named after its signal is the only one for
      // it, so its request stands.
      const isOneOfSeveral = newest.name !== newest.signal;
      const mayDecline =
        isNewTask && isOneOfSeveral && !this.#records.declinedWaits.has(newest.name);
      if (!newest.isLost || !isFromLosingBranch) this.#all.pop();
      else if (mayDecline) Object.assign(newest, { reaction: 'declined', dueRound: round });
      else newest.reaction = 'begun';
    }
    if (isFromLosingBranch) return;
    // A new wait for a lent signal makes the loan due, as does an open one to which a deployment
    // has added the signal. Any other wait in the history has listed the signal at a point at which
    // it was not returned, so the loan ends.
    const { first, entry } = this.#records.get(task.name) ?? {};
    for (const loan of this.#all.filter(({ signal }) => signalsOf(task).includes(signal))) {
      const isAdded = first?.signals?.includes(loan.signal) === false;
      if (isNewTask || (isAdded && entry?.state === 'waiting')) loan.dueRound ??= round;
      else if (!isAdded) this.forget([loan]);
    }
  }

  /**
   * The oldest loan that is due, and all later ones; empty if none is due. One without `dueRound`
   * is due because the function has ended.
   *
   * @param hasEnded the function has returned, or continues as new
   */
  dueLoans(hasEnded: boolean): Loan[] {
    const { round } = this.#tracer;
    // The function has since awaited these waits after all, which normally ends their loans.
    const awaited = this.#all.filter((loan) => lastUseOf(loan.traces) > loan.round);
    // But if two losers have both got their signals and are raced again, the order of the race's
    // arguments would pick the winner, perhaps the later signal. So their loans become due, and the
    // queue can deliver the signals in order.
    if (awaited.filter(({ isLost }) => isLost).length > 1)
      for (const loan of awaited) loan.dueRound ??= lastUseOf(loan.traces);
    const isLeftOver = (loan: Loan): boolean =>
      hasEnded && loan.round < round && !awaited.includes(loan);
    const first = this.#all.findIndex((loan) => loan.dueRound !== undefined || isLeftOver(loan));
    const due = first === -1 ? [] : this.#all.slice(first);
    this.forget(awaited.filter((loan) => !due.includes(loan)));
    return due;
  }

  /**
   * The loans whose signals have only given a value to a race that was over. Version 2 of the
   * service cannot requeue them, so the worker itself passes them on.
   */
  dropped(): Loan[] {
    const isDropped = ({ isLost, reaction, traces, round }: Loan): boolean =>
      isLost && !reaction && lastUseOf(traces) < round && traces.some((it) => it.hasValueDropped);
    return this.#all.filter(isDropped);
  }

  /** Under version 2: the outcome of a new wait that gets the signal of a dropped loan. */
  passOn({ name, kind, wait }: Task): Change | undefined {
    const loan = this.dropped().find(({ signal }) => kind === 'signal' && signal === wait?.target);
    if (loan === undefined) return undefined;
    this.forget([loan]);
    const { value, size } = storableCopy('the data of the signal', loan.data);
    return { name, kind, state: 'done', value, size: sizeOf(name, size) };
  }

  /** The function has seen these signals. */
  forget(loans: readonly Loan[]): void {
    if (loans.length > 0) this.#all = this.#all.filter((loan) => !loans.includes(loan));
  }
}
