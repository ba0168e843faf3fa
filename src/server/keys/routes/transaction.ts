// The route of transactions: who may run one, and the JSON of its result.

import { KommanderError } from '../../../base/errors.ts';
import type { HttpContext } from '../../../http/group.ts';
import { parseIdempotency, scopedOptions } from '../../../http/idempotency.ts';
import type { RoutedCommit } from '../../../index.ts';
import { type HttpAnswer, jsonAnswer, jsonOf, parseQuery } from '../../../net/index.ts';
import { keysOf, type Transaction } from '../store/extended-command.ts';
import { readBytesMax, type TransactionResult } from '../store/transaction.ts';
import { valueField } from '../watch/events.ts';
import { transactionBytesMax } from './limits.ts';
import type { ServedKeys } from './state.ts';
import { parseTransaction } from './transaction-body.ts';
import { commitTransaction } from './transaction-routing.ts';

export async function runTransaction(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  const { node } = store;
  const { caller, signal } = context;
  const query = parseQuery(context.query, ['idempotency-age-ms']);
  const idempotency = parseIdempotency(context, query['idempotency-age-ms'], store);
  const transaction = parseTransaction(jsonOf(await context.readBody(transactionBytesMax)));
  const keys = keysOf(transaction);
  const writes = [...transaction.success, ...transaction.failure].filter(
    ({ kind }) => kind !== 'get',
  );
  for (const { key } of writes) caller.check('write', { key });
  for (const key of keys) caller.check('read', { key });
  const [firstKey = ''] = keys;
  const options = scopedOptions(caller, writes[0]?.key ?? firstKey, { ...idempotency, signal });
  const commit = await commitTransaction(store, transaction, options);
  const isReplayed = commit.repeated === true && idempotency.idempotencyKey !== undefined;
  return {
    ...jsonAnswer(200, transactedJson(transaction, commit)),
    headers: {
      ...store.leaders.headersOf(node.partitionOf(firstKey)),
      ...(isReplayed && { 'idempotent-replayed': 'true' }),
    },
  };
}

/** @throws READS_TOO_LARGE */
function transactedJson({ success, failure }: Transaction, commit: RoutedCommit): object {
  const { partitionId: partition, term, timestamp } = commit;
  const result = commit.result as TransactionResult;
  if (result.outcome === 'tooLarge') {
    throw new KommanderError(
      `the transaction reads more than ${readBytesMax} bytes of values; nothing was written. Read them before, and compare their indexes`,
      { code: 'READS_TOO_LARGE', details: { bytes: result.bytes, bytesMax: readBytesMax } },
    );
  }
  const succeeded = result.outcome === 'succeeded';
  const results = (succeeded ? success : failure).map(({ kind: op, key }, at) => {
    const { index = result.index, value, expiry } = result.found[at] ?? {};
    const fields = value === undefined ? undefined : valueField(Buffer.from(value, 'base64'));
    return { op, key, index, ...expiry, ...fields };
  });
  return { succeeded, partition, index: result.index, term, timestamp, results };
}
