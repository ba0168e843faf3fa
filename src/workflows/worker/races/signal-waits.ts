// Decides which open waits of a workflow's function listen, that is, may take a signal now (rules 1
// to 3 of docs/internals/workflow-rules.md). An abandoned wait, such as the loser of a race, stays
// open, and must not swallow a signal that another wait needs. So it takes none, unless code is
// attached to it, which may set a flag. It may then borrow the signal (`loans.ts`).
//
// The rest serves released programs that race `flow.waitFor`, and is frozen. Where it holds back a
// signal that matters, `held-signals.ts` stops the run.

import { LazyMap, LazySet } from '../../../base/lazy-collections.ts';
import type { Change } from '../../service/entries.ts';
import type { Listening } from '../../service/state.ts';
import { isSameValue, storableCopy } from '../../service/values.ts';
import type { Records } from '../records.ts';
import { hasLost, type RequestedTask, signalsOf, type Task } from '../tasks.ts';
import { Loans } from './loans.ts';
import type { Tracer } from './tracer.ts';
import { hasCodeBehind, isLost, lastUseOf, standingOf } from './traces.ts';

/** For how many outcomes a wait lets older signals go first, so that it does not wait for ever. */
export const yieldRoundsMax = 100;

/** A wait takes its signal always, only if no unread one is older (`yields`), or never. */
type Stance = 'listens' | 'yields' | 'deaf';

/** The signal waits of one call of a function. */
export class SignalWaits {
  readonly loans: Loans;
  /** For each signal, the last wait that the function has begun for it, open or not. */
  readonly newest = new LazyMap<string, RequestedTask>();
  /** Set once nobody can tell which wait a signal is meant for. */
  stuckReason: string | undefined;
  readonly #records: Records;
  readonly #open: ReadonlyMap<string, RequestedTask>;
  readonly #tracer: Tracer;
  /** The waits before which the function had begun none for their signals. */
  readonly #firstWaits = new LazySet<RequestedTask>();
  /** The last round in which a signal wait has ended. */
  #endRound = 0;
  /** The last such round in which the function has then asked for a step or wait. */
  #reactionRound = 0;

  constructor(records: Records, open: ReadonlyMap<string, RequestedTask>, tracer: Tracer) {
    this.#records = records;
    this.#open = open;
    this.#tracer = tracer;
    this.loans = new Loans(tracer, records);
  }

  /**
   * The service gives a signal to the oldest of these waits that lists it.
   * @param canRequeue the service takes a borrowed signal back, as it does from version 3 on
   */
  receivingWaits(canRequeue: boolean): Listening {
    if (this.stuckReason !== undefined) return { waits: [] };
    const open = [...this.#open.values()];
    const all = open.filter(({ task }) => task.kind === 'signal');
    const wanted = new Set(all.filter((wait) => !hasLost(wait)));
    const wantedSignals = new Set([...wanted].flatMap(({ task }) => signalsOf(task)));
    const busy = open.findLast((it) => ['step', 'call'].includes(it.task.kind) && !hasLost(it));
    const stanceOf = (wait: RequestedTask): Stance => {
      if (wanted.has(wait)) return this.#stanceOfWanted(wait, busy?.round);
      const { name } = wait.task;
      const signals = signalsOf(wait.task);
      const isReplaced = signals.some(
        (it) => wantedSignals.has(it) || this.newest.get(it) !== wait,
      );
      if (isReplaced || !hasCodeBehind(wait.pendingResult.trace)) return 'deaf';
      // Nothing else is open, so the function waits for just the flag that the code sets.
      if (wanted.size === 0 && open.every(hasLost)) return 'listens';
      // Returning a signal costs two replays, which is too much for each step of a loop. A wait
      // that is named after its signal is not part of a loop, and the first one may not be.
      const isCheap = this.#firstWaits.has(wait) || busy === undefined;
      const mayBorrow = canRequeue && isCheap && !this.#records.declinedWaits.has(name);
      return name === signals[0] || mayBorrow ? 'yields' : 'deaf';
    };
    const waits: string[] = [];
    const yielding: string[] = [];
    const changed: [string, readonly string[]][] = [];
    for (const wait of all) {
      const { name } = wait.task;
      const stance = stanceOf(wait);
      if (stance !== 'deaf') waits.push(name);
      if (stance === 'yields') yielding.push(name);
      const [inCode, inHistory] = [wait.task.wait?.signals, this.#records.get(name)?.first.signals];
      if (inCode && inHistory && !isSameValue(inCode, inHistory)) changed.push([name, inCode]);
    }
    return {
      waits,
      ...(yielding.length > 0 && { yielding }),
      ...(changed.length > 0 && { changed }),
    };
  }

  /** Checks a new wait against the open ones of earlier rounds. @returns whether there are any */
  checkNew(task: Task): boolean {
    const signals = signalsOf(task);
    if (!signals.some((signal) => this.newest.has(signal))) return false;
    const earlier = [...this.#open.values()].filter(
      (it) =>
        it.round < this.#tracer.round && signalsOf(it.task).some((one) => signals.includes(one)),
    );
    // Such a wait may have lost in a way that the tracer could not see.
    const unclear = earlier.find(
      (each) => !hasLost(each) && !this.#tracer.isSurelyAwaited(each.pendingResult.trace),
    );
    if (unclear !== undefined && !isLost(this.#tracer.caller))
      this.stuckReason ??= `"${task.name}" waits for the signal "${signals.join('" or "')}", which the earlier wait "${unclear.task.name}" could still take. Wait with flow.waitForAny in place of a race, or give parallel branches signals of their own`;
    return earlier.length > 0;
  }

  /** The function has asked for a step or wait of any kind. */
  noteAsked(requested: RequestedTask): void {
    if (this.#endRound === requested.round) this.#reactionRound = requested.round;
    if (!this.loans.isEmpty) this.loans.noteAsked(requested);
    if (requested.task.kind !== 'signal') return;
    const signals = signalsOf(requested.task);
    if (!signals.some((signal) => this.newest.has(signal))) this.#firstWaits.add(requested);
    for (const signal of signals) this.newest.set(signal, requested);
  }

  /** Call it in the round of any outcome. @returns what the function gets, if it is no error */
  noteOutcome(requested: RequestedTask, outcome: Change): unknown {
    if (requested.task.kind === 'signal') this.#endRound = this.#tracer.round;
    if (outcome.state !== 'done') return undefined;
    const { value: data } = storableCopy('the result', outcome.value);
    const isOfAny = requested.task.wait?.signals !== undefined;
    const signal = isOfAny ? outcome.target : signalsOf(requested.task)[0];
    if (signal !== undefined) this.loans.noteSignal(requested, signal, outcome.value);
    if (!isOfAny) return data;
    return signal === undefined ? undefined : { signal, data };
  }

  /** @param busyRound the round that has begun the newest step or call that is under way */
  #stanceOfWanted({ task, pendingResult: { trace } }: RequestedTask, busyRound?: number): Stance {
    // Only a `waitForAny` has `signals`.
    if (task.wait?.signals !== undefined) return 'listens';
    // Nothing uses this wait yet, so older signals go first. A wait with a timeout is exempt,
    // because it might otherwise time out although its signal has come.
    if (trace.lastRound === undefined && task.wait?.afterMs === undefined) return 'yields';
    const { attention, traces } = standingOf(trace);
    const usedRound = lastUseOf(traces);
    const heldRounds = this.#tracer.round - Math.max(usedRound, this.#endRound);
    if (busyRound === undefined || heldRounds >= yieldRoundsMax) return 'listens';
    // After its present steps, the function may race this wait against a wait for an older signal.
    if (attention !== 'awaited') return 'yields';
    // Since this wait was last used, another branch has reacted to a signal, and has a step or call
    // under way. That branch may then wait for an older signal, which must not be overtaken.
    const isOtherBusy = usedRound < this.#reactionRound && this.#reactionRound <= busyRound;
    return isOtherBusy ? 'yields' : 'listens';
  }
}
