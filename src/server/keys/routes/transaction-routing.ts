// Routes a transaction to the one partition that has all its keys. Every split or merge raises a
// partition's range version. The write is conditional on the range version at which the keys were
// found together, so a split cannot come between that check and the log. If the keys are now in
// different partitions, a retry still gets the result of its first attempt.

import { encode } from '../../../base/codec.ts';
import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import type { KommanderNode, RoutedCommit, WriteOptions } from '../../../index.ts';
import { extendedCommandCodec, keysOf, type Transaction } from '../store/extended-command.ts';
import { movesMax, tooManyMovesError } from '../store/key-partitions.ts';
import { queryKey } from './calls.ts';
import { acceptsExtendedCommands, writeWithLifetimes } from './extended-writes.ts';
import { withSession } from './own-sessions.ts';
import type { KeyWriter } from './state.ts';

/** @throws CROSS_PARTITION, and as `writeWithLifetimes` */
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
  const [key = '', ...otherKeys] = keysOf(transaction);
  const currentRangeVersion = (): number =>
    writer.leaders.ranges().get(node.partitionOf(key))?.rangeVersion ?? 0;
  return withSession(writer, options, async (sessionOptions) => {
    for (let attempt = 0; attempt < movesMax; attempt++) {
      const [partitionId, rangeVersion] = [node.partitionOf(key), currentRangeVersion()];
      const keyElsewhere = otherKeys.find((other) => node.partitionOf(other) !== partitionId);
      // Keys in two partitions are an error, unless an earlier attempt committed before a split.
      // That is possible only if the range has changed, and the partition already accepts
      // transactions (it has switched to version 2 of the state machine).
      if (
        keyElsewhere === undefined ||
        (mayBeRetry && rangeVersion > 0 && (await acceptsExtendedCommands(writer, key, options)))
      ) {
        // If the keys are apart, pass an outdated range version on purpose: the leader then writes
        // nothing, and returns only the cached result of an earlier attempt, if there is one.
        const pinnedOptions = {
          ...sessionOptions,
          ifRangeVersion: keyElsewhere === undefined ? rangeVersion : rangeVersion - 1,
        };
        const command = { key, data, lifetimes: keyElsewhere === undefined ? lifetimes : [] };
        const commit = await writeWithLifetimes(writer, command, pinnedOptions).catch(
          ignoreOutdatedRange,
        );
        if (commit !== undefined) return commit;
      } else {
        // This read brings the node's map up to date, in case that it has missed a merge.
        await queryKey(node, key, options.signal ? { signal: options.signal } : {});
      }
      if (keyElsewhere !== undefined && currentRangeVersion() === rangeVersion)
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
