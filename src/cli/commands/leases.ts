// Shared code of the commands that acquire a lease and run a program while they hold it: `lock`,
// `election campaign` and `queue take`.

import { constants, hostname } from 'node:os';
import type { Command } from 'commander';
import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import type { Client, Lease, PatienceOptions } from '../../client/with-recipes.ts';
import { badOption, timeIn, timeoutMsIn } from '../arguments.ts';
import { clientOf } from '../remote/client.ts';
import { targetOf } from '../remote/target.ts';
import type { ProcessExit, Program } from '../running/process-group.ts';
import { passedSignals, runUnderLease } from '../running/under-lease.ts';
import { exitCodes, reportFailure } from '../terminal/failure.ts';
import { note } from '../terminal/output.ts';

export interface LeaseFlags {
  readonly lease: string;
  readonly timeout?: string;
  /** False with `--no-wait`. */
  readonly wait?: boolean;
}

/** How a command gets its lease, and what it does with it. */
export interface Holder<Held extends Lease> {
  readonly acquire: (
    client: Client,
    leaseMs: number,
    waitOptions: PatienceOptions,
  ) => Promise<Held>;
  /** For `--no-wait`. If the lease is not available, it resolves with a string that says why. */
  readonly tryObtain?: (client: Client, leaseMs: number) => Promise<Held | string>;
  readonly program: (held: Held) => Omit<Program, 'graceMs'>;
  /** Called when the program has ended under the lease. Default: releases it. */
  readonly finish?: (held: Held, ending: ProcessExit) => Promise<void>;
}

export const exitText = `The exit code is that of COMMAND, or ${exitCodes.busy} if the wait was in vain, or ${exitCodes.lost} if the lease was lost and COMMAND was stopped.`;

export function addLeaseOptions(command: Command): Command {
  return command
    .option('--lease <TIME>', 'how long the others wait if this process stops responding', '10s')
    .option('--timeout <TIME>', 'the longest wait (default: no limit)');
}

export async function runHolding<Held extends Lease>(
  command: Command,
  holder: Holder<Held>,
): Promise<void> {
  const flags = command.opts<LeaseFlags>();
  const leaseMs = timeIn('--lease', flags.lease);
  if (leaseMs < 1_000 || leaseMs > 86_400_000)
    throw badOption('--lease', flags.lease, 'expected a time from 1s to 24h');
  if (flags.wait === false && flags.timeout !== undefined)
    throw usageError('give only one of --timeout and --no-wait', { option: 'timeout' });
  const limit = flags.timeout === undefined ? {} : { timeoutMs: timeoutMsIn(flags.timeout) };
  const owner = `${hostname().slice(0, 200)}:${process.pid}`;
  const client = await clientOf(targetOf(command), { owner });
  try {
    const held = await untilSignal((signal) =>
      flags.wait === false && holder.tryObtain
        ? holder
            .tryObtain(client, leaseMs)
            .then((found) => (typeof found === 'string' ? throwNotAvailable(found) : found))
        : holder.acquire(client, leaseMs, { ...limit, signal }),
    );
    if (held !== undefined) process.exitCode = await runProgram(command, holder, held, leaseMs);
  } catch (error) {
    if (!isKommanderError(error, 'WAIT_TIMEOUT') && !isKommanderError(error, 'LEASE_LOST'))
      throw error;
    reportFailure(command, error);
    process.exitCode = error.code === 'LEASE_LOST' ? exitCodes.lost : exitCodes.busy;
  }
}

/**
 * Waits for the lease, or resolves with undefined after a termination signal. The signal aborts the
 * wait instead of ending the process, so that the waiter is removed from the wait queue.
 */
async function untilSignal<Held extends Lease>(
  wait: (signal: AbortSignal) => Promise<Held>,
): Promise<Held | undefined> {
  const ending = new AbortController();
  const stopListening = (): void => {
    for (const signal of passedSignals) process.off(signal, end);
  };
  const end = (signal: NodeJS.Signals): void => {
    process.exitCode = 128 + constants.signals[signal];
    stopListening();
    ending.abort();
  };
  for (const signal of passedSignals) process.on(signal, end);
  try {
    const held = await wait(ending.signal);
    if (!ending.signal.aborted) return held;
    await held.release();
  } catch (error) {
    if (!ending.signal.aborted) throw error;
  } finally {
    stopListening();
  }
  return undefined;
}

/**
 * @returns the exit code
 * @throws LEASE_LOST
 */
async function runProgram<Held extends Lease>(
  command: Command,
  { program, finish }: Holder<Held>,
  held: Held,
  leaseMs: number,
): Promise<number> {
  const { variables, ...rest } = program(held);
  try {
    // The holder treats the lease as lost a third of its duration before the replicas expire it.
    // With a grace period of a quarter, the program is killed before another holder can start.
    const ending = await runUnderLease(held, {
      ...rest,
      variables: { KOMMANDER_FENCING_TOKEN: `${held.token}`, ...variables },
      graceMs: leaseMs / 4,
    });
    if (ending.wasStopped) throw leaseLostError(held);
    if (ending.failure !== undefined) note(command, `kommander: ${ending.failure}`);
    await finish?.(held, ending);
    return ending.exitCode;
  } finally {
    await held.release();
  }
}

function throwNotAvailable(reason: string): never {
  throw new KommanderError(`${reason}, and --no-wait was given`, {
    code: 'WAIT_TIMEOUT',
    details: { timeoutMs: 0 },
  });
}

function leaseLostError({ token, signal }: Lease): KommanderError {
  return new KommanderError(`the lease with token ${token} was lost, so the command was stopped`, {
    code: 'LEASE_LOST',
    details: { reason: 'the command was stopped' },
    cause: signal.reason,
  });
}
