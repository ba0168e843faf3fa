// The child process of one node, from both sides. The child has a process group of its own, so that
// Ctrl-C reaches only its parent. It stops when its standard input ends: that is how the parent
// asks it to, and so it never outlives a parent that was killed.

import { fork } from 'node:child_process';
import { constants } from 'node:os';
import { isatty } from 'node:tty';
import type { Clock } from '../ports/clock.ts';

const readyMessage = 'ready';
/** Milliseconds after which a child that was asked to stop is killed. */
const stopMsMax = 30_000;

export interface NodeExit {
  /** As a shell reports it: 128 and the number, for a signal. */
  readonly code: number;
  /** Such as `exit code 2` or `SIGKILL`. */
  readonly reason: string;
}

export interface NodeChild {
  readonly pid: number | undefined;
  /** Resolves with true when the node takes requests, or with false if the process ends before. */
  readonly ready: Promise<boolean>;
  readonly exited: Promise<NodeExit>;
  /** Asks for a graceful shutdown, and kills the process if that takes too long. */
  stop(): void;
  kill(signal: NodeJS.Signals): void;
}

export interface ChildOptions {
  readonly clock: Clock;
  readonly file: string | URL;
  readonly args: readonly string[];
  readonly env: NodeJS.ProcessEnv;
  /** A file descriptor for both output streams. Default: those of this process. */
  readonly output?: number;
  readonly onMessage?: (message: unknown) => void;
}

/** Runs a script with the flags that this process gave to Node.js. */
export function forkNode({ clock, file, args, env, output, onMessage }: ChildOptions): NodeChild {
  // On Windows a detached process has no console, so this one writes there on its behalf.
  const streams = [1, 2].map(
    (own) => output ?? (process.platform === 'win32' && isatty(own) ? 'pipe' : 'inherit'),
  );
  const child = fork(file, args, { env, stdio: ['pipe', ...streams, 'ipc'], detached: true });
  for (const name of ['stdout', 'stderr'] as const)
    child[name]?.on('data', (bytes: Buffer) => process[name].write(bytes));
  if (streams.includes('pipe'))
    for (const own of [process.stdout, process.stderr])
      own.off('error', ignore).on('error', ignore);
  if (onMessage !== undefined) child.on('message', onMessage);
  child.stdin?.on('error', ignore);
  const exited = new Promise<NodeExit>((resolve) => {
    child.on('error', (error) => child.pid ?? resolve({ code: 1, reason: error.message }));
    child.once('exit', (code, signal) =>
      resolve(
        signal === null
          ? { code: code ?? 1, reason: `exit code ${code}` }
          : { code: 128 + constants.signals[signal], reason: signal },
      ),
    );
  });
  const ready = new Promise<boolean>((resolve) => {
    child.on('message', (message) => message === readyMessage && resolve(true));
    void exited.then(() => resolve(false));
  });
  return {
    pid: child.pid,
    ready,
    exited,
    stop() {
      child.stdin?.end();
      const timer = clock.setTimer(stopMsMax, () => child.kill('SIGKILL'));
      void exited.then(() => timer.cancel());
    },
    kill: (signal) => void child.kill(signal),
  };
}

/** Tells the parent, if that is `forkNode`, that this node takes requests. */
export function announceReady(): void {
  process.send?.(readyMessage, () => {});
}

/** Resolves with a reason to stop when the standard input ends. */
export function inputEnd(): Promise<string> {
  return new Promise((resolve) => {
    process.stdin.on('end', () => resolve('the standard input ended'));
    process.stdin.on('error', () => resolve('the standard input failed'));
    process.stdin.resume();
  });
}

/** For the errors of a stream whose reader is gone, such as a closed console. */
function ignore(): void {}
