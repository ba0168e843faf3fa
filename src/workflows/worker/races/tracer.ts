// Records which promises of a workflow's function wait for which others. That tells a forgotten
// `await` from an awaited step, and a wait that has lost a race from one that is still awaited. A
// `Trace` is the record of one promise (`traces.ts`).
//
// `Promise` is not patched. Each promise that the function creates gets a prototype that observes
// its use. By the ECMAScript specification, `await` reads a promise's `constructor` and calls
// nothing, while a combinator such as `Promise.race` reads it and then calls `then`. One call of a
// combinator is a "contest". V8's promise hooks tell which function uses the promise. A runtime
// without the hooks traces only the promises of `flow` (the workflow's API) and those derived from
// them by `then`.

import { must } from '../../../base/assert.ts';
import { type Sources, useSources } from '../../../base/sources.ts';
import { catchUnhandled, microtasksDrained, runAsOwner, runningOwner } from '../rounds.ts';
import { Microtask } from './microtask.ts';
import { type Caller, callerOf, PromiseHooks } from './promise-hooks.ts';
import { isUnused, newTrace, standingOf, type Trace } from './traces.ts';

/** The promise of a step or wait, and what settles it. */
export interface PendingResult {
  readonly promise: Promise<unknown>;
  readonly trace: Trace;
  fulfil(value: unknown): void;
  /** The replay reports a rejection that nobody awaits, so Node.js does not. */
  fail(error: unknown): void;
}

type Callback = ((outcome: unknown) => unknown) | null | undefined;

/**
 * The key of the property (the mark) that links a promise to its tracer and trace. V8 creates a
 * hidden promise for each `await`; its mark has the trace of the function that will resume.
 */
const markKey = Symbol('kommander.trace');

interface Mark {
  readonly tracer: Tracer;
  readonly trace: Trace;
}

type Marked = Promise<unknown> & { [markKey]?: Mark };

/** State that is carried from one hook event to the next. It is global, as the hooks are. */
const hookState: {
  /** Set while a microtask of some workflow's function runs. */
  work: { readonly tracer: Tracer; readonly microtask: Microtask } | undefined;
  /** The promise whose `constructor` was just read, by an `await` or by a contest. */
  read: Marked | undefined;
  /** This file itself is using a promise, and that use must not be traced. */
  isQuiet: boolean;
  /** The rounds that are under way in a runtime without the hooks. */
  unhookedCount: number;
} = { work: undefined, read: undefined, isQuiet: false, unhookedCount: 0 };

/** Other code runs between the microtasks of a function, so each of them has the sources anew. */
function setWork(work: typeof hookState.work): void {
  if (work !== undefined || hookState.work !== undefined) useSources(work?.tracer.sources);
  hookState.work = work;
}

/** Without the hooks, these serve whole rounds, and the async context tells whose code runs. */
const sourcesOfOwner: Sources = {
  timeMs: (name, reader) => ownSources()?.timeMs(name, reader),
  fraction: (name, reader) => ownSources()?.fraction(name, reader),
  secret(name, reader, draw, args) {
    const sources = ownSources();
    return sources === undefined ? draw() : sources.secret(name, reader, draw, args);
  },
};

function ownSources(): Sources | undefined {
  const owner = runningOwner();
  return owner instanceof Tracer && owner.isInRound ? owner.sources : undefined;
}

const hooks = new PromiseHooks({
  init: onInit,
  before: onBefore,
  after: onAfter,
  settled: onSettled,
});

/**
 * Traces one workflow function. The function runs in rounds: one at its start, and one for each
 * outcome of a step or wait. A round lasts until the microtask queue is empty.
 */
export class Tracer {
  /** How many rounds have begun. */
  round = 0;
  /** The function may use `flow` only during a round. */
  isInRound = false;
  readonly root: Trace = newTrace('root');
  /** The clock and the random numbers of the function. */
  readonly sources: Sources | undefined;
  /**
   * The combinator callbacks that have been called. A combinator passes the same deciding callback
   * to all its inputs, so a callback in this set means that its contest is decided.
   */
  called: WeakSet<object> | undefined;

  /** The runtime lacks the hooks, so a race of `async` functions goes unseen. */
  #lacksHooks = false;
  /** The promises that have been rejected while nothing used them, oldest first. */
  readonly #unhandledRejections: { readonly trace: Trace; readonly error: unknown }[] = [];
  /** The promises that the function has made in this round, without those of steps and waits. */
  #createdInRound: { readonly promise: Promise<unknown>; readonly trace: Trace }[] = [];
  readonly #onRejected: (() => void) | undefined;

  /** @param onRejected is called for a rejection between two rounds that nothing has used */
  constructor(onRejected?: () => void, sources?: Sources) {
    this.sources = sources;
    this.#onRejected = onRejected;
  }

  /** The function whose code is running, if that is known. */
  get caller(): Trace | undefined {
    return microtaskOf(this)?.runningFunction();
  }

  /** Calls `begin`, and lets the function run until it waits again. */
  async runRound(begin: () => void): Promise<void> {
    // Microtasks from before must end first, or they would look like a reaction to this round.
    await microtasksDrained();
    this.round += 1;
    this.isInRound = true;
    this.#lacksHooks = !hooks.acquire();
    // Without the hooks, most promises are not traced, so the runtime must report their rejections.
    const release = this.#lacksHooks
      ? catchUnhandled(this, (error) =>
          this.#unhandledRejections.push({ trace: newTrace('other'), error }),
        )
      : undefined;
    try {
      if (!this.#lacksHooks) setWork({ tracer: this, microtask: new Microtask(this.root) });
      else if (hookState.unhookedCount++ === 0) useSources(sourcesOfOwner);
      if (this.#lacksHooks) runAsOwner(this, begin);
      else begin();
      setWork(undefined);
      await microtasksDrained();
      if (this.#catchUnusedRejections()) await microtasksDrained();
    } finally {
      setWork(undefined);
      if (this.#lacksHooks && --hookState.unhookedCount === 0) useSources(undefined);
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
  unhandledRejection(): { readonly error: unknown } | undefined {
    return this.#unhandledRejections.find(({ trace }) => isUnused(trace));
  }

  /**
   * Runs `call`, which must only call an `async` function. The tracer then knows that the next
   * promise is that function's, without inspecting the call stack.
   */
  enter<Result>(call: () => Result): Result {
    const microtask = microtaskOf(this);
    return microtask === undefined ? call() : microtask.enter(call);
  }

  /** Calls the `async` function that runs the workflow, and for which the worker itself waits. */
  start(call: () => Promise<unknown>): void {
    const promise: Marked = this.enter(call);
    promise[markKey]?.trace.uses.push({ kind: 'await', by: this.root });
  }

  /** Makes the promise of a step or wait. */
  newPendingResult(): PendingResult {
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
    if (trace.kind !== 'answer') this.#createdInRound.push({ promise, trace });
    return trace;
  }

  /**
   * Attaches a rejection handler to each promise of this round that nothing uses yet, such as a
   * branch that the function awaits later. An unhandled rejection would end the process, with all
   * its workflow runs. Node.js checks for those only after the microtasks and ticks, so the end of
   * a round is early enough. Returns whether there was such a promise.
   */
  #catchUnusedRejections(): boolean {
    const unused = this.#createdInRound.filter(({ trace }) => isUnused(trace));
    this.#createdInRound = [];
    for (const { promise, trace } of unused)
      void plainThen(promise, undefined, (error) => {
        this.#unhandledRejections.push({ trace, error });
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
  // The reader is unknown: it is the code of a step, or the runtime lacks the hooks. Assume that
  // the promise is awaited.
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
  const wasConstructorRead = hookState.read === this;
  hookState.read = undefined;
  hookState.work?.microtask.noteThen(trace);
  trace.lastRound = tracer.round;
  // The pattern of a combinator: `Promise.resolve` reads `constructor`, then `then` gets two
  // callbacks.
  const looksLikeCombinator =
    typeof onValue === 'function' && typeof onError === 'function' && wasConstructorRead;
  // The promise of a step or wait takes two more microtasks than others. That decides a race of
  // settled promises, and stored runs must decide their races as they first did.
  const source = looksLikeCombinator && trace.kind === 'answer' ? plainThen(plainThen(this)) : this;
  // Transpiled `await` makes the same calls as a combinator, but only a combinator passes native
  // callbacks.
  if (looksLikeCombinator && (isBuiltIn(onError) || isBuiltIn(onValue)))
    return enterContest(source, mark, [onValue, onError]);
  const derived = plainThen(source, onValue, onError);
  if (microtask?.hasReadThen === false) {
    // `then` was called without being read in this microtask, so the engine is calling it: the
    // promise `microtask.base` was resolved with this one (as by `return promise`), and now waits
    // for it.
    trace.uses.push({ kind: 'await', by: microtask.base });
  } else {
    const by = tracer.follow(derived, newTrace('callback', tracer.caller, microtask?.host));
    trace.uses.push({ kind: 'then', by });
  }
  return derived;
}

/**
 * Notes that a promise takes part in a contest, such as `Promise.race`. The combinator has just
 * created its result promise, which `microtask.combinatorResult()` finds.
 */
function enterContest(
  promise: Promise<unknown>,
  { tracer, trace }: Mark,
  callbacks: readonly [onValue: NonNullable<Callback>, onError: NonNullable<Callback>],
): Promise<unknown> {
  const microtask = microtaskOf(tracer);
  // Undo the `await` that `onConstructorRead` assumed: the reader was a combinator.
  if (microtask === undefined) trace.uses.pop();
  const by = microtask?.combinatorResult() ?? tracer.root;
  tracer.called ??= new WeakSet();
  const { called } = tracer;
  const isDecided = (): boolean => by.isSettled || callbacks.some((it) => called.has(it));
  let settledBeforeDecision = false;
  trace.uses.push({ kind: 'contest', by, isLost: () => !settledBeforeDecision && isDecided() });
  const [onValue, onError] = callbacks.map((callback) => (outcome: unknown) => {
    settledBeforeDecision = !isDecided();
    if (!settledBeforeDecision && outcome !== undefined) trace.hasValueDropped = true;
    called.add(callback);
    return callback(outcome);
  });
  return plainThen(promise, onValue, onError);
}

function isBuiltIn(callback: NonNullable<Callback>): boolean {
  return /^function\s*\w*\(\)\s*\{\s*\[native code\]/.test(
    Function.prototype.toString.call(callback),
  );
}

/** V8 hook: a promise was created. It has a `parent` if `await` or `then` created it. */
function onInit(promise: Marked, parent: Marked | undefined): void {
  const { work, read, isQuiet } = hookState;
  if (work === undefined || isQuiet) return;
  const { tracer, microtask } = work;
  hookState.read = undefined;
  if (parent === undefined) return void tracer.follow(promise, microtask.notePromise(callerOfInit));
  const awaited = parent[markKey];
  // Skip the wrapper that `await` creates for a plain value. Its parent is the awaiting function's
  // own promise, not one whose `constructor` was just read.
  if (awaited !== undefined && parent !== read) return;
  const by = microtask.noteAwait();
  promise[markKey] = { tracer, trace: by };
  if (awaited?.tracer === tracer) awaited.trace.uses.push({ kind: 'await', by });
}

function callerOfInit(): Caller {
  return callerOf(onInit);
}

/** V8 hook: the microtask that continues this promise is about to run. */
function onBefore(promise: Marked): void {
  const mark = promise[markKey];
  hookState.read = undefined;
  setWork(
    mark?.tracer.isInRound
      ? { tracer: mark.tracer, microtask: new Microtask(mark.trace) }
      : undefined,
  );
}

function onAfter(): void {
  setWork(undefined);
}

function onSettled(promise: Marked): void {
  const mark = promise[markKey];
  // Ignore the hidden promise of an `await`: it has its function's trace, but settles while that
  // function still runs.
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
