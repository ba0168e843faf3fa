// Lets a workflow's function run until it waits again, and keeps a rejection that it leaves
// unhandled from ending the process.

import { AsyncLocalStorage } from 'node:async_hooks';
import { systemClock } from '../../index.ts';

const resolved = Promise.resolve();

/**
 * Resolves when no microtask is left. Node.js runs a callback of `process.nextTick` only then,
 * provided that the callback is queued from a microtask.
 */
export function microtasksDrained(): Promise<void> {
  return new Promise((resolve) => void resolved.then(() => process.nextTick(resolve)));
}

/** One listener serves all runs of the process, because Node.js warns of more than ten. */
const handlers = new Map<unknown, (reason: unknown) => void>();
const presentOwner = new AsyncLocalStorage<object>();

/** Runs `call` so that `catchUnhandled` can tell its rejections by `owner`. */
export function runAsOwner<Result>(owner: object, call: () => Result): Result {
  return presentOwner.run(owner, call);
}

/** The owner of the code that runs. */
export function runningOwner(): object | undefined {
  return presentOwner.getStore();
}

/**
 * Calls `onCaught` for a rejection that is left unhandled.
 *
 * @param source its error, the cause of that error, or the owner of the code that has thrown it
 * @returns the function that stops watching, after the turn of the event loop in which Node.js
 * reports such rejections
 */
export function catchUnhandled(
  source: object,
  onCaught: (reason: unknown) => void,
): () => Promise<void> {
  if (handlers.size === 0) process.on('unhandledRejection', onUnhandled);
  handlers.set(source, onCaught);
  return async () => {
    await new Promise<void>((resolve) => systemClock.defer(resolve));
    handlers.delete(source);
    if (handlers.size === 0) process.off('unhandledRejection', onUnhandled);
  };
}

function onUnhandled(reason: unknown): void {
  const handler =
    handlers.get(reason) ??
    handlers.get((reason as Error | undefined)?.cause) ??
    handlers.get(presentOwner.getStore());
  if (handler !== undefined) handler(reason);
  else if (process.listenerCount('unhandledRejection') === 1) throw reason;
}
