// The typed requests of the SQLite engine to its worker thread.

import { Worker } from 'node:worker_threads';
import { assert } from '../../base/assert.ts';
import type { KommanderError } from '../../base/errors.ts';
import { connectThread } from '../engine/thread-connection.ts';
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
  const thread = connectThread<SqliteRequest, SqliteReply>(worker, {
    onDeath: onFailure,
    tryTakeNotice(reply) {
      if ('notice' in reply) onFailure(errorOf(reply.notice));
      return 'notice' in reply;
    },
  });
  return {
    request: (request, transfer) => thread.request(request, transfer).then(resultOf<never>),
    close: () => thread.close({ verb: 'close' }).then(resultOf<void>),
  };
}

function resultOf<Result>(reply: SqliteReply): Result {
  if ('error' in reply) throw errorOf(reply.error);
  assert('result' in reply, 'a notice answers no request');
  return reply.result as Result;
}
