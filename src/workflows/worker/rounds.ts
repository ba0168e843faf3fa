// Lets a function run until it waits again, and keeps a rejection that it leaves unhandled from
// ending the process.

import { systemClock } from '../../index.ts';

const resolved = Promise.resolve();

/**
 * Resolves when no microtask is left. Node.js runs a callback of `process.nextTick` only then,
 * provided that the callback is queued from a microtask.
 */
export function drained(): Promise<void> {
  return new Promise((resolve) => void resolved.then(() => process.nextTick(resolve)));
}

/**
 * One listener serves all runs of the process, because Node.js warns of more than ten listeners.
 */
const caught = new Map<unknown, () => void>();

/**
 * Calls `onCaught` if this error, or one that it has caused, is left unhandled.
 *
 * @returns the function that stops watching, after the turn of the event loop in which Node.js
 * reports such rejections
 */
export function catchUnhandled(error: Error, onCaught: () => void): () => Promise<void> {
  if (caught.size === 0) process.on('unhandledRejection', onUnhandled);
  caught.set(error, onCaught);
  return async () => {
    await new Promise<void>((resolve) => systemClock.defer(resolve));
    caught.delete(error);
    if (caught.size === 0) process.off('unhandledRejection', onUnhandled);
  };
}

function onUnhandled(reason: unknown): void {
  const own = caught.get(reason) ?? caught.get((reason as Error | undefined)?.cause);
  if (own !== undefined) own();
  else if (process.listenerCount('unhandledRejection') === 1) throw reason;
}
