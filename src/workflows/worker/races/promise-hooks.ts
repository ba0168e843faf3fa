// Wraps V8's promise hooks, which report when a promise is made, when its callback runs, and when
// it settles. The hooks serve the whole process, so they are on only while the function of some run
// is executing, in one of its rounds (`tracer.ts`). Bun lacks them.

import v8 from 'node:v8';

/** Gets the events of all promises. None of its functions may throw. */
export interface PromiseEvents {
  /** `parent` is what `then` or `await` waits for. */
  readonly init: (promise: Promise<unknown>, parent: Promise<unknown> | undefined) => void;
  /** A microtask begins that will settle this promise, or that continues after its `await`. */
  readonly before: (promise: Promise<unknown>) => void;
  readonly after: () => void;
  /** A promise that is resolved with another one settles only when that one does. */
  readonly settled: (promise: Promise<unknown>) => void;
}

/** A frame of the stack. The constructor and the methods are those of `Promise`. */
export interface Caller {
  readonly kind: 'function' | 'constructor' | 'method';
  /** Absent for what is built into the language. */
  readonly site?: NodeJS.CallSite;
}

/** The files from which Node.js and Deno call the hooks. */
const dispatchers: ReadonlySet<unknown> = new Set([
  'node:internal/promise_hooks',
  'ext:deno_node/v8.ts',
]);

/** The hooks for one receiver of events. They are on for as long as anybody holds them. */
export class PromiseHooks {
  readonly #events: PromiseEvents;
  #holderCount = 0;
  #stop: (() => void) | undefined;

  constructor(events: PromiseEvents) {
    this.#events = events;
  }

  /** @returns whether this runtime has the hooks. Call `release` in either case. */
  acquire(): boolean {
    this.#holderCount += 1;
    try {
      this.#stop ??= v8.promiseHooks.createHook(this.#events) as () => void;
    } catch {
      // The runtime lacks the function, or has one that only throws.
    }
    return this.#stop !== undefined;
  }

  release(): void {
    this.#holderCount -= 1;
    if (this.#holderCount > 0) return;
    this.#stop?.();
    this.#stop = undefined;
  }
}

/**
 * What has called a function that is running. No event tells that, but the top of the stack does.
 * If `Error` is frozen, all callers look like methods.
 */
export function callerOf(callee: (...given: never[]) => unknown): Caller {
  const site = framesBelow(callee).find((each) => !dispatchers.has(each.getFileName()));
  if (site === undefined) return { kind: 'method' };
  if (site.getFileName() || site.isEval()) return { kind: 'function', site };
  // The `next` of an asynchronous generator runs its code, as the call of a function does.
  if (site.getFunctionName() === 'next') return { kind: 'function' };
  return { kind: site.isConstructor() ? 'constructor' : 'method' };
}

/** Whether two frames are of one function. Deno does not tell where a function begins. */
export function isSameFunction({ site: one }: Caller, { site: other }: Caller): boolean {
  const locationOf = (site: NodeJS.CallSite): string =>
    `${site.getFunctionName()} ${site.getEnclosingLineNumber?.()}:${site.getEnclosingColumnNumber?.()}`;
  return one !== undefined && other !== undefined && locationOf(one) === locationOf(other);
}

/** The two frames below a function that is running. */
function framesBelow(callee: (...given: never[]) => unknown): NodeJS.CallSite[] {
  const prepareStackTrace: unknown = Reflect.get(Error, 'prepareStackTrace');
  const { stackTraceLimit } = Error;
  const holder: { stack?: unknown } = {};
  Reflect.set(Error, 'prepareStackTrace', (_: Error, sites: NodeJS.CallSite[]) => sites);
  Reflect.set(Error, 'stackTraceLimit', 2);
  Error.captureStackTrace(holder, callee);
  const { stack } = holder;
  Reflect.set(Error, 'prepareStackTrace', prepareStackTrace);
  Reflect.set(Error, 'stackTraceLimit', stackTraceLimit);
  return Array.isArray(stack) ? (stack as NodeJS.CallSite[]) : [];
}
