// Sends the backup of a node over HTTP. An error before the first byte is answered like any other.
// A later error is sent within the stream, so that the client can print it.

import { clientError } from '../../base/http-errors.ts';
import type { KommanderNode } from '../../node/shared/api/node.ts';
import { backupFailure } from '../../node/shared/formats/backup.ts';

/**
 * Begins a backup, which ends when its stream is abandoned.
 * @throws any error before its first piece
 */
export async function beginBackup(
  node: KommanderNode,
  signal: AbortSignal,
): Promise<AsyncIterable<Uint8Array>> {
  const pieces = node.backup({ signal })[Symbol.asyncIterator]();
  let ahead: IteratorResult<Uint8Array> | undefined = await pieces.next();

  async function next(): Promise<IteratorResult<Uint8Array>> {
    const taken = ahead;
    ahead = undefined;
    if (taken !== undefined) return taken;
    try {
      return await pieces.next();
    } catch (error) {
      // After a failure the source has ended.
      return { done: false, value: backupFailure(clientError(error)) };
    }
  }

  async function end(): Promise<IteratorResult<Uint8Array>> {
    await pieces.return?.();
    return { done: true, value: undefined };
  }

  // Not a generator: one that was never started would not end the backup when it is abandoned.
  return { [Symbol.asyncIterator]: () => ({ next, return: end }) };
}
