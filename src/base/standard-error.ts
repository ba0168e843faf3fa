// What the library itself prints. If standard error cannot be written, such as a pipe whose reader
// has ended, the line is dropped and the program goes on. Node.js's console survives only the first
// such failure. The lines still go through `console` and `process.emitWarning`, which applications
// replace or listen to, and a failure of the application's own writes still reaches it.

/** The parts of these globals that are used, whose types this folder does not have. */
interface Globals {
  readonly console: Record<'error' | 'warn', (...parts: unknown[]) => void>;
  readonly process: {
    readonly stderr?: {
      readonly errored?: unknown;
      readonly writableLength: number;
      write(text: string, done: (error: unknown) => void): void;
      once(name: 'error', listener: () => void): void;
      off(name: 'error', listener: () => void): void;
    };
    emitWarning(...warning: unknown[]): void;
    nextTick(callback: () => void): void;
  };
}

const globals = globalThis as unknown as Globals;

/** As `console.error` or `console.warn`. It also works in a browser. */
export function printToConsole(method: 'error' | 'warn', ...parts: unknown[]): void {
  globals.console[method](...parts);
  ignoreFailedWrite();
}

/** As `process.emitWarning`. */
export function emitWarning(...warning: [message: string, options?: { detail: string }]): void {
  globals.process.emitWarning(...warning);
  // Node.js prints the warning in the next tick.
  globals.process.nextTick(ignoreFailedWrite);
}

function ignoreFailedWrite(): void {
  const stderr = globals.process?.stderr;
  if (stderr === undefined || !(stderr.errored || stderr.writableLength > 0)) return;
  // The write has failed or is still queued. An empty one behind it learns of a failure just before
  // the stream emits it, so the listener takes that one error and no later one.
  stderr.write('', (error) => {
    if (!error) return;
    stderr.off('error', ignore);
    stderr.once('error', ignore);
  });
}

function ignore(): void {}
