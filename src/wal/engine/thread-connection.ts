// The connection of an engine to its worker thread. Requests are answered in order. If the worker
// dies, all waiting and later requests fail.

import type { Worker } from 'node:worker_threads';
import { must } from '../../base/assert.ts';
import { KommanderError } from '../../base/errors.ts';

export interface ThreadConnection<Request, Reply> {
  /**
   * @param transfer buffers in the request that are transferred to the worker
   * @throws WAL_FAILED the worker died, and it is unknown what the worker did with the request
   */
  request(request: Request, transfer?: readonly ArrayBuffer[]): Promise<Reply>;
  /**
   * Sends the request after which the worker ends by itself. Settles when the thread has ended.
   * Call it once.
   */
  close(request: Request): Promise<Reply>;
}

export interface ThreadEvents<Reply> {
  /** Called if the worker dies before `close`. */
  readonly onDeath?: (error: KommanderError) => void;
  /** Sees each message first. @returns true if it is a notice, which answers no request */
  readonly tryTakeNotice?: (message: Reply) => boolean;
}

/** Connects to a worker that has just been created. An idle one does not keep the process alive. */
export function connectThread<Request, Reply>(
  worker: Worker,
  { onDeath, tryTakeNotice }: ThreadEvents<Reply> = {},
): ThreadConnection<Request, Reply> {
  const waiting: PromiseWithResolvers<Reply>[] = [];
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
    if (!isClosing) onDeath?.(death);
  }

  worker.on('message', (reply: Reply) => {
    // Answers may arrive after the worker has died. Their requests have already failed.
    if (death !== undefined || tryTakeNotice?.(reply) === true) return;
    const { resolve } = must(waiting.shift(), 'each request has one answer');
    if (waiting.length === 0) worker.unref();
    resolve(reply);
  });
  worker.unref();

  function ask(request: Request, transfer: readonly ArrayBuffer[] = []): Promise<Reply> {
    if (death !== undefined) return Promise.reject(death);
    const answer = Promise.withResolvers<Reply>();
    waiting.push(answer);
    worker.ref();
    worker.postMessage(request, transfer);
    return answer.promise;
  }

  async function close(request: Request): Promise<Reply> {
    isClosing = true;
    try {
      return await ask(request);
    } finally {
      // The process must not end before the worker.
      worker.ref();
      await exited;
    }
  }

  return { request: ask, close };
}
