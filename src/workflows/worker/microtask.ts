// Follows which asynchronous function is running within one microtask of a workflow. Such a
// function runs from its call until it awaits, settles, or returns a promise. V8 has an event for
// all but the last, which can be told only from the fact that the `then` of the returned promise is
// read but not called. A `Trace` is the node of one promise in the graph of who waits for whom
// (`traces.ts`).

import { type Caller, isSameFunction } from './promise-hooks.ts';
import { newTrace, type Trace } from './traces.ts';

/** A piece of a workflow's function that runs without a break. */
export class Microtask {
  /** The function that resumes in this microtask, or the promise whose callback runs in it. */
  readonly base: Trace;
  /** Until a `then` is read, a call of `then` means that `base` was resolved with that promise. */
  hasReadThen = false;
  /** The newest promise from `new Promise`, until something is awaited or uses that promise. */
  host: Trace | undefined;
  /**
   * The asynchronous functions that the microtask has called and that still run, the innermost
   * last.
   */
  readonly #calls: { readonly trace: Trace; readonly caller: Caller }[] = [];
  /** The other promises that the microtask has made, the newest last. */
  readonly #made: Trace[] = [];
  /** The innermost function has read a `then`. Unless it calls that next, it has returned. */
  #mayHaveReturned = false;
  /** The next promise is that of an asynchronous function which the worker itself calls. */
  #expectsFunction = false;

  constructor(base: Trace) {
    this.base = base;
  }

  /** The function that is running. */
  running(): Trace {
    if (this.#mayHaveReturned) this.#calls.pop();
    this.#mayHaveReturned = false;
    return this.#calls.at(-1)?.trace ?? this.base;
  }

  /** The promise of the `Promise.race`, or its like, that is taking in its contestants. */
  contest(): Trace | undefined {
    return this.#made.findLast(({ isSettled }) => !isSettled);
  }

  /**
   * Runs `call`, which calls an asynchronous function at once. So the stack need not be read to
   * find that out.
   */
  enter<Result>(call: () => Result): Result {
    this.running();
    const depth = this.#calls.length;
    this.#expectsFunction = true;
    try {
      return call();
    } finally {
      this.#expectsFunction = false;
      this.#mayHaveReturned = false;
      this.#calls.splice(depth);
    }
  }

  /**
   * A promise without a parent has been made.
   *
   * @param maker asked only if it matters, because it reads the stack
   * @returns its trace
   */
  noteMade(maker: () => Caller): Trace {
    const caller: Caller = this.#expectsFunction ? { kind: 'function' } : maker();
    this.#expectsFunction = false;
    const { kind } = caller;
    const trace = newTrace(kind === 'function' ? 'function' : 'other', this.running());
    if (kind === 'function') this.#calls.push({ trace, caller });
    else {
      this.#made.push(trace);
      this.host = kind === 'constructor' ? trace : undefined;
    }
    return trace;
  }

  /** The running function awaits, and so returns to its caller. @returns that function */
  noteAwait(): Trace {
    const trace = this.running();
    this.#calls.pop();
    this.host = undefined;
    return trace;
  }

  /** @param reader asked only if it matters, because it reads the stack */
  noteThenRead(reader: () => Caller): void {
    this.hasReadThen = true;
    const call = this.running() === this.base ? undefined : this.#calls.at(-1);
    this.#mayHaveReturned =
      call?.caller.site !== undefined && isSameFunction(reader(), call.caller);
  }

  /** The `then` of this promise is called. */
  noteThen(trace: Trace): void {
    this.#mayHaveReturned = false;
    if (this.host === trace) this.host = undefined;
  }

  /** A promise has settled. */
  noteSettled(trace: Trace): void {
    if (this.running() === trace) this.#calls.pop();
    // A callback has settled the promise in whose constructor it was given to `then`. That is a
    // race written by hand.
    if (this.base.host === trace) trace.kind = 'contest';
  }
}
