// The parent of a program that runs under a lease. It stops the program's process group when it is
// told to, when the lease expires without an extension, and when the command that holds the lease
// is gone.

import { type ChildProcess, spawn } from 'node:child_process';
import { constants } from 'node:os';
import { isKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { errorCodeOf, messageOf } from '../../base/thrown.ts';
import type { Timer } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import { batchCall } from './batch-file.ts';
import {
  type ProcessExit,
  type Program,
  type Report,
  type SupervisorOrder,
  sharedTimeMs,
  sharesConsole,
  signalGroup,
} from './process-group.ts';

/** Milliseconds between two checks of whether the process group is empty. */
const pollMs = 10;
const isWindows = process.platform === 'win32';

let child: ChildProcess | undefined;
let graceMs = 0;
let leaseTimer: Timer | undefined;
let wasStopped = false;
let stopping: Promise<void> | undefined;

systemClock.keepAlive?.();
// A service manager signals every process of a service. The supervisor ignores those signals,
// because the program must not outlive it.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGBREAK'])
  process.on(signal, () => {});
process.on('disconnect', stop);
process.on('message', (order: SupervisorOrder) => {
  if (order.kind === 'start') start(order, order.endMs);
  else if (order.kind === 'extend') extend(order.endMs);
  else if (order.kind === 'signal') signalGroup(child?.pid, order.signal);
  else stop();
});
if (!process.connected) process.exit();
report({});

function start(program: Program, endMs: number): void {
  // If the lease has run out before this order has arrived, the program must not begin.
  if (sharedTimeMs() >= endMs) return end({ exitCode: 1, wasStopped: true });
  graceMs = program.graceMs;
  try {
    child = spawnProgram(program);
  } catch (error) {
    // Node.js throws some failures, and emits others.
    return endUnstarted(program, error);
  }
  report({ groupId: child.pid });
  // The program need not read its input.
  child.stdin?.on('error', () => {}).end(program.input);
  child.on('error', (error) => endUnstarted(program, error));
  child.on('exit', (code, signal) => {
    const exitCode = code ?? 128 + (signal === null ? 0 : constants.signals[signal]);
    const ending = { exitCode, wasStopped };
    // Processes that the program has left running would otherwise continue without the lease.
    void stopGroup().then(() => end(ending));
  });
  extend(endMs);
}

function spawnProgram({ words, variables, input }: Program): ChildProcess {
  const batch = isWindows ? batchCall(words, process.env) : undefined;
  const [file = '', ...rest] = batch ?? words;
  return spawn(file, rest, {
    // On Windows, each child of a detached program would open a window, and write to that.
    detached: !isWindows,
    windowsHide: !sharesConsole(),
    windowsVerbatimArguments: batch !== undefined,
    env: { ...process.env, ...variables },
    stdio: [input === undefined ? 'inherit' : 'pipe', 'inherit', 'inherit'],
  });
}

function endUnstarted({ words }: Program, error: unknown): void {
  const code = errorCodeOf(error);
  // Node.js refuses the name of a batch file with EINVAL before it looks for the file.
  const isMissing = code === 'ENOENT' || (isWindows && code === 'EINVAL');
  const why = isMissing
    ? `was not found; check its name and PATH, and use ${isWindows ? 'cmd /c' : 'sh -c'} for a line of the shell`
    : `could not be started (${code ?? messageOf(error)}); check that it is an executable file`;
  const failure = `the command ${JSON.stringify(words[0])} ${isKommanderError(error) ? error.message : why}`;
  end({ exitCode: isMissing ? 127 : 126, wasStopped, failure });
}

function extend(endMs: number): void {
  leaseTimer?.cancel();
  leaseTimer = systemClock.setTimer(Math.max(0, endMs - sharedTimeMs()), stop);
}

function stop(): void {
  wasStopped = true;
  if (child === undefined) end({ exitCode: 1, wasStopped });
  else void stopGroup();
}

function stopGroup(): Promise<void> {
  stopping ??= (async () => {
    const killMs = sharedTimeMs() + graceMs;
    if (!signalGroup(child?.pid, 'SIGTERM')) return;
    while (sharedTimeMs() < killMs) {
      await sleep(systemClock, pollMs);
      if (!signalGroup(child?.pid, 0)) return;
    }
    signalGroup(child?.pid, 'SIGKILL');
  })();
  return stopping;
}

function report(update: Report, onSent: () => void = () => {}): void {
  process.send?.(update, onSent);
}

function end(ending: ProcessExit): void {
  report({ ending }, () => process.exit());
}
