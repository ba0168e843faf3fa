// Deletes a range of keys: those with a prefix, or between two keys. Keys are distributed by their
// hashes, so every partition may have some. The deletion proceeds in steps, each of which is one
// entry in one partition and deletes a bounded number of keys. Its progress is a hash and not a
// partition id: the steps go through the hashes in ascending order, so no split or merge hides a
// key from them.
//
// With an idempotency key, every step has a cached response, which also says where the next step
// goes. So a late attempt of a request only gets the cached results of the other attempts, and
// cannot delete keys that were written after the answer.

import { must } from '../../../base/assert.ts';
import { encode } from '../../../base/codec.ts';
import { isKommanderError, UntypedKommanderError } from '../../../base/errors.ts';
import { stepOptions } from '../../../http/idempotency.ts';
import type { Owner } from '../../../http/leaders.ts';
import type { KommanderNode, WriteOptions } from '../../../index.ts';
import { commandEntryType, hashEnd } from '../store/command.ts';
import { extendedCommandCodec, type RangeDelete } from '../store/extended-command.ts';
import { movesMax, tooManyMovesError } from '../store/key-partitions.ts';
import type { RangeDeleteResult } from '../store/machine.ts';
import { requestCodec } from '../store/requests.ts';
import { requireExtended } from './extended-writes.ts';
import { withSession } from './own-sessions.ts';
import type { KeyWriter } from './state.ts';

/**
 * The most steps of one request. A request with an idempotency key (`repeatable`) gets fewer,
 * because it must end within one attempt of the client.
 */
export const deleteStepsMax = { repeatable: 32, plain: 4_096 } as const;

export type DeletedRange = Omit<RangeDelete, 'kind' | 'endHash'>;

export interface Deleted {
  readonly deleted: number;
  /** The first hash that may still have keys of the range; undefined if none has. */
  readonly cursor: number | undefined;
}

/** @throws as `requireExtended` and `replicate` */
export async function deleteKeys(
  writer: KeyWriter,
  { cursor = 0, ...range }: DeletedRange & { readonly cursor?: number | undefined },
  options: WriteOptions,
): Promise<Deleted> {
  const stepsMax = deleteStepsMax[options.idempotencyKey === undefined ? 'plain' : 'repeatable'];
  // Recognize a retry by the request and not by the entry, whose `endHash` changes after a split or
  // merge.
  const request = JSON.stringify([range.prefix, range.from, range.before, cursor]);
  const fingerprint = { _fingerprint: Buffer.from(request) };
  let [deleted, hash] = [0, cursor];
  try {
    for (let step = 0; step < stepsMax && hash < hashEnd; step++) {
      const result = await withSession(writer, stepOptions(options, step), (sessionOptions) =>
        deleteAt(writer, hash, range, { ...sessionOptions, ...fingerprint }),
      );
      deleted += result.count;
      // `after` is set while the partition may have more keys to delete, and the next step goes
      // there again. Otherwise it goes to the partition that begins where this one's hashes end.
      if (result.after === undefined) hash = must(result.endHash, 'the machine repeats it');
    }
  } catch (error) {
    if (!isKommanderError(error) || deleted === 0) throw error;
    const { code, details } = error;
    const message = `${deleted} keys are deleted, and the request can be repeated for the rest; the next step has failed: ${error.message}`;
    throw new UntypedKommanderError(message, { code, details, mayHaveCommitted: true });
  }
  return { deleted, cursor: hash < hashEnd ? hash : undefined };
}

/**
 * Runs one step in the partition that owns `hash`. The write takes effect only while that partition
 * has the range that this node's map shows, so it is retried after a split or merge.
 */
async function deleteAt(
  writer: KeyWriter,
  hash: number,
  range: DeletedRange,
  options: WriteOptions,
): Promise<RangeDeleteResult> {
  const { node } = writer;
  for (let attempt = 0; attempt < movesMax; attempt++) {
    const owner = writer.leaders.ownerOf(hash);
    const { partitionId, endHash } = owner;
    const hasMoved = (): boolean =>
      writer.leaders.ownerOf(hash).rangeVersion !== owner.rangeVersion;
    try {
      // This command needs version 2 of the store's state machine.
      await requireExtended(writer, partitionId, options);
      if (hasMoved()) continue;
      const data = encode(extendedCommandCodec, { kind: 'deleteRange', ...range, endHash });
      const { result } = await node.replicate(partitionId, commandEntryType, data, options);
      return result as RangeDeleteResult;
    } catch (error) {
      if (isKommanderError(error, 'PARTITION_MOVED')) await awaitMap(node, owner, options);
      if (!isKommanderError(error) || !hasMoved()) throw error;
    }
  }
  throw tooManyMovesError(writer.leaders.ownerOf(hash).partitionId);
}

/**
 * Waits until this node's map shows the split or merge, by making an empty read. Its errors are
 * ignored, because the caller checks the map afterwards.
 */
async function awaitMap(
  node: KommanderNode,
  { partitionId }: Owner,
  { signal }: WriteOptions,
): Promise<void> {
  const request = encode(requestCodec, { kind: 'keys', prefix: '', after: undefined, limit: 0 });
  await node.query(partitionId, request, signal && { signal }).catch((error: unknown) => {
    if (!isKommanderError(error)) throw error;
  });
}
