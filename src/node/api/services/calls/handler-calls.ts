// Recognises the commands that a consumer calls while it handles an event of the same service.
// These pass a journal that is full (`isBlocking` in `services/service/journal.ts`), or the
// consumer could never catch up. A call is recognised by its asynchronous context.

import { AsyncLocalStorage } from 'node:async_hooks';
import process from 'node:process';

/** The work on one event. A timer or connection that it has made keeps it, so it has an end. */
interface Handling {
  machine: object | undefined;
  /** How many more calls count as its own. */
  callCount: number;
}

/**
 * The first item of a loop is asked for in the context of whoever has begun that loop, and the rest
 * of that code shares its mark. So this mark is good for only so many calls.
 */
export const firstItemCallsMax = 16;

const handlings = new AsyncLocalStorage<Handling>();

/** Before Node.js 24, the storage slows down every promise, so it waits until it is needed. */
let isTracking = Number.parseInt(process.versions.node, 10) >= 24;

/** Called when a consumer finds its journal crowded. */
export function trackHandlers(): void {
  isTracking = true;
}

/** Whether the present call comes from a handler of this machine's events. */
export function isCallOfHandler(machine: object): boolean {
  const handling = isTracking ? handlings.getStore() : undefined;
  return handling?.machine === machine && handling.callCount-- > 0;
}

/** Runs a handler of `consume`. */
export async function runAsHandler(machine: object, handle: () => unknown): Promise<unknown> {
  if (!isTracking) return await handle();
  const handling = { machine, callCount: Infinity };
  try {
    return await handlings.run(handling, handle);
  } finally {
    handling.callCount = 0;
  }
}

/**
 * Makes the body of a loop over `items` a handler. The loop calls `next` just before it awaits the
 * item, so its body continues in the context that `next` has entered.
 *
 * @param machineOf is called only once there is an item, because it throws for a wrong argument
 */
export function markLoopBodies(items: AsyncGenerator<object>, machineOf: () => object): void {
  const [next, leave] = [items.next.bind(items), items.return.bind(items)];
  let present: Handling | undefined;
  let askedCount = 0;
  const endHandling = (): void => {
    if (present !== undefined) present.callCount = 0;
    present = undefined;
  };
  items.next = async () => {
    endHandling();
    const callCount = askedCount++ === 0 ? firstItemCallsMax : Infinity;
    const handling: Handling = { machine: undefined, callCount: 0 };
    present = handling;
    if (isTracking) handlings.enterWith(handling);
    const step = await next();
    if (!step.done && present === handling)
      Object.assign(handling, { machine: machineOf(), callCount });
    return step;
  };
  items.return = (value) => {
    endHandling();
    return leave(value);
  };
}
