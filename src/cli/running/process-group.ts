// Commands such as `kommander lock` run a program under a lease, through a supervisor process
// (`supervisor.ts`). This file has what the command and the supervisor share: their IPC messages,
// their clock, and how they signal the program's process group.

import { errorCodeOf } from '../../base/thrown.ts';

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
 * Windows has no process groups, so there only the program itself gets the signal.
 * @returns whether any process was left to get it
 */
export function signalGroup(groupId: number | undefined, signal: NodeJS.Signals | 0): boolean {
  try {
    if (groupId === undefined) return false;
    return process.kill(process.platform === 'win32' ? groupId : -groupId, signal);
  } catch (error) {
    if (errorCodeOf(error) === 'ESRCH' || errorCodeOf(error) === 'EPERM') return false;
    throw error;
  }
}
