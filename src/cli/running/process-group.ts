// Commands such as `kommander lock` run a program under a lease, through a supervisor process
// (`supervisor.ts`). This file has what the command and the supervisor share: their IPC messages,
// their clock, and how they signal the program's process group.

import { spawnSync } from 'node:child_process';
import { join } from 'node:path';
import { isatty } from 'node:tty';
import { errorCodeOf } from '../../base/thrown.ts';

/** Milliseconds after which Windows' `taskkill` is given up, and only the program is ended. */
const taskkillMsMax = 3_000;

export interface Program {
  /** The program and its arguments. No shell reads them. */
  readonly words: readonly string[];
  /** Added to the environment. */
  readonly variables: Readonly<Record<string, string>>;
  /** Its standard input. Default: that of this process. */
  readonly input?: string;
  /** Milliseconds between SIGTERM and SIGKILL. */
  readonly graceMs: number;
}

export interface ProcessExit {
  /** As in a shell: 128 + n after signal n, and 126 or 127 if the program could not be started. */
  readonly exitCode: number;
  /** The lease was lost, or not known to be held, before the program had ended. */
  readonly wasStopped: boolean;
  /** Why the program could not be started. */
  readonly failure?: string | undefined;
}

/** `endMs` is the end of the lease by `sharedTimeMs`. */
export type SupervisorOrder =
  | ({ readonly kind: 'start'; readonly endMs: number } & Program)
  | { readonly kind: 'extend'; readonly endMs: number }
  | { readonly kind: 'signal'; readonly signal: NodeJS.Signals }
  | { readonly kind: 'stop' };

/**
 * From the supervisor: an empty report when it is ready, the program's process group at its start,
 * and later how it has ended.
 */
export interface Report {
  readonly groupId?: number | undefined;
  readonly ending?: ProcessExit;
}

/**
 * The host's monotonic clock, which both processes share. Deadlines are sent as times on it, so a
 * delayed message cannot extend the lease.
 */
export function sharedTimeMs(): number {
  return Number(process.hrtime.bigint() / 1_000_000n);
}

/**
 * Whether the supervisor and the program stay in this console of Windows. Only so can the program
 * write to it, and shut down at Ctrl-C, which the console tells all its processes.
 */
export function sharesConsole(): boolean {
  return process.platform === 'win32' && [0, 1, 2].some((descriptor) => isatty(descriptor));
}

/**
 * Windows has neither process groups nor signals: there the program and its descendants are killed.
 * @returns whether any process was left to get it
 */
export function signalGroup(groupId: number | undefined, signal: NodeJS.Signals | 0): boolean {
  try {
    if (groupId === undefined) return false;
    if (process.platform !== 'win32') return process.kill(-groupId, signal);
    process.kill(groupId, 0);
    if (signal === 0) return true;
    // The work of a batch file is done by the children of cmd.exe, which would outlive it.
    const taskkill = join(process.env.SystemRoot ?? 'C:\\Windows', 'System32', 'taskkill.exe');
    const options = { stdio: 'ignore', windowsHide: true, timeout: taskkillMsMax } as const;
    spawnSync(taskkill, ['/f', '/t', '/pid', `${groupId}`], options);
    // Node.js refuses to send these two.
    return process.kill(groupId, signal === 'SIGHUP' || signal === 'SIGBREAK' ? 'SIGTERM' : signal);
  } catch (error) {
    if (errorCodeOf(error) === 'ESRCH' || errorCodeOf(error) === 'EPERM') return false;
    throw error;
  }
}
