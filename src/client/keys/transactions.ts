// Transactions and deletes of ranges: writes with a request of their own, which take effect once.
// The server checks a transaction, so a misspelt field is sent as it is, and refused there.

import { invalidArgument } from '../../base/errors.ts';
import { isObject } from '../../base/plain-object.ts';
import type {
  DeleteRangeOptions,
  StepResult,
  Transacted,
  Transaction,
  TransactionOptions,
} from '../api.ts';
import { whenAdmitted } from '../core/admission.ts';
import { checkOptions, transactionRules } from '../core/arguments.ts';
import type { Request } from '../core/attempts.ts';
import { callServers } from '../core/call-attempts.ts';
import type { Reply } from '../core/request-transport.ts';
import { base64Of, idempotencyHeaders, inSession, type Writer } from '../core/sessions.ts';
import { bytesIn, type Fields, fieldsIn, withText } from '../protocol/answers.ts';
import { type Query, queryOf, unboundedDelete } from '../protocol/paths.ts';
import { deleteRangeRules } from './options.ts';

export async function transact(
  writer: Writer,
  transaction: Transaction,
  options: TransactionOptions,
): Promise<Transacted> {
  checkOptions(options, transactionRules);
  if (typeof transaction !== 'object' || transaction === null)
    throw invalidArgument('transaction', 'the transaction must be an object');
  const lists = Object.entries(transaction).map(([name, list]: [string, unknown]) => [
    name,
    Array.isArray(list) ? list.map(jsonOfItem) : list,
  ]);
  const body = JSON.stringify(Object.fromEntries(lists));
  const first = transaction.conditions?.[0] ?? transaction.success?.[0];
  const key = typeof first?.key === 'string' ? first.key : undefined;
  const request = { method: 'POST', body, key, take: transactedIn } as const;
  return await whenAdmitted(writer, 'keys', options, (limits) => {
    const call = (id: string, sequence?: number): Promise<Transacted> =>
      callServers(
        writer,
        { ...request, ...idempotentRequestFields('/v1/transaction', {}, id, sequence) },
        limits,
      );
    const { idempotencyKey } = options;
    return idempotencyKey === undefined ? inSession(writer, call) : call(idempotencyKey);
  });
}

/** Each request is a call of its own, which deletes a bounded number of keys. */
export async function deleteRange(
  writer: Writer,
  options: DeleteRangeOptions,
): Promise<{ readonly deleted: number }> {
  checkOptions(options, deleteRangeRules);
  const { prefix, from, before, all, onProgress } = options;
  const problem = unboundedDelete(options, (name) => (name === 'all' ? 'all: true' : name));
  if (problem !== undefined) throw invalidArgument('options', `nothing was deleted: ${problem}`);
  let deleted = 0;
  let cursor: number | undefined;
  do {
    const query = { prefix, from, before, all: all ? 'true' : undefined, cursor };
    const part = await inSession(writer, (id, sequence) =>
      callServers(
        writer,
        {
          method: 'DELETE',
          take: deletedIn,
          ...idempotentRequestFields('/v1/kv', query, id, sequence),
        },
        options,
      ),
    );
    deleted += part.deleted;
    cursor = part.cursor;
    onProgress?.({ deleted });
  } while (cursor !== undefined);
  return { deleted };
}

function idempotentRequestFields(
  path: string,
  query: Query,
  idempotencyKey: string,
  sequence: number | undefined,
): Pick<Request<never>, 'path' | 'headers' | 'isWrite'> {
  return {
    path: (ageMs) => path + queryOf({ ...query, 'idempotency-age-ms': ageMs }),
    headers: () => idempotencyHeaders(idempotencyKey, sequence),
    isWrite: true,
  };
}

function jsonOfItem(item: unknown): unknown {
  if (!isObject(item) || !(item.value instanceof Uint8Array)) return item;
  return { ...item, value: undefined, valueBase64: base64Of(item.value) };
}

async function transactedIn(reply: Reply): Promise<Transacted | undefined> {
  const { results, ...head } = fieldsIn(await reply.text());
  if (!Array.isArray(results)) return undefined;
  const repeated = reply.headers.get('idempotent-replayed') !== null;
  return { ...(head as Omit<Transacted, 'results'>), repeated, results: results.map(resultOf) };
}

function resultOf({ value, valueBase64, ...rest }: Fields): StepResult {
  const bytes = (value ?? valueBase64) === undefined ? undefined : bytesIn({ value, valueBase64 });
  return { ...(rest as object as StepResult), ...(bytes && withText(bytes)) };
}

async function deletedIn(
  reply: Reply,
): Promise<{ deleted: number; cursor: number | undefined } | undefined> {
  const { deleted, cursor } = fieldsIn(await reply.text());
  if (typeof deleted !== 'number') return undefined;
  return { deleted, cursor: typeof cursor === 'number' ? cursor : undefined };
}
