// The routes of the key-value store: reads and writes of one key, and listings.

import { must } from '../base/assert.ts';
import { decode, encode } from '../base/codec.ts';
import { KommanderError } from '../base/errors.ts';
import type { CommitResult, RoutedCommit, WriteOptions } from '../index.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type Answer, errorAnswer, jsonAnswer } from '../transport/http/answers.ts';
import { parseInteger, parseQuery } from '../transport/http/request-target.ts';
import type { RouteContext } from '../transport/http/route-server.ts';
import { parseIdempotency } from './http-idempotency.ts';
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
import type { KeyValueResult } from './key-value.ts';
import {
  commandEntryType,
  encodeCommand,
  type KeyValueCommand,
  keyValueLimits,
} from './key-value-command.ts';
import { requestCodec, valueCodec } from './key-value-requests.ts';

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
  const commit = await node.route(key).replicate(commandEntryType, encodeCommand(command), options);
  const repetition = commit.repeated ? { 'idempotent-replayed': 'true' } : {};
  return { ...commitAnswer(key, commit), headers: { ...leaderHeaders(node, key), ...repetition } };
}

function commitAnswer(key: string, commit: RoutedCommit): Answer {
  const { partitionId: partition, term, timestamp } = commit;
  const result = resultOf(commit);
  if (result.outcome === 'applied')
    return jsonAnswer(200, { partition, index: result.index, term, timestamp });
  if (result.outcome === 'notFound') return errorAnswer(keyNotFound(key, partition));
  const { presentIndex } = result;
  const message =
    presentIndex === 0
      ? 'the condition failed: there is no such key'
      : `the condition failed: the key's last write has index ${presentIndex}`;
  const details = { partitionId: partition, presentIndex };
  return errorAnswer(new KommanderError(message, { code: 'CONDITION_FAILED', details }));
}

/** What the state machine returned; `replicate` does not know its type. */
function resultOf(commit: CommitResult): KeyValueResult {
  const { result } = commit;
  const isResult = typeof result === 'object' && result !== null && 'outcome' in result;
  return must(
    isResult ? (result as KeyValueResult) : undefined,
    'the key-value machine returns a result for every command',
  );
}

export async function getValue(service: KeyValueService, context: RouteContext): Promise<Answer> {
  const { key, parameters } = parseKeyed(context, [...consistencyNames, 'forward']);
  const consistency = parseConsistency(parameters, 'linearizable');
  const forward = parseForward(parameters.forward);
  const request = encode(requestCodec, { kind: 'value', key });
  const options = { ...consistency, forward, signal: context.signal };
  const { partitionId: partition, answer } = await service.node.route(key).query(request, options);
  const stored = decode(valueCodec, answer);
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

function keyNotFound(key: string, partition: PartitionId): KommanderError {
  return new KommanderError('there is no such key', {
    code: 'KEY_NOT_FOUND',
    details: { key, partitionId: partition },
  });
}
