// The parent of a program that runs under a lease. It stops the program's process group when it is
// told to, when the lease expires without an extension, and when the command that holds the lease
// is gone.

import { type ChildProcess, spawn } from 'node:child_process';
import { constants } from 'node:os';
import { errorCodeOf } from '../../base/thrown.ts';
import type { Timer } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import {
  type ProcessExit,
  type Program,
  type Report,
  type SupervisorOrder,
  sharedTimeMs,
  signalGroup,
} from './process-group.ts';

/** Milliseconds between two checks of whether the process group is empty. */
const pollMs = 10;

let child: ChildProcess | undefined;
let graceMs = 0;
let leaseTimer: Timer | undefined;
let wasStopped = false;
let stopping: Promise<void> | undefined;

systemClock.keepAlive?.();
// A service manager signals every process of a service. The supervisor ignores those signals,
// because the program must not outlive it.
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT']) process.on(signal, () => {});
process.on('disconnect', stop);
process.on('message', (order: SupervisorOrder) => {
  if (order.kind === 'start') start(order, order.endMs);
  else if (order.kind === 'extend') extend(order.endMs);
  else if (order.kind === 'signal') signalGroup(child?.pid, order.signal);
  else stop();
});
if (!process.connected) process.exit();
report({});

function start({ words, variables, input, ...program }: Program, endMs: number): void {
  // If the lease has run out before this order has arrived, the program must not begin.
  if (sharedTimeMs() >= endMs) return end({ exitCode: 1, wasStopped: true });
  const [file = '', ...rest] = words;
  graceMs = program.graceMs;
  child = spawn(file, rest, {
    detached: true,
    env: { ...process.env, ...variables },
    stdio: [input === undefined ? 'inherit' : 'pipe', 'inherit', 'inherit'],
  });
  report({ groupId: child.pid });
  // The program need not read its input.
  child.stdin?.on('error', () => {}).end(input);
  child.on('error', (error) => {
    const code = errorCodeOf(error);
    const why =
      code === 'ENOENT'
        ? 'was not found; check its name and PATH, and use sh -c for a line of the shell'
        : `could not be started (${code ?? error.message}); check that it is an executable file`;
    const failure = `the command ${JSON.stringify(file)} ${why}`;
    end({ exitCode: code === 'ENOENT' ? 127 : 126, wasStopped, failure });
  });
  child.on('exit', (code, signal) => {
    const exitCode = code ?? 128 + (signal === null ? 0 : constants.signals[signal]);
    const ending = { exitCode, wasStopped };
    // Processes that the program has left running would otherwise continue without the lease.
    void stopGroup().then(() => end(ending));
  });
  extend(endMs);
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
      await new Promise<void>((resolve) => systemClock.setTimer(pollMs, resolve));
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
