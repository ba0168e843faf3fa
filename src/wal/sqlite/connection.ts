// The connection of the engine to its worker thread. Requests are answered in order. If the worker
// dies, all waiting and later requests fail.

import { Worker } from 'node:worker_threads';
import { must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';
import { errorOf, type SqliteReply, type SqliteRequest, type SqliteResults } from './protocol.ts';

export interface SqliteConnection {
  /**
   * @param transfer buffers in the request that are transferred to the worker
   * @throws the error of the worker
   * @throws WAL_FAILED the worker died, and it is unknown what the worker did with the request
   */
  request<Verb extends SqliteRequest['verb']>(
    request: SqliteRequest & { readonly verb: Verb },
    transfer?: readonly ArrayBuffer[],
  ): Promise<SqliteResults[Verb]>;
  /**
   * Closes the store after all earlier requests. Resolves when the thread has ended. Call it once.
   */
  close(): Promise<void>;
}

interface Waiting {
  readonly resolve: (result: SqliteResults[SqliteRequest['verb']]) => void;
  readonly reject: (error: KommanderError) => void;
}

/**
 * Starts a worker.
 *
 * @param program a file that answers `SqliteRequest`s
 * @param onFailure called if the store fails between two requests, or if the worker dies
 */
export function openConnection(
  program: URL,
  onFailure: (error: KommanderError) => void,
): SqliteConnection {
  // Some flags of this process, such as `--input-type`, would prevent the worker from starting.
  const worker = new Worker(program, { execArgv: [] });
  const waiting: Waiting[] = [];
  let death: KommanderError | undefined;
  let isClosing = false;

  const exited = new Promise<void>((resolve) => {
    worker.once('error', die);
    worker.once('exit', (code) => {
      die(`it ended with code ${code}`);
      resolve();
    });
  });

  function die(reason: unknown): void {
    if (death !== undefined) return;
    death = new KommanderError(`the thread of the log store died: ${String(reason)}`, {
      code: 'WAL_FAILED',
      cause: reason,
    });
    for (const { reject } of waiting.splice(0)) reject(death);
    if (!isClosing) onFailure(death);
  }

  worker.on('message', (reply: SqliteReply) => {
    // Answers may arrive after the worker has died. Their requests have already failed.
    if (death !== undefined) return;
    if ('notice' in reply) {
      onFailure(errorOf(reply.notice));
      return;
    }
    const { resolve, reject } = must(waiting.shift(), 'each request has one answer');
    // An idle store does not keep the process alive.
    if (waiting.length === 0) worker.unref();
    if ('error' in reply) reject(errorOf(reply.error));
    else resolve(reply.result);
  });
  worker.unref();

  function ask<Verb extends SqliteRequest['verb']>(
    request: SqliteRequest & { readonly verb: Verb },
    transfer: readonly ArrayBuffer[] = [],
  ): Promise<SqliteResults[Verb]> {
    return new Promise((resolve, reject) => {
      if (death !== undefined) {
        reject(death);
        return;
      }
      waiting.push({ resolve: resolve as Waiting['resolve'], reject });
      worker.ref();
      worker.postMessage(request, transfer);
    });
  }

  async function close(): Promise<void> {
    isClosing = true;
    try {
      await ask({ verb: 'close' });
    } finally {
      // The worker ends by itself now. The process must not end before the worker.
      worker.ref();
      await exited;
    }
  }

  return { request: ask, close };
}
