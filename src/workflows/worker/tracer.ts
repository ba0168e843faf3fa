// Records which promises of a workflow's function wait for which others. That tells a forgotten
// `await` from an awaited step, and a wait that has lost a race from one that is still awaited. A
// `Trace` is the record of one promise (`traces.ts`).
//
// Nothing global is replaced. The promises that the function makes get a prototype that sees how
// they are used: by the standard, `await` reads the `constructor` of a promise and calls nothing,
// while `Promise.race` and its like read it and then call `then`. The hooks of V8 tell who uses
// them. A call of `Promise.race` or its like is called a contest. Without the hooks, only the
// promises of `flow` and of their `then` are traced.

import { must } from '../../base/assert.ts';
import { Microtask } from './microtask.ts';
import { type Caller, callerOf, PromiseHooks } from './promise-hooks.ts';
import { catchUnhandled, microtasksDrained, runAsOwner } from './rounds.ts';
import { isUnused, newTrace, standingOf, type Trace } from './traces.ts';

/** The promise of a step or wait, and what settles it. */
export interface PendingResult {
  readonly promise: Promise<unknown>;
  readonly trace: Trace;
  fulfil(value: unknown): void;
  /** The replay reports a rejection that nobody awaits, so Node.js does not. */
  fail(error: unknown): void;
}

type Callback = ((given: unknown) => unknown) | null | undefined;

/**
 * The key of the property (the mark) that links a promise to its tracer and trace. On the hidden
 * promise of an `await`, the mark has the function that will resume.
 */
const markKey = Symbol('kommander.trace');

interface Mark {
  readonly tracer: Tracer;
  readonly trace: Trace;
}

type Marked = Promise<unknown> & { [markKey]?: Mark };

/**
 * The hooks are shared by the whole process, and so is what they must remember between two events.
 */
const hookState: {
  /** Set while a microtask of some workflow's function runs. */
  work: { readonly tracer: Tracer; readonly microtask: Microtask } | undefined;
  /** The promise whose `constructor` was just read, by an `await` or by a contest. */
  read: Marked | undefined;
  /** This file itself is using a promise, and that use must not be traced. */
  isQuiet: boolean;
} = { work: undefined, read: undefined, isQuiet: false };

const hooks = new PromiseHooks({
  init: onInit,
  before: onBefore,
  after: onAfter,
  settled: onSettled,
});

/** Traces one function. It runs in rounds: one at its start, and one for each outcome. */
export class Tracer {
  /** How many rounds have begun. */
  round = 0;
  /** The function may use `flow` only during a round. */
  isInRound = false;
  readonly root: Trace = newTrace('root');
  /**
   * The callbacks of contests, such as `Promise.race`, that have been called. All contestants share
   * the callback that decides their contest.
   */
  called: WeakSet<object> | undefined;

  /** The runtime lacks the hooks, so a race of `async` functions goes unseen. */
  #lacksHooks = false;
  /** The promises that have been rejected while nothing used them, oldest first. */
  readonly #rejected: { readonly trace: Trace; readonly error: unknown }[] = [];
  /** The promises that the function has made in this round, without those of steps and waits. */
  #made: { readonly promise: Promise<unknown>; readonly trace: Trace }[] = [];
  readonly #onRejected: (() => void) | undefined;

  /** @param onRejected is called for a rejection between two rounds that nothing has used */
  constructor(onRejected?: () => void) {
    this.#onRejected = onRejected;
  }

  /** The function whose code is running, if that is known. */
  get caller(): Trace | undefined {
    return microtaskOf(this)?.running();
  }

  /** Calls `begin`, and lets the function run until it waits again. */
  async runRound(begin: () => void): Promise<void> {
    // Microtasks from before must end first, or they would look like a reaction to this round.
    await microtasksDrained();
    this.round += 1;
    this.isInRound = true;
    this.#lacksHooks = !hooks.hold();
    // Without the hooks, most promises are not traced, so the runtime must report their rejections.
    const release = this.#lacksHooks
      ? catchUnhandled(this, (error) => this.#rejected.push({ trace: newTrace('other'), error }))
      : undefined;
    try {
      if (!this.#lacksHooks) hookState.work = { tracer: this, microtask: new Microtask(this.root) };
      begin();
      hookState.work = undefined;
      await microtasksDrained();
      if (this.#tryWatchingUnused()) await microtasksDrained();
    } finally {
      hookState.work = undefined;
      this.isInRound = false;
      hooks.release();
      if (release !== undefined) await release();
    }
  }

  /** Whether the function is known to wait for a promise that has not settled. */
  isSurelyAwaited(trace: Trace): boolean {
    return !this.#lacksHooks && standingOf(trace).attention === 'awaited';
  }

  /** The oldest error with which a promise was rejected that nothing has used since. */
  unhandled(): { readonly error: unknown } | undefined {
    return this.#rejected.find(({ trace }) => isUnused(trace));
  }

  /** Runs `call`, which only calls an `async` function. That avoids reading the stack. */
  enter<Result>(call: () => Result): Result {
    const microtask = microtaskOf(this);
    return microtask === undefined ? call() : microtask.enter(call);
  }

  /** Calls the `async` function that runs the workflow, and for which the worker itself waits. */
  start(call: () => Promise<unknown>): void {
    const promise: Marked = this.#lacksHooks ? runAsOwner(this, call) : this.enter(call);
    promise[markKey]?.trace.uses.push({ kind: 'await', by: this.root });
  }

  /** Makes the promise of a step or wait. */
  answer(): PendingResult {
    const { promise, resolve, reject } = untraced(() => Promise.withResolvers<unknown>());
    const trace = this.follow(promise, newTrace('answer', this.caller));
    const fail = (error: unknown): void => {
      void plainThen(promise, undefined, () => {});
      reject(error);
    };
    return { promise, trace, fulfil: resolve, fail };
  }

  /** Begins to trace a promise. */
  follow(promise: Marked, trace: Trace): Trace {
    // An instance of a subclass must keep its own prototype, so it is not traced.
    if (Object.getPrototypeOf(promise) !== Promise.prototype) return trace;
    promise[markKey] = { tracer: this, trace };
    Object.setPrototypeOf(promise, tracedPrototype);
    if (trace.kind !== 'answer') this.#made.push({ promise, trace });
    return trace;
  }

  /**
   * Handles the rejections of the promises that nothing uses, such as that of a branch which the
   * function awaits only later. Node.js would end the process for them, with all its runs. It looks
   * for them only after the microtasks and ticks, so the end of a round is in time.
   */
  #tryWatchingUnused(): boolean {
    const unused = this.#made.filter(({ trace }) => isUnused(trace));
    this.#made = [];
    for (const { promise, trace } of unused)
      void plainThen(promise, undefined, (error) => {
        this.#rejected.push({ trace, error });
        if (!this.isInRound) this.#onRejected?.();
      });
    return unused.length > 0;
  }
}

const tracedPrototype = Object.create(Promise.prototype, {
  constructor: { get: onConstructorRead },
  // biome-ignore lint/suspicious/noThenProperty: It is the prototype of promises.
  then: { get: onThenRead },
  finally: { value: tracedFinally },
}) as object;

function onConstructorRead(this: Marked): PromiseConstructor {
  const mark = this[markKey];
  if (mark === undefined || hookState.isQuiet) return Promise;
  const { tracer, trace } = mark;
  trace.lastRound = tracer.round;
  hookState.read = this;
  // No hook will tell who awaits it: either a step does, or the runtime lacks the hooks. So it
  // counts as awaited.
  if (tracer.caller === undefined) trace.uses.push({ kind: 'await', by: tracer.root });
  return Promise;
}

function onThenRead(): typeof tracedThen {
  hookState.work?.microtask.noteThenRead(() => callerOf(onThenRead));
  return tracedThen;
}

/** `finally` reads `constructor` and then calls `then`, as a contest does, so it runs untraced. */
function tracedFinally(this: Marked, onEnd: () => void): Promise<unknown> {
  return untraced(() => Promise.prototype.finally.call(this, onEnd));
}

function tracedThen(this: Marked, onValue: Callback, onError: Callback): Promise<unknown> {
  const mark = must(this[markKey], 'a promise with this prototype is traced');
  const { tracer, trace } = mark;
  const microtask = microtaskOf(tracer);
  const wasRead = hookState.read === this;
  hookState.read = undefined;
  hookState.work?.microtask.noteThen(trace);
  trace.lastRound = tracer.round;
  const isResolvedFirst = typeof onValue === 'function' && typeof onError === 'function' && wasRead;
  // In release 0.4.0, the promise of a step or wait took two more microtasks than others. That
  // decides a race of settled promises, and stored runs must decide their races as they first did.
  // So the delay is kept.
  const source = isResolvedFirst && trace.kind === 'answer' ? plainThen(plainThen(this)) : this;
  // A compiler turns `await` into the same calls as those of a contest, but with its own callbacks.
  if (isResolvedFirst && (isBuiltIn(onError) || isBuiltIn(onValue)))
    return enterContest(source, mark, [onValue, onError]);
  const derived = plainThen(source, onValue, onError);
  if (microtask?.hasReadThen === false) {
    // The microtask's `base` was resolved with this promise, as by `return`, and now begins to
    // follow it.
    trace.uses.push({ kind: 'await', by: microtask.base });
  } else {
    const by = tracer.follow(derived, newTrace('callback', tracer.caller, microtask?.host));
    trace.uses.push({ kind: 'then', by });
  }
  return derived;
}

/**
 * Notes that a promise takes part in a contest, such as `Promise.race`. The contest has made its
 * own promise just before.
 */
function enterContest(
  promise: Promise<unknown>,
  { tracer, trace }: Mark,
  callbacks: readonly [onValue: NonNullable<Callback>, onError: NonNullable<Callback>],
): Promise<unknown> {
  const microtask = microtaskOf(tracer);
  // The read of `constructor` was no `await` after all.
  if (microtask === undefined) trace.uses.pop();
  const by = microtask?.contest() ?? tracer.root;
  tracer.called ??= new WeakSet();
  const { called } = tracer;
  const isDecided = (): boolean => by.isSettled || callbacks.some((it) => called.has(it));
  let isInTime = false;
  trace.uses.push({ kind: 'contest', by, isLost: () => !isInTime && isDecided() });
  const [onValue, onError] = callbacks.map((callback) => (given: unknown) => {
    isInTime = !isDecided();
    if (!isInTime && given !== undefined) trace.hasValueDropped = true;
    called.add(callback);
    return callback(given);
  });
  return plainThen(promise, onValue, onError);
}

function isBuiltIn(callback: NonNullable<Callback>): boolean {
  return /^function\s*\w*\(\)\s*\{\s*\[native code\]/.test(
    Function.prototype.toString.call(callback),
  );
}

function onInit(promise: Marked, parent: Marked | undefined): void {
  const { work, read, isQuiet } = hookState;
  if (work === undefined || isQuiet) return;
  const { tracer, microtask } = work;
  hookState.read = undefined;
  if (parent === undefined) return void tracer.follow(promise, microtask.noteMade(callerOfInit));
  const awaited = parent[markKey];
  // The `await` of a plain value first wraps it in a promise, whose parent is the function's own.
  if (awaited !== undefined && parent !== read) return;
  const by = microtask.noteAwait();
  promise[markKey] = { tracer, trace: by };
  if (awaited?.tracer === tracer) awaited.trace.uses.push({ kind: 'await', by });
}

function callerOfInit(): Caller {
  return callerOf(onInit);
}

function onBefore(promise: Marked): void {
  const mark = promise[markKey];
  hookState.read = undefined;
  hookState.work = mark?.tracer.isInRound
    ? { tracer: mark.tracer, microtask: new Microtask(mark.trace) }
    : undefined;
}

function onAfter(): void {
  hookState.work = undefined;
}

function onSettled(promise: Marked): void {
  const mark = promise[markKey];
  // The hidden promise of an `await` settles too, while its function goes on.
  if (mark === undefined || Object.getPrototypeOf(promise) !== tracedPrototype) return;
  mark.trace.isSettled = true;
  microtaskOf(mark.tracer)?.noteSettled(mark.trace);
}

function microtaskOf(tracer: Tracer): Microtask | undefined {
  return hookState.work?.tracer === tracer ? hookState.work.microtask : undefined;
}

function plainThen(
  promise: Promise<unknown>,
  onValue?: Callback,
  onError?: Callback,
): Promise<unknown> {
  return untraced(() => Promise.prototype.then.call(promise, onValue, onError));
}

function untraced<Result>(work: () => Result): Result {
  const wasQuiet = hookState.isQuiet;
  hookState.isQuiet = true;
  try {
    return work();
  } finally {
    hookState.isQuiet = wasQuiet;
  }
}
