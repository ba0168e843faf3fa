// `kommander lease` and `kommander keep`, and the options by which `put` gives a key a lifetime.

import { once } from 'node:events';
import { type Command, Option } from 'commander';
import { isKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { aLeaseId, isLeaseId, keyTtls, leaseTtls } from '../../client/protocol/lifetimes.ts';
import type { Query } from '../../client/protocol/paths.ts';
import type { Client, KeyLease } from '../../client/with-recipes.ts';
import { systemClock } from '../../time/system-clock.ts';
import { badOption, timeIn } from '../arguments.ts';
import { addClusterCommand, addCommand } from '../command.ts';
import { clientOf } from '../remote/client.ts';
import { jsonOf } from '../remote/requests.ts';
import { targetOf } from '../remote/target.ts';
import { passedSignals, runUnderLease } from '../running/under-lease.ts';
import { jsonLine, note, show } from '../terminal/output.ts';
import { checkExact, type KeyFlags, keyOf } from './key-arguments.ts';

export interface LifetimeFlags {
  readonly ttl?: string;
  readonly lease?: string;
}

/** Milliseconds between two attempts to write a key again. */
const retryMs = 1_000;
/**
 * The timeout of the delete and of the revoke with which `keep` ends. If they fail, the key expires
 * by itself.
 */
const leaveMsMax = 3_000;
/** Milliseconds between SIGTERM and SIGKILL for the processes that COMMAND leaves running. */
const graceMs = 10_000;

export function addLifetimeOptions(put: Command): Command {
  const ttl = new Option('--ttl <TIME>', 'the key expires after this time, such as 30s');
  return put
    .addOption(ttl.conflicts('lease'))
    .option('--lease <ID>', 'the key expires with this lease');
}

/** The parameters of a put. @throws INVALID_OPTION */
export function lifetimeQuery({ ttl, lease }: LifetimeFlags): Query {
  return {
    'ttl-ms': ttl === undefined ? undefined : ttlIn(ttl, keyTtls, '1ms to ten years'),
    lease: lease === undefined ? undefined : leaseIn('--lease', lease),
  };
}

export function addLeaseCommands(program: Command): void {
  const lease = addClusterCommand(program, {
    name: 'lease',
    summary: 'grant, renew or revoke a lease, with which keys expire',
    examples: {
      'Get a lease': 'kommander lease grant',
      'Attach a key to it': 'kommander put workers/7 busy --lease $LEASE',
    },
  });
  const grant = addCommand(lease, {
    name: 'grant',
    summary: 'make a lease, and print its id',
    examples: { 'For a minute': 'kommander lease grant --ttl 1m' },
  });
  grant.addOption(leaseTtlOption()).action(async ({ ttl }: { ttl: string }) => {
    const path = `/v1/leases?ttl-ms=${leaseTtlIn(ttl)}`;
    const json = await jsonOf<{ lease: string }>(targetOf(grant), path, { method: 'POST' });
    show(grant, json, () => `${json.lease}\n`);
  });
  for (const [name, summary, method, end] of [
    ['renew', 'give a lease its whole time again', 'POST', '/renew'],
    ['show', 'print when a lease ends', 'GET', ''],
    ['revoke', 'end a lease, and delete its keys', 'DELETE', ''],
  ] as const) {
    const examples = { 'With the id of a grant': `kommander lease ${name} "$LEASE"` };
    const command = addCommand(lease, { name, summary, examples });
    command.argument('<ID>').action(async (id: string) => {
      const path = `/v1/leases/${leaseIn('ID', id)}${end}`;
      show(command, await jsonOf(targetOf(command), path, { method }), jsonLine);
    });
  }
}

export function addKeepCommand(program: Command): void {
  addClusterCommand(program, {
    name: 'keep',
    summary: 'keep a key alive',
    description:
      'Write a key with a lease, and renew that until COMMAND ends, or without COMMAND until Ctrl-C. Then delete the key. After a lost lease the key is written again. The exit code is that of COMMAND.',
    examples: {
      'Register a service while it runs': 'kommander keep services/mail/1 10.0.0.7:25 -- ./mail',
    },
  })
    .argument('<KEY>')
    .argument('<VALUE>')
    .argument('[COMMAND...]')
    .addOption(leaseTtlOption())
    .option('--encoded', 'KEY is URL-encoded')
    .action(async function (this: Command, keyArgument: string, value: string, words: string[]) {
      const flags = this.opts<KeyFlags & { ttl: string }>();
      checkExact(value, 'VALUE', 'encode it as text');
      const wanted = { key: keyOf(keyArgument, flags), value, ttlMs: leaseTtlIn(flags.ttl) };
      await keep({ ...wanted, command: this, client: await clientOf(targetOf(this)) }, words);
    });
}

interface KeepContext {
  readonly command: Command;
  readonly client: Client;
  readonly key: string;
  readonly value: string;
  readonly ttlMs: number;
}

interface Registration {
  readonly lease: KeyLease;
  readonly index: number;
}

async function keep(context: KeepContext, words: readonly string[]): Promise<void> {
  const { command, key } = context;
  const ending = new AbortController();
  const first = await register(context, ending.signal);
  const keepAlive = systemClock.keepAlive?.();
  const registrationLoop = keepRegistered(context, first, ending.signal).finally(() =>
    keepAlive?.cancel(),
  );
  try {
    if (words.length === 0) {
      const signalled = untilSignal();
      show(command, { key, index: first.index }, jsonLine);
      return await signalled;
    }
    // Unlike with a lock, the program keeps running when the lease is lost. So it runs under a
    // stand-in lease that never expires.
    const endlessLease = { signal: ending.signal, restMs: () => leaseTtls.max };
    const { exitCode, failure } = await runUnderLease(endlessLease, {
      words,
      variables: {},
      graceMs,
    });
    if (failure !== undefined) note(command, `kommander: ${failure}`);
    process.exitCode = exitCode;
  } finally {
    ending.abort();
    await registrationLoop;
  }
}

async function register(context: KeepContext, signal: AbortSignal): Promise<Registration> {
  const { client, key, value, ttlMs } = context;
  const lease = await client.lease({ ttlMs, signal });
  try {
    return { lease, index: (await client.put(key, value, { lease: lease.id, signal })).index };
  } catch (error) {
    await lease.revoke({ timeoutMs: leaveMsMax }).catch(errorPrinter(context));
    throw error;
  }
}

/**
 * Writes the key again, with a new lease, whenever its lease is lost. When `signal` fires, deletes
 * the key, revokes the lease and resolves.
 */
async function keepRegistered(
  context: KeepContext,
  first: Registration,
  signal: AbortSignal,
): Promise<void> {
  const { client, key } = context;
  let registration: Registration | undefined = first;
  while (!signal.aborted) {
    if (registration === undefined) await sleep(systemClock, retryMs);
    else await untilAborted([signal, registration.lease.signal]);
    if (signal.aborted) break;
    if (registration !== undefined) errorPrinter(context)(registration.lease.signal.reason);
    registration = await register(context, signal).catch(errorPrinter(context));
  }
  const options = { timeoutMs: leaveMsMax };
  // Watchers then see a delete, and can tell a graceful shutdown from a crash.
  if (registration)
    await client
      .delete(key, { ...options, ifIndex: registration.index })
      .catch(errorPrinter(context));
  await registration?.lease.revoke(options).catch(errorPrinter(context));
}

/** A handler that prints an error as a note, and lets the command continue. */
function errorPrinter({ command }: KeepContext): (error: unknown) => undefined {
  return (error) => {
    if (!isKommanderError(error)) throw error;
    if (error.code !== 'ABORTED') note(command, `kommander: ${error.message}`);
  };
}

async function untilAborted(signals: AbortSignal[]): Promise<void> {
  const any = AbortSignal.any(signals);
  if (!any.aborted) await once(any, 'abort');
}

/** Resolves at the first termination signal. A second one ends the process at once. */
function untilSignal(): Promise<void> {
  return new Promise((resolve) => {
    const end = (): void => {
      for (const name of passedSignals) process.off(name, end);
      resolve();
    };
    for (const name of passedSignals) process.on(name, end);
  });
}

function leaseTtlOption(): Option {
  return new Option('--ttl <TIME>', 'how long the lease lasts without a renewal').default('10s');
}

function leaseTtlIn(text: string): number {
  return ttlIn(text, leaseTtls, '1s to 24h');
}

function ttlIn(text: string, range: { min: number; max: number }, expected: string): number {
  const ttlMs = timeIn('--ttl', text);
  if (ttlMs >= range.min && ttlMs <= range.max) return ttlMs;
  throw badOption('--ttl', text, `expected a time from ${expected}`);
}

function leaseIn(option: string, text: string): string {
  if (isLeaseId(text)) return text;
  throw badOption(option, text, `expected ${aLeaseId.expected}`);
}
