// Keeps a process that runs tests (`trials.ts`), and replaces it when a mutant has ended it or
// keeps it busy for ever.

import { type ChildProcess, fork } from 'node:child_process';
import path from 'node:path';
import { fail } from '../bootstrap.mjs';
import type { Listing, Outcome, Setup, Trial } from './trials.ts';

export interface Runner extends Disposable {
  list(): Promise<Listing>;
  /** A test that ends the process, or does not end in time, has failed. */
  run(trial: Trial, timeoutMs: number): Promise<Outcome>;
}

const loadMsMax = 120_000;

export function startRunner(setup: Setup): Runner {
  let started: { readonly child: ChildProcess; readonly listing: Listing } | undefined;
  const start = async (): Promise<NonNullable<typeof started>> => {
    const child = fork(path.join(import.meta.dirname, 'trials.ts'), {
      stdio: ['ignore', 'ignore', 'inherit', 'ipc'],
    });
    const listing = await ask<Listing>(child, setup, loadMsMax);
    return { child, listing: listing ?? fail('the tests could not be loaded') };
  };
  return {
    async list() {
      started ??= await start();
      return started.listing;
    },
    async run(trial, timeoutMs) {
      started ??= await start();
      const outcome = await ask<Outcome>(started.child, trial, timeoutMs);
      if (outcome === undefined) started = undefined;
      return outcome ?? { failure: 'it did not end', hits: {}, durationMs: timeoutMs, cpuMs: 0 };
    },
    [Symbol.dispose]: () => void started?.child.kill('SIGKILL'),
  };
}

/** @returns undefined if the process has ended instead of answering */
function ask<Answer>(
  child: ChildProcess,
  request: Setup | Trial,
  timeoutMs: number,
): Promise<Answer | undefined> {
  return new Promise((resolve) => {
    const timer = setTimeout(() => child.kill('SIGKILL'), timeoutMs);
    const settle = (answer?: Answer): void => {
      clearTimeout(timer);
      child.removeAllListeners('message').removeAllListeners('exit');
      resolve(answer);
    };
    child.on('message', (answer) => settle(answer as Answer)).on('exit', () => settle());
    child.send(request);
  });
}
