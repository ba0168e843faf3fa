// Routes a transaction to the one partition that has all its keys. The write is pinned to the
// version of the range in which the keys were found together, so a split cannot come between that
// check and the log. If the keys are now in different partitions, a retry still gets the result of
// its first attempt.

import { encode } from '../../../base/codec.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import type { KommanderNode, RoutedCommit, WriteOptions } from '../../../index.ts';
import { extendedCommandCodec, keysOf, type Transaction } from '../store/extended-command.ts';
import { movesMax, tooManyMovesError } from '../store/key-partitions.ts';
import { queryKey } from './calls.ts';
import { hasSwitched, writePuts } from './extended-writes.ts';
import { withSession } from './own-sessions.ts';
import type { KeyWriter } from './state.ts';

/** @throws CROSS_PARTITION, and as `writePuts` */
export function commitTransaction(
  writer: KeyWriter,
  transaction: Transaction,
  options: WriteOptions,
): Promise<RoutedCommit> {
  const { node } = writer;
  const data = encode(extendedCommandCodec, transaction);
  const lifetimes = [...transaction.success, ...transaction.failure].flatMap((step) =>
    step.kind === 'put' ? (step.lifetime ?? []) : [],
  );
  const mayBeRetry = options.idempotencyKey !== undefined;
  const [key = '', ...others] = keysOf(transaction);
  const versionNow = (): number =>
    writer.leaders.ranges().get(node.partitionOf(key))?.rangeVersion ?? 0;
  return withSession(writer, options, async (sessionOptions) => {
    for (let moves = 0; moves < movesMax; moves++) {
      const [partitionId, version] = [node.partitionOf(key), versionNow()];
      const keyElsewhere = others.find((other) => node.partitionOf(other) !== partitionId);
      if (
        keyElsewhere === undefined ||
        (mayBeRetry && version > 0 && (await hasSwitched(writer, key, options)))
      ) {
        // With an outdated range version, nothing is written: the leader only looks for a cached
        // result.
        const pinned = {
          ...sessionOptions,
          ifRangeVersion: keyElsewhere === undefined ? version : version - 1,
        };
        const puts = { key, data, lifetimes: keyElsewhere === undefined ? lifetimes : [] };
        const commit = await writePuts(writer, puts, pinned).catch(ignoreOutdatedRange);
        if (commit !== undefined) return commit;
      } else {
        // This read brings the node's map up to date, in case that it has missed a merge.
        await queryKey(node, key, options.signal ? { signal: options.signal } : {});
      }
      if (keyElsewhere !== undefined && versionNow() === version)
        throw crossPartition(node, key, keyElsewhere);
    }
    throw tooManyMovesError(node.partitionOf(key));
  });
}

function ignoreOutdatedRange(error: unknown): undefined {
  if (!isKommanderError(error, 'PARTITION_MOVED') || !('rangeVersion' in error.details))
    throw error;
}

function crossPartition(node: KommanderNode, key: string, otherKey: string): KommanderError {
  const example = 'so "account/7/balance" and "account/7/limit" stay together through all splits';
  const advice =
    node.partitionMap().keyRouting === 'prefix'
      ? `This cluster routes by prefix: only the text before the last "/" decides, ${example}`
      : `This cluster routes by the whole key. In one that is formed with --key-routing prefix, only the text before the last "/" decides, ${example}`;
  const [partitionId, otherPartitionId] = [node.partitionOf(key), node.partitionOf(otherKey)];
  return new KommanderError(
    `the keys of a transaction must be in one partition, but ${shownJson(key, 64)} is in ${partitionId} and ${shownJson(otherKey, 64)} in ${otherPartitionId}; nothing was written. ${advice}`,
    { code: 'CROSS_PARTITION', details: { key, partitionId, otherKey, otherPartitionId } },
  );
}
