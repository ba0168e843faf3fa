// The command line of `kommander` in two ways: as a process of its own, which is what users start,
// and inside the process of the test, which costs a hundredth of it. What only a process has is
// tested with `startCommand`: signals, standard input, the command `serve`, arguments that are no
// text, and that it ends by itself. The rest is tested with `runCommand`.

import { AsyncLocalStorage } from 'node:async_hooks';
import { spawn } from 'node:child_process';
import type { EventEmitter } from 'node:events';
import process from 'node:process';
import { fileURLToPath } from 'node:url';
import { runCommandLine } from '../../src/cli/command-line.ts';
import { environmentWith } from './environment.ts';
import { quickStart } from './quick-start.ts';

/** The script that users start. */
export const entryFile: string = fileURLToPath(
  new URL('../../src/server/main.ts', import.meta.url),
);

export interface Outcome {
  readonly code: number | null;
  readonly stdout: string;
  readonly stderr: string;
}

type Environment = Readonly<Record<string, string>>;

/** Starts a process of `kommander`; resolves when it has ended. */
export function startCommand(
  parameters: readonly string[],
  { input = '', env = {} }: { readonly input?: string; readonly env?: Environment } = {},
): Promise<Outcome> {
  const child = spawn(process.execPath, [quickStart, entryFile, ...parameters], {
    env: environmentWith(env),
  });
  const printed = { stdout: '', stderr: '' };
  for (const name of ['stdout', 'stderr'] as const) {
    child[name].setEncoding('utf8').on('data', (text: string) => {
      printed[name] += text;
    });
  }
  // A command that does not read it may have ended before.
  child.stdin.on('error', () => {});
  child.stdin.end(input);
  return new Promise((resolve, reject) => {
    child.on('error', reject);
    child.on('close', (code) => resolve({ code, ...printed }));
  });
}

/**
 * What the command that runs in this asynchronous context prints; the test runner prints outside of
 * it.
 */
const printing = new AsyncLocalStorage<Record<'stdout' | 'stderr', Buffer[]>>();

for (const name of ['stdout', 'stderr'] as const) {
  const stream = process[name];
  const write = stream.write.bind(stream) as (...values: readonly unknown[]) => boolean;
  stream.write = (chunk: string | Uint8Array, ...others: readonly unknown[]): boolean => {
    const printed = printing.getStore();
    if (printed === undefined) return write(chunk, ...others);
    printed[name].push(Buffer.from(chunk as string));
    return true;
  };
}

/** The command before: they share an exit code and the environment. */
let last: Promise<unknown> = Promise.resolve();

/** Runs a command line in this process, after all earlier ones. */
export function runCommand(parameters: readonly string[], env: Environment = {}): Promise<Outcome> {
  const outcome = last.then(() => runHere(parameters, env));
  last = outcome.catch(() => {});
  return outcome;
}

async function runHere(parameters: readonly string[], env: Environment): Promise<Outcome> {
  const printed = { stdout: [] as Buffer[], stderr: [] as Buffer[] };
  const removeListeners = keepListeners();
  const before = { env: process.env, exitCode: process.exitCode };
  process.env = environmentWith(env);
  process.exitCode = undefined;
  try {
    const argv = [process.execPath, entryFile, ...parameters];
    await printing.run(printed, () => runCommandLine(argv, entryFile));
    return {
      code: Number(process.exitCode ?? 0),
      stdout: Buffer.concat(printed.stdout).toString(),
      stderr: Buffer.concat(printed.stderr).toString(),
    };
  } finally {
    process.env = before.env;
    process.exitCode = before.exitCode;
    removeListeners();
  }
}

/** What a command listens to until its process ends; here the process goes on. */
const heard: readonly (readonly [EventEmitter, string])[] = [
  [process.stdout, 'error'],
  [process.stderr, 'error'],
  [process, 'SIGINT'],
  [process, 'SIGTERM'],
  [process, 'SIGHUP'],
  [process, 'SIGBREAK'],
];

function keepListeners(): () => void {
  const before = heard.map(([emitter, event]) => new Set(emitter.rawListeners(event)));
  return () => {
    for (const [at, [emitter, event]] of heard.entries()) {
      for (const listener of emitter.rawListeners(event)) {
        if (!before[at]?.has(listener))
          emitter.removeListener(event, listener as (...values: unknown[]) => void);
      }
    }
  };
}
