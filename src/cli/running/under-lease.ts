// Runs a program for as long as a lease is held. The program is the child of a supervisor
// (`supervisor.ts`), which stops it in time also if this process is killed or hangs.

import { fork } from 'node:child_process';
import { constants } from 'node:os';
import path from 'node:path';
import type { Timer } from '../../index.ts';
import { systemClock } from '../../time/system-clock.ts';
import {
  type ProcessExit,
  type Program,
  type Report,
  type SupervisorOrder,
  sharedTimeMs,
  sharesConsole,
  signalGroup,
} from './process-group.ts';

export interface HeldLease {
  /** Aborted when the lease is lost. */
  readonly signal: AbortSignal;
  /** For how long the lease is held without a further renewal. */
  restMs(): number;
}

/** The signals that are forwarded to the program. */
export const passedSignals = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT', 'SIGBREAK'] as const;
const otherSignals = ['SIGUSR1', 'SIGUSR2', 'SIGWINCH'] as const;
/** Milliseconds between two messages that tell the supervisor the end of the lease. */
const extendEveryMs = 100;

/** Resolves when the program and all that it has started in its process group have ended. */
export function runUnderLease(lease: HeldLease, program: Program): Promise<ProcessExit> {
  const file = path.join(import.meta.dirname, `supervisor${path.extname(import.meta.filename)}`);
  // In a session of its own, the supervisor gets none of the signals for this process's group.
  const detached = !sharesConsole();
  const supervisor = fork(file, { execArgv: [], detached, stdio: 'inherit' });
  // The supervisor may have ended already, which its `close` event reports.
  const sendOrder = (order: SupervisorOrder): void => void supervisor.send(order, () => {});
  const endMs = (): number => sharedTimeMs() + (lease.signal.aborted ? 0 : lease.restMs());
  let timer: Timer | undefined;
  const extend = (): void => {
    sendOrder({ kind: 'extend', endMs: endMs() });
    timer = systemClock.setTimer(extendEveryMs, extend);
  };
  // On a busy host the supervisor may need longer to start than the lease lasts without a renewal.
  // So it is told the end of the lease only when it has reported that it is ready.
  const started = new Promise((resolve) => supervisor.once('message', resolve)).then(() => {
    sendOrder({ kind: 'start', ...program, endMs: endMs() });
    timer = systemClock.setTimer(extendEveryMs, extend);
  });
  const stop = (): void => void started.then(() => sendOrder({ kind: 'stop' }));
  const forwardSignal = (signal: NodeJS.Signals): void =>
    void started.then(() => detached && sendOrder({ kind: 'signal', signal }));
  lease.signal.addEventListener('abort', stop);
  const signals =
    process.platform === 'win32' ? passedSignals : [...passedSignals, ...otherSignals];
  for (const signal of signals) process.on(signal, forwardSignal);

  let report: Report = {};
  supervisor.on('message', (update: Report) => {
    report = { ...report, ...update };
  });
  return new Promise<ProcessExit>((resolve, reject) => {
    supervisor.on('error', reject);
    supervisor.on('close', () => {
      // Without a reported exit, the supervisor was killed. The program must not continue
      // unsupervised.
      if (report.ending === undefined) signalGroup(report.groupId, 'SIGKILL');
      resolve(report.ending ?? { exitCode: 128 + constants.signals.SIGKILL, wasStopped: false });
    });
  }).finally(() => {
    timer?.cancel();
    lease.signal.removeEventListener('abort', stop);
    for (const signal of signals) process.off(signal, forwardSignal);
  });
}
