// Recognises the commands that a consumer calls while it handles an event of the same service.
// These pass a journal that is full (`isBlocking` in `services/service/journal.ts`), or the
// consumer could never catch up. A call is recognised by its asynchronous context.

import { AsyncLocalStorage } from 'node:async_hooks';
import { partOf } from '../../base/parts.ts';
import type { ServiceAccess } from './service-access.ts';

/** The work on one event. A timer or connection that it has made keeps it, so it has an end. */
interface Handling {
  access: ServiceAccess | undefined;
  /** How many more calls count as its own; below 0 once one has been left out. */
  callCount: number;
}

/**
 * The first item of a loop is asked for in the context of whoever has begun that loop, and the rest
 * of that code shares its mark. So this mark is good for only so many calls. The number doubles
 * whenever a loop has been left for want of more.
 */
export const firstItemCallsMin = 16;

const handlings = new AsyncLocalStorage<Handling>();

/** Whether the present call comes from a handler of this service's events. */
export function isCallOfHandler(access: ServiceAccess): boolean {
  const handling = handlings.getStore();
  return handling?.access === access && handling.callCount-- > 0;
}

/** Runs a handler of `consume`. */
export async function runAsHandler(access: ServiceAccess, handle: () => unknown): Promise<unknown> {
  const handling: Handling = { access, callCount: Infinity };
  try {
    return await handlings.run(handling, handle);
  } finally {
    handling.access = undefined;
  }
}

/**
 * Makes the body of a `for await` over `items` a handler. The loop calls `next` just before it
 * awaits the item, so its body continues in the context that `next` has entered.
 *
 * @param accessOf is called only once there is an item, because it throws for a wrong argument
 */
export function markLoopBodies(items: AsyncGenerator<object>, accessOf: () => ServiceAccess): void {
  let present: Handling | undefined;
  const loop = {
    async next() {
      const isFirst = present === undefined;
      if (present !== undefined) present.access = undefined;
      const handling: Handling = { access: undefined, callCount: Infinity };
      present = handling;
      handlings.enterWith(handling);
      const step = await items.next();
      if (step.done || present !== handling) return step;
      handling.access = accessOf();
      if (isFirst) handling.callCount = partOf(handling.access, newFirstItems).callCount;
      return step;
    },
    return(value: unknown) {
      if (present?.access !== undefined && present.callCount < 0)
        partOf(present.access, newFirstItems).callCount *= 2;
      if (present !== undefined) present.access = undefined;
      present = undefined;
      return items.return(value);
    },
    throw: (error: unknown) => items.throw(error),
    [Symbol.asyncIterator]: (): object => loop,
  };
  Object.defineProperty(items, Symbol.asyncIterator, { value: () => loop });
}

function newFirstItems(): { callCount: number } {
  return { callCount: firstItemCallsMin };
}
