// The processes of a trial on another platform. They print into files, because Node.js under Wine
// cannot write to the pipes of Linux.

import assert from 'node:assert/strict';
import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, mkdtempSync, openSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { environmentWith } from '../support/environment.ts';
import { endOf } from '../support/pages.ts';
import { type Condition, until } from '../support/until.ts';
import type { Platform } from './emulators.ts';

/** For any one step. An emulated process is some twenty times slower. */
export const stepMsMax = 600_000;

export interface Started {
  readonly child: ChildProcess;
  printed(stream: 'stdout' | 'stderr'): string;
  kill(): Promise<void>;
}

/** Starts Node.js with the words of `line`. */
export function start(cwd: string, { words, env }: Platform, line: string): Started {
  const folder = mkdtempSync(path.join(cwd, 'output-'));
  const files = ['stdout', 'stderr'].map((name) => openSync(path.join(folder, name), 'w'));
  const child = spawn(words[0], [...words.slice(1), ...line.split(' ')], {
    cwd,
    env: environmentWith({ XDG_CONFIG_HOME: cwd, ...env }),
    stdio: ['ignore', ...files],
  });
  for (const file of files) closeSync(file);
  const ended = endOf(child);
  return {
    child,
    printed: (stream) => readFileSync(path.join(folder, stream), 'utf8'),
    async kill() {
      child.kill('SIGKILL');
      await ended;
    },
  };
}

/** Like `start`, to a successful end. @returns the standard output */
export async function run(cwd: string, platform: Platform, line: string): Promise<string> {
  const started = start(cwd, platform, line);
  try {
    await untilStep(`${line} ends`, () => hasEnded(started));
  } finally {
    await started.kill();
  }
  assert.equal(started.child.exitCode, 0, transcriptOf(started));
  return started.printed('stdout');
}

export function hasEnded({ child }: Started): boolean {
  return (child.exitCode ?? child.signalCode) !== null;
}

export function transcriptOf(started: Started): string {
  const command = started.child.spawnargs.join(' ');
  return `$ ${command}\n${started.printed('stdout')}${started.printed('stderr')}`;
}

/** `until`, with the deadline of an emulator. */
export function untilStep(what: string, isSo: Condition<boolean>): Promise<void> {
  return until(what, isSo, 250, stepMsMax);
}
