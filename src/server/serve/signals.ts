// Signals of a long-running program. Some ask it to stop, and SIGHUP to reload its settings. Others
// are meant for other programs, but would end a Node.js program or open its debugger: they are
// ignored.

import type { Clock } from '../../index.ts';

// On Windows, SIGBREAK is Ctrl-Break. SIGHUP says there that the console was closed, and that the
// process will be killed in a few seconds.
const [endSignals, otherSignals]: [NodeJS.Signals[], NodeJS.Signals[]] =
  process.platform === 'win32'
    ? [['SIGTERM', 'SIGINT', 'SIGBREAK', 'SIGHUP'], []]
    : [
        ['SIGTERM', 'SIGINT', 'SIGQUIT'],
        ['SIGHUP', 'SIGUSR1', 'SIGUSR2'],
      ];
/**
 * Milliseconds in which a repeated signal counts once: `npx` forwards signals that the terminal has
 * sent already.
 */
const repeatMs = 500;

/**
 * Handles signals from the start of a server until `serve` does. The server has nothing to close
 * yet, so it just ends. Without a handler, the system would not deliver the signals to process 1 of
 * a container.
 */
export function takeSignals(): void {
  for (const signal of otherSignals) process.on(signal, () => {});
  for (const signal of endSignals) process.on(signal, endEarly);
}

/** Ends `takeSignals` as soon as another copy of the package handles a signal, and no sooner. */
export function yieldSignals(): void {
  // Removal is deferred: `newListener` fires before the new handler is added, and Node.js stops
  // watching a signal when its last handler is removed.
  process.on('newListener', (name: string) => {
    if (process.listeners(name as NodeJS.Signals).includes(endEarly))
      queueMicrotask(() => process.off(name, endEarly));
  });
}

function endEarly(): void {
  process.exit(0);
}

/**
 * Calls `end` with the first signal that asks for the end, and `endNow` with another one.
 *
 * @returns removes the handlers when it is disposed
 */
export function onEndSignals(
  clock: Clock,
  { end, endNow }: { readonly end: (signal: string) => void; readonly endNow: () => void },
): Disposable {
  let first: { readonly signal: string; readonly atMs: number } | undefined;
  function take(signal: string): void {
    const nowMs = clock.monotonicMs();
    if (first === undefined) {
      first = { signal, atMs: nowMs };
      end(signal);
    } else if (signal !== first.signal || nowMs - first.atMs >= repeatMs) {
      endNow();
    }
  }
  for (const signal of endSignals) process.on(signal, take).off(signal, endEarly);
  return {
    [Symbol.dispose]() {
      for (const signal of endSignals) process.off(signal, take);
    },
  };
}

/** Calls `listen` with every signal that does not ask for the end. */
export function onOtherSignals(listen: (signal: NodeJS.Signals) => void): void {
  for (const signal of otherSignals) process.on(signal, listen);
}

/** Resolves with the reason to stop a server. A second signal ends the process at once. */
export function waitForStop(clock: Clock, inputEnded: Promise<string> | false): Promise<string> {
  return new Promise((resolve) => {
    onEndSignals(clock, { end: resolve, endNow: () => process.exit(1) });
    if (inputEnded) void inputEnded.then(resolve);
  });
}
