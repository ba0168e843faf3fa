// Gives a call for the keys of a role its deadline. Amazon's providers take no signal, and their
// time limits end at the head of an answer. So the requests that a provider makes are found through
// Node.js's diagnostics channel, and are closed at the deadline.

import { AsyncLocalStorage } from 'node:async_hooks';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { constants, openSync } from 'node:fs';
import { readFile, stat } from 'node:fs/promises';
import type { ClientRequest } from 'node:http';
import { Socket } from 'node:net';
import { addAbortSignal } from 'node:stream';
import { text } from 'node:stream/consumers';
import { onAbort } from '../../base/on-abort.ts';
import { waitAtMost } from '../../base/wait-unless.ts';
import type { Clock } from '../../ports/clock.ts';
import { inCredentialsThread } from '../../ports/thread-pool.ts';

/** Where the keys of a role come from. */
export interface KeySource<Keys> {
  /** The file with the token that `ask` needs, if there is one. */
  readonly tokenFile: string | undefined;
  /** For reading the token and asking together. */
  readonly deadlineMs: number;
  /** Who is asked, and what to do if it is silent. */
  readonly name: string;
  readonly advice: string;
  ask(token: string | undefined): Promise<Keys>;
}

/** Asks once. @throws what the source throws, or an error that says what has stalled */
export async function callForKeys<Keys>(clock: Clock, source: KeySource<Keys>): Promise<Keys> {
  const { tokenFile, deadlineMs } = source;
  const late = new AbortController();
  let hasToken = false;
  const call = (async () => {
    const token = tokenFile ? await readToken(tokenFile, late.signal) : undefined;
    hasToken = true;
    return await withClosedRequests(late.signal, () => source.ask(token));
  })();
  if (await waitAtMost(clock, deadlineMs, call)) return call;
  late.abort();
  throw new Error(
    hasToken
      ? `${source.name} has not answered within ${deadlineMs} ms; ${source.advice}`
      : `${tokenFile} was not read within ${deadlineMs} ms; check the volumes of the secrets`,
  );
}

/**
 * The providers would read the file in the main thread, or take another thread of the pool for each
 * attempt, so a volume that hangs would stop the node.
 */
async function readToken(path: string, signal: AbortSignal): Promise<string> {
  const found = await inCredentialsThread(() => stat(path), signal);
  if (!found.isFIFO()) return inCredentialsThread(() => readFile(path, 'utf8'), signal);
  // A pipe without a writer would keep that thread for ever.
  const fd = openSync(path, constants.O_RDONLY | constants.O_NONBLOCK);
  return text(addAbortSignal(signal, new Socket({ fd, writable: false })));
}

/** Once `signal` is aborted, closes the HTTP requests of `work`, also those of its retries. */
async function withClosedRequests<Result>(
  signal: AbortSignal,
  work: () => Promise<Result>,
): Promise<Result> {
  signal.throwIfAborted();
  const isOfWork = new AsyncLocalStorage<true>();
  const watch = (message: unknown): void => {
    const { request } = message as { readonly request: ClientRequest };
    if (isOfWork.getStore()) onAbort(signal, () => request.destroy());
  };
  subscribe('http.client.request.created', watch);
  try {
    return await isOfWork.run(true, work);
  } finally {
    unsubscribe('http.client.request.created', watch);
  }
}
