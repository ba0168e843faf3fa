// To tell whether a workflow still waits for a promise, `tracer.ts` must know which `async`
// function awaits it or has created it. V8's promise hooks say only which microtask runs, and
// within one microtask, `async` functions may call each other. So this class keeps a shadow call
// stack of them.
//
// A function enters that stack when its promise is created. It leaves when it awaits, settles, or
// returns a promise. The hooks report the first two. The third must be inferred: when a function
// returns a promise, the engine reads that promise's `then`, but does not call it yet.

import { type Caller, isSameFunction } from './promise-hooks.ts';
import { newTrace, type Trace } from './traces.ts';

/** One synchronous stretch of a workflow's function. The tracer calls its `note…` methods. */
export class Microtask {
  /** The function that resumes in this microtask, or the promise whose callback runs in it. */
  readonly base: Trace;
  /**
   * User code reads `then` before calling it. A call with no read in this microtask comes from the
   * engine, and means that `base` was resolved with that promise.
   */
  hasReadThen = false;
  /**
   * The latest `new Promise`, whose executor may still be running: callbacks passed to `then`
   * meanwhile may form a hand-written race for it. Cleared by an `await`, or by a `then` on it.
   */
  host: Trace | undefined;
  /**
   * The asynchronous functions that the microtask has called and that still run, the innermost
   * last.
   */
  readonly #callStack: { readonly trace: Trace; readonly caller: Caller }[] = [];
  /** The other promises that the microtask has made, the newest last. */
  readonly #otherPromises: Trace[] = [];
  /** The innermost function has read a `then`. Unless it calls that next, it has returned. */
  #mayHaveReturned = false;
  /** The next promise is that of an asynchronous function which the worker itself calls. */
  #expectsFunction = false;

  constructor(base: Trace) {
    this.base = base;
  }

  /** The function that is running. First pops the one that has turned out to have returned. */
  runningFunction(): Trace {
    if (this.#mayHaveReturned) this.#callStack.pop();
    this.#mayHaveReturned = false;
    return this.#callStack.at(-1)?.trace ?? this.base;
  }

  /**
   * The result promise of the combinator (such as `Promise.race`) that is subscribing to its
   * inputs.
   */
  combinatorResult(): Trace | undefined {
    return this.#otherPromises.findLast(({ isSettled }) => !isSettled);
  }

  /**
   * Runs `call`, which calls an asynchronous function at once. The next promise is then known to be
   * that function's, without inspecting the real call stack.
   */
  enter<Result>(call: () => Result): Result {
    this.runningFunction();
    const depth = this.#callStack.length;
    this.#expectsFunction = true;
    try {
      return call();
    } finally {
      this.#expectsFunction = false;
      this.#mayHaveReturned = false;
      this.#callStack.splice(depth);
    }
  }

  /**
   * Records a promise that was not derived from another by `await` or `then`.
   *
   * @param maker tells what created the promise; lazy, because it inspects the call stack
   * @returns its trace
   */
  notePromise(maker: () => Caller): Trace {
    const caller: Caller = this.#expectsFunction ? { kind: 'function' } : maker();
    this.#expectsFunction = false;
    const { kind } = caller;
    const trace = newTrace(kind === 'function' ? 'function' : 'other', this.runningFunction());
    if (kind === 'function') this.#callStack.push({ trace, caller });
    else {
      this.#otherPromises.push(trace);
      this.host = kind === 'constructor' ? trace : undefined;
    }
    return trace;
  }

  /** The running function awaits, and so returns to its caller. @returns that function */
  noteAwait(): Trace {
    const trace = this.runningFunction();
    this.#callStack.pop();
    this.host = undefined;
    return trace;
  }

  /**
   * Records a read of `then`. If the innermost function did it, it may be returning that promise.
   *
   * @param reader tells who read it; lazy, because it inspects the call stack
   */
  noteThenRead(reader: () => Caller): void {
    this.hasReadThen = true;
    const call = this.runningFunction() === this.base ? undefined : this.#callStack.at(-1);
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
    if (this.runningFunction() === trace) this.#callStack.pop();
    // This microtask's callback was registered inside the executor of a `new Promise`, and has now
    // settled that promise: a hand-written race.
    if (this.base.host === trace) trace.kind = 'contest';
  }
}
