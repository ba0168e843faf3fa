// Decides which of a function's open waits may take a signal. A wait that has lost a race takes
// none until it is awaited again, so a loop may keep its waits or begin new ones, and loses
// nothing. The service only follows this decision, so it may change between releases.

import type { Listening } from '../service/state.ts';
import { invalid } from '../values.ts';
import type { Scene } from './answer.ts';
import type { Asked } from './tasks.ts';

/**
 * A race is not seen where an asynchronous function stands between it and the wait. Then a signal
 * is held back on a guess, but only while the run will go on without it, and for at most this many
 * of its outcomes.
 */
export const guessedRoundsMax = 100;

/** `yields`: the wait takes a signal only if no unread one is older. */
type Stance = 'listens' | 'yields' | 'deaf';

/** What a function does beside its signal waits. After that, it may wait anew. */
export interface Activity {
  /** A step or call is under way. */
  readonly isBusy: boolean;
  /** Whether one is under way that was asked for in this very round. */
  readonly isBusySince: (round: number) => boolean;
  /** Whether anything is open that ends without a signal, such as a sleep or a child. */
  readonly willWake: () => boolean;
}

/** The open signal waits of one function. */
export class Listeners {
  readonly #scene: Scene;
  /** By the name of their signal, oldest first. */
  readonly #waits = new Map<string, Set<Asked>>();
  /**
   * By the round in which a sleep or signal wait was begun: the round in which its outcome has made
   * the function go on. The other waits that began with it have probably lost a race to it.
   */
  readonly #passed = new Map<number, number>();
  /**
   * The waits that have probably lost, and the round in which a later one has taken their signal.
   */
  readonly #replaced = new Map<Asked, number>();
  /** Those rounds of `#passed` whose winner seems to have raced asynchronous functions. */
  readonly #raced = new Set<number>();
  /** What the function has asked for in the last round in which it has asked for anything. */
  #latest: Asked[] = [];
  #signalRound = 0;
  /** The last round in which a signal has made the function go on. */
  #reactionRound = 0;
  /** The last of those whose signal seems to have raced asynchronous functions. */
  #hiddenWinRound = 0;

  constructor(scene: Scene) {
    this.#scene = scene;
  }

  /** The function has asked for something in answer to this outcome. */
  noteReaction({ task, round }: Asked): void {
    if (task.kind !== 'sleep' && task.kind !== 'signal') return;
    this.#passed.set(round, this.#scene.round);
    if (task.kind === 'signal') this.#reactionRound = this.#scene.round;
    if (this.#scene.hiddenWinRound !== this.#scene.round) return;
    if (task.kind === 'signal') this.#hiddenWinRound = this.#scene.round;
    // A wait that a whole further turn has not replaced runs beside the loop, and is no part of it.
    for (const earlier of this.#raced)
      if ((this.#passed.get(earlier) ?? 0) <= round) this.#raced.delete(earlier);
    this.#raced.add(round);
  }

  /**
   * Refuses a new wait if an earlier one for its signal may still be wanted, because it is unclear
   * which of them should get it.
   *
   * @returns whether it follows waits that have lost
   * @throws INVALID_ARGUMENT
   */
  checkNew(name: string, signal: string): boolean {
    const earlier = this.#earlierWaitsFor(signal);
    const wanted = earlier.find((each) => !this.hasLost(each) && !this.#isPassed(each));
    if (wanted === undefined) return earlier.length > 0;
    throw invalid(
      `"${name}" waits for the signal "${signal}", which the earlier wait "${wanted.task.name}" could still take. Await that one instead, or give parallel branches signals of their own`,
    );
  }

  /** The function has asked for a step or wait of any kind. */
  add(asked: Asked): void {
    if (this.#latest[0]?.round === asked.round) this.#latest.push(asked);
    else this.#latest = [asked];
    if (asked.task.kind !== 'signal') return;
    const signal = signalOf(asked);
    for (const earlier of this.#earlierWaitsFor(signal))
      if (this.#isPassed(earlier)) this.#replaced.set(earlier, this.#scene.round);
    this.#waits.set(signal, (this.#waits.get(signal) ?? new Set()).add(asked));
  }

  /** The wait has got its outcome. */
  delete(asked: Asked): void {
    this.#waits.get(signalOf(asked))?.delete(asked);
    this.#replaced.delete(asked);
    this.#signalRound = this.#scene.round;
  }

  /** Whether the function has left a wait behind, and has not come back to it. */
  hasLost(asked: Asked): boolean {
    const { attention, lastRound = 0 } = asked.answer;
    return attention === 'lost' || lastRound < (this.#replaced.get(asked) ?? 0);
  }

  /** For each signal, the wait that is to get it. */
  listening(activity: Activity): Listening {
    const chosen: { readonly asked: Asked; readonly stance: Stance }[] = [];
    // Since this round, a signal is held back on a guess.
    let heldRound = Infinity;
    for (const own of this.#waits.values()) {
      const stances = Array.from(own, (asked) => ({
        asked,
        stance: this.#stanceOf(asked, activity),
      }));
      const first =
        stances.find(({ stance }) => stance === 'listens') ??
        stances.findLast(({ stance }) => stance === 'yields');
      const guessed = first ? undefined : [...own].findLast((asked) => !this.hasLost(asked));
      if (first) chosen.push(first);
      if (guessed) heldRound = Math.min(heldRound, this.#passed.get(guessed.round) ?? Infinity);
    }
    // The wait that seems to have lost may be hidden in a later race, whose other waits must not
    // overtake it: those that race functions since then, and those that are kept and hidden too.
    const mayRaceHeld = (asked: Asked): boolean => {
      if (heldRound === Infinity) return false;
      const { lastRound = 0, isSoleContestant, mayBeHidden } = asked.answer;
      return (lastRound >= heldRound && isSoleContestant) || (mayBeHidden && this.#isPassed(asked));
    };
    const waits = chosen.map(({ asked }) => asked.task.name);
    const yielding = chosen
      .filter(({ asked, stance }) => stance === 'yields' || mayRaceHeld(asked))
      .map(({ asked }) => asked.task.name);
    return yielding.length === 0 ? { waits } : { waits, yielding };
  }

  #stanceOf(asked: Asked, { isBusy, isBusySince, willWake }: Activity): Stance {
    const { task, answer, round } = asked;
    // A wait with a name of its own is one of several for its signal, as in a loop.
    const hasSuccessors = task.name !== signalOf(asked);
    if (this.hasLost(asked)) {
      // Its callback may set a flag that the function reads without awaiting the wait again.
      const mayBePolled = answer.hasCallback && !hasSuccessors && !this.#replaced.has(asked);
      return mayBePolled && this.#waits.get(task.name)?.size === 1 ? 'yields' : 'deaf';
    }
    const sinceRound = Math.max(this.#passed.get(round) ?? round, this.#signalRound);
    if (this.#scene.round - sinceRound >= guessedRoundsMax) return 'listens';
    const seemsLost = this.#raced.has(round) && this.#isPassed(asked) && !this.#isRacedAgain(asked);
    if (!isBusy && !(seemsLost && (willWake() || this.#hasLaterTimeout(asked)))) return 'listens';
    if (this.#isPassed(asked) && hasSuccessors) return 'deaf';
    if (this.#isPassed(asked) && !answer.isInContest) return 'yields';
    // A race looks undecided if a promise that is no answer has won it. One against a step goes on,
    // unless there is a sign of such a winner.
    const { lastRound = 0 } = answer;
    const wonRound = (): number =>
      isBusySince(lastRound) ? this.#hiddenWinRound : this.#reactionRound;
    if (answer.isInContest && lastRound < wonRound()) return 'yields';
    return answer.attention === 'none' ? 'yields' : 'listens';
  }

  /** Whether the function has gone on to a wait that ends at the latest by its timeout. */
  #hasLaterTimeout({ round }: Asked): boolean {
    const isLater = (other: Asked): boolean =>
      other.round >= (this.#passed.get(round) ?? Infinity) && !this.hasLost(other);
    return this.#all().some((other) => other.task.wait?.afterMs !== undefined && isLater(other));
  }

  #all(): Asked[] {
    return [...this.#waits.values()].flatMap((own) => [...own]);
  }

  /** Whether the function now races an earlier promise, behind which only this wait can be. */
  #isRacedAgain(asked: Asked): boolean {
    if (!this.#latest.some(({ answer }) => answer.isSoleContestant)) return false;
    const others = [...this.#all(), ...this.#latest];
    return others.every(
      (other) => other === asked || !other.answer.mayBeHidden || this.hasLost(other),
    );
  }

  #isPassed({ answer, round }: Asked): boolean {
    return answer.lastRound !== undefined && answer.lastRound < (this.#passed.get(round) ?? 0);
  }

  #earlierWaitsFor(signal: string): Asked[] {
    return [...(this.#waits.get(signal) ?? [])].filter(({ round }) => round < this.#scene.round);
  }
}

function signalOf({ task }: Asked): string {
  return task.wait?.target ?? task.name;
}
