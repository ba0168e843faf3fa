// The promise that `flow` returns. It knows whether the function still waits for it, which tells a
// forgotten `await` from an awaited step, and a wait that has lost a race from one that goes on.
//
// All of that follows from the language's standard. `await` reads the `constructor` of a promise,
// and calls nothing. `Promise.race`, `all` and `any` read it too, and then call `then`. They give
// every contestant the same function that settles them, so once one contestant has called that
// function, the others have lost.
//
// A race of asynchronous functions calls nothing here. But the standard also fixes the number of
// microtasks: the function that awaits an answer goes on in the first, its caller in the second,
// and whoever races it in the third at the earliest.

import { must } from '../../base/assert.ts';

type Callback<Given, Result> = ((given: Given) => Result | PromiseLike<Result>) | null | undefined;

/** What the answers of one function share. */
export interface Scene {
  /** How many outcomes the function has had. */
  round: number;
  /** The callbacks of `Promise.race` and its like that have been called. */
  readonly called: WeakSet<object>;
  /** How many answers take part in each of them, by the callback that rejects it. */
  readonly contestants: WeakMap<object, number>;
  /**
   * The last round whose outcome may have won a race against asynchronous functions, and so against
   * the answers that they wait for.
   */
  hiddenWinRound?: number;
}

/** Whether the function waits for an answer, has left it behind in a race, or has done neither. */
export type Attention = 'awaited' | 'lost' | 'none';

/** The callbacks by which an answer takes part in `Promise.race` or its like. */
type Contest = readonly [onValue: object, onError: object];

/** The promise of a step or wait, or one that `then` has made of it. */
export class Answer<Value = never> extends Promise<Value> {
  readonly #scene: Scene;
  readonly #source: Answer<unknown> | undefined;
  readonly #resolve: (value: Value | PromiseLike<Value>) => void;
  readonly #reject: (error: unknown) => void;
  /** The reads of `constructor` that no `then` has followed. Each is an `await`. */
  #awaitCount = 0;
  #isQuiet = false;
  #contests: Contest[] | undefined;
  #hasLost = false;
  #hasWon = false;
  #derived: Answer<unknown>[] | undefined;
  /** An asynchronous function that returns a promise gives it two callbacks, and drops the rest. */
  #mayBeAdopted = false;
  #lastRound: number | undefined;

  static {
    Reflect.defineProperty(Answer.prototype, 'constructor', {
      get(this: Answer<unknown>) {
        if (#isQuiet in this && !this.#isQuiet) {
          this.#awaitCount += 1;
          this.#touch();
        }
        return Promise;
      },
    });
  }

  constructor(scene: Scene, source?: Answer<unknown>) {
    let settlers:
      | [(value: Value | PromiseLike<Value>) => void, (error: unknown) => void]
      | undefined;
    super((resolve, reject) => {
      settlers = [resolve, reject];
    });
    [this.#resolve, this.#reject] = must(settlers, 'a promise calls its executor at once');
    this.#scene = scene;
    this.#source = source;
  }

  /** The last round in which the function has used it; undefined if it never has. */
  get lastRound(): number | undefined {
    return this.#lastRound;
  }

  /** Whether a callback of `then` hangs on it, which may have effects of its own. */
  get hasCallback(): boolean {
    return this.#derived !== undefined;
  }

  /** Whether it is known to take part in a `Promise.race`, or its like, that is not decided. */
  get isInContest(): boolean {
    const isOpen = this.#contests?.some((contest) => !this.#isDecided(contest));
    return isOpen === true || this.#derived?.some(({ isInContest }) => isInContest) === true;
  }

  /** Whether it takes part in an undecided contest whose other promises are no answers. */
  get isSoleContestant(): boolean {
    const isSole = (contest: Contest): boolean =>
      !this.#isDecided(contest) && this.#scene.contestants.get(contest[1]) === 1;
    return (
      this.#contests?.some(isSole) === true ||
      this.#derived?.some(({ isSoleContestant }) => isSoleContestant) === true
    );
  }

  /** Whether an asynchronous function awaits or returns it, and so may hide it from a race. */
  get mayBeHidden(): boolean {
    if (this.#awaitCount > 0 || this.#isAdopted) return true;
    return this.#derived?.some(({ mayBeHidden }) => mayBeHidden) === true;
  }

  /** It counts what the function has done with the promises that were made of this one. */
  get attention(): Attention {
    if (this.#awaitCount > 0 || this.#hasWon) return 'awaited';
    const open = this.#contests?.filter((contest) => !this.#isDecided(contest));
    this.#hasLost ||= open?.length !== this.#contests?.length;
    this.#contests = open;
    if (open !== undefined && open.length > 0) return 'awaited';
    const others = this.#derived?.map(({ attention }) => attention) ?? [];
    if (others.includes('awaited')) return 'awaited';
    if (this.#hasLost || others.includes('lost')) return 'lost';
    return this.#mayBeAdopted && others.length === 0 ? 'awaited' : 'none';
  }

  fulfil(value: Value): void {
    this.#resolve(value);
  }

  /** The replay reports a rejection that nobody awaits, so Node.js must not. */
  fail(error: unknown): void {
    void this.#plainThen(undefined, () => {});
    this.#reject(error);
  }

  /** Call it as it settles. Marks the round just before a race could go on with its outcome. */
  watchForHiddenWin(): void {
    const mark = (): void => {
      this.#scene.hiddenWinRound = this.#scene.round;
    };
    // The function that has returned it is settled by now, which is one microtask ahead.
    if (this.#isAdopted) void Promise.resolve().then(mark);
    else if (this.#awaitCount > 0)
      void Promise.resolve().then(() => void Promise.resolve().then(mark));
  }

  // biome-ignore lint/suspicious/noThenProperty: It is a promise.
  override then<Result = Value, Other = never>(
    onValue?: Callback<Value, Result>,
    onError?: Callback<unknown, Other>,
  ): Promise<Result | Other> {
    this.#touch();
    if (onValue && onError && this.#awaitCount > 0 && !this.#isQuiet)
      return this.#enter(onValue, onError);
    const derived = new Answer<Result | Other>(this.#scene, this as Answer<unknown>);
    derived.#mayBeAdopted = Boolean(onValue && onError);
    this.#derived ??= [];
    this.#derived.push(derived as Answer<unknown>);
    const settleWith = (work: () => unknown): void => {
      try {
        const result = work();
        derived.#resolve(result as Result);
        if (!(result instanceof Promise)) derived.watchForHiddenWin();
      } catch (error) {
        derived.#reject(error);
      }
    };
    void this.#plainThen(
      (value) => settleWith(() => (typeof onValue === 'function' ? onValue(value) : value)),
      (error) =>
        typeof onError === 'function' ? settleWith(() => onError(error)) : derived.#reject(error),
    );
    return derived;
  }

  override finally(onEnd?: (() => void) | null): Promise<Value> {
    return this.#quietly(() => super.finally(onEnd));
  }

  /** Takes part in `Promise.race` or its like, whose read of `constructor` was no `await`. */
  #enter<Result, Other>(
    onValue: NonNullable<Callback<Value, Result>>,
    onError: NonNullable<Callback<unknown, Other>>,
  ): Promise<Result | Other> {
    const contest: Contest = [onValue, onError];
    this.#awaitCount -= 1;
    this.#contests ??= [];
    this.#contests.push(contest);
    const { contestants } = this.#scene;
    contestants.set(onError, (contestants.get(onError) ?? 0) + 1);
    const call = <Given, Called>(callback: (given: Given) => Called, given: Given): Called => {
      this.#hasWon ||= !this.#isDecided(contest);
      this.#scene.called.add(callback);
      if (contestants.get(onError) === 1) this.#scene.hiddenWinRound = this.#scene.round;
      return callback(given);
    };
    const onOwnValue = (value: Value): Result | PromiseLike<Result> => call(onValue, value);
    const onOwnError = (error: unknown): Other | PromiseLike<Other> => call(onError, error);
    if (this.#source !== undefined) return this.#plainThen(onOwnValue, onOwnError);
    // In release 0.4.0, the promise of a step or wait took two more microtasks than others. That
    // decides a race of settled promises, and stored runs must decide theirs as they first did.
    const delayed = this.#plainThen<Value, never>().then((value) => value);
    return delayed.then(onOwnValue, onOwnError);
  }

  get #isAdopted(): boolean {
    return this.#mayBeAdopted && this.#lastRound === undefined;
  }

  #isDecided(contest: Contest): boolean {
    return contest.some((callback) => this.#scene.called.has(callback));
  }

  #touch(): void {
    this.#lastRound = this.#scene.round;
    if (this.#source !== undefined) this.#source.#touch();
  }

  #plainThen<Result, Other>(
    onValue?: Callback<Value, Result>,
    onError?: Callback<unknown, Other>,
  ): Promise<Result | Other> {
    return this.#quietly(() => super.then(onValue, onError));
  }

  /** The methods of promises read `constructor` themselves. */
  #quietly<Result>(work: () => Result): Result {
    const wasQuiet = this.#isQuiet;
    this.#isQuiet = true;
    const result = work();
    this.#isQuiet = wasQuiet;
    return result;
  }
}
