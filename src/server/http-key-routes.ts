// The routes of the key-value store: reads and writes of one key, and listings.

import type { WriteOptions } from '../index.ts';
import { type Answer, errorAnswer, jsonAnswer } from '../transport/http/answers.ts';
import { parseInteger, parseQuery } from '../transport/http/request-target.ts';
import type { RouteContext } from '../transport/http/route-server.ts';
import { parseIdempotency } from './http-idempotency.ts';
import { keyNotFound, queryKey, versionOf, writeKey } from './http-key-calls.ts';
import {
  consistencyNames,
  parseConsistency,
  parseForward,
  parseIfIndex,
  parseKeyed,
} from './http-key-parameters.ts';
import { leaderHeaders } from './http-leaders.ts';
import { listedKeysDefault, listedKeysMax } from './http-limits.ts';
import type { KeyValueService } from './http-service.ts';
import { listAllKeys } from './key-listing.ts';
import { type KeyValueCommand, keyValueLimits } from './key-value-command.ts';

export async function putValue(service: KeyValueService, context: RouteContext): Promise<Answer> {
  const { key, ifIndex, options } = writeOf(service, context);
  const value = await context.readBody(keyValueLimits.valueBytesMax);
  return await writeCommand(service, { operation: 'put', key, value, ifIndex }, options);
}

export async function deleteValue(
  service: KeyValueService,
  context: RouteContext,
): Promise<Answer> {
  const { key, ifIndex, options } = writeOf(service, context);
  return await writeCommand(service, { operation: 'delete', key, ifIndex }, options);
}

function writeOf(
  { sessionMs }: KeyValueService,
  context: RouteContext,
): Pick<KeyValueCommand, 'key' | 'ifIndex'> & { readonly options: WriteOptions } {
  const { key, parameters } = parseKeyed(context, ['if-index', 'forward', 'idempotency-age-ms']);
  const options = {
    forward: parseForward(parameters.forward),
    signal: context.signal,
    ...parseIdempotency(context.headers, parameters['idempotency-age-ms'], sessionMs),
  };
  return { key, ifIndex: parseIfIndex(parameters['if-index']), options };
}

async function writeCommand(
  { node }: KeyValueService,
  command: KeyValueCommand,
  options: WriteOptions,
): Promise<Answer> {
  const { key } = command;
  const commit = await writeKey(node, command, options);
  const { partitionId: partition, term, timestamp, repeated } = commit;
  const hints = leaderHeaders(node, key);
  const headers = repeated ? { ...hints, 'idempotent-replayed': 'true' } : hints;
  const index = versionOf(key, commit);
  if (typeof index !== 'number') return { ...errorAnswer(index), headers };
  return {
    status: 200,
    headers,
    body: `${JSON.stringify({ partition, index, term, timestamp })}\n`,
  };
}

export async function getValue(service: KeyValueService, context: RouteContext): Promise<Answer> {
  const { key, parameters } = parseKeyed(context, [...consistencyNames, 'forward']);
  const consistency = parseConsistency(parameters, 'linearizable');
  const forward = parseForward(parameters.forward);
  const options = { forward, signal: context.signal, ...consistency };
  const { partitionId: partition, stored } = await queryKey(service.node, key, options);
  const headers = leaderHeaders(service.node, key);
  if (stored === undefined) return { ...errorAnswer(keyNotFound(key, partition)), headers };
  return {
    status: 200,
    headers: {
      'kommander-partition': partition,
      'kommander-index': stored.index,
      'kommander-term': stored.term,
      ...headers,
    },
    body: stored.value,
  };
}

export async function listKeys(service: KeyValueService, context: RouteContext): Promise<Answer> {
  const query = parseQuery(context.query, ['prefix', 'after', 'limit', ...consistencyNames]);
  const range = { min: 1, max: listedKeysMax };
  const limit = parseInteger('limit', query.limit, range) ?? listedKeysDefault;
  const { prefix = '', after } = query;
  const selection = { prefix, after, limit: limit + 1 };
  const read = { ...parseConsistency(query, 'local'), signal: context.signal };
  const listed = await listAllKeys(service.node, selection, read);
  const keys = listed.slice(0, limit).map(({ key, partitionId, index, term, valueBytes }) => ({
    key,
    partition: partitionId,
    index,
    term,
    bytes: valueBytes,
  }));
  return jsonAnswer(200, { keys, truncated: listed.length > limit });
}
