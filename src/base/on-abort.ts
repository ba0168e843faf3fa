// Many listeners for one signal. They share a real listener, because adding one takes time for
// every listener that the signal has, and more than ten cause a warning.

/** An `AbortSignal`, whose type this folder does not have. */
export interface Signal {
  readonly aborted: boolean;
  addEventListener(type: 'abort', listener: () => void): void;
  removeEventListener(type: 'abort', listener: () => void): void;
}

const listenersOf = new WeakMap<Signal, Set<() => void>>();

/**
 * Calls `listener` when `signal` is aborted, at once if it is already. Returns the function that
 * stops listening.
 */
export function onAbort(signal: Signal | undefined, listener: () => void): () => void {
  if (signal?.aborted) listener();
  if (signal === undefined || signal.aborted) return () => {};
  const listeners = listenersOf.get(signal) ?? new Set();
  if (listeners.size === 0) signal.addEventListener('abort', callListeners);
  listenersOf.set(signal, listeners.add(listener));
  return () => {
    if (listeners.delete(listener) && listeners.size === 0)
      signal.removeEventListener('abort', callListeners);
  };
}

function callListeners(this: Signal): void {
  for (const listener of listenersOf.get(this) ?? []) listener();
}
