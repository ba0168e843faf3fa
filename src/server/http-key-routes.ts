// The routes of the key-value store: reads and writes of one key, and listings.

import { must } from '../base/assert.ts';
import { decode, encode } from '../base/codec.ts';
import { KommanderError } from '../base/errors.ts';
import type { CommitResult } from '../index.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type Answer, jsonAnswer } from '../transport/http/answers.ts';
import { parseChoice, parseInteger, parseQuery } from '../transport/http/request-target.ts';
import type { RouteContext } from '../transport/http/route-server.ts';
import { parseForward, parseIfIndex, parseKeyed } from './http-key-parameters.ts';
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
  const { key, parameters } = parseKeyed(context, ['if-index', 'forward']);
  const ifIndex = parseIfIndex(parameters['if-index']);
  const forward = parseForward(parameters.forward);
  const value = await context.readBody(keyValueLimits.valueBytesMax);
  const command: KeyValueCommand = { operation: 'put', key, value, ifIndex };
  return await writeCommand(service, command, { forward, signal: context.signal });
}

export async function deleteValue(
  service: KeyValueService,
  context: RouteContext,
): Promise<Answer> {
  const { key, parameters } = parseKeyed(context, ['if-index', 'forward']);
  const ifIndex = parseIfIndex(parameters['if-index']);
  const forward = parseForward(parameters.forward);
  const command: KeyValueCommand = { operation: 'delete', key, ifIndex };
  return await writeCommand(service, command, { forward, signal: context.signal });
}

async function writeCommand(
  service: KeyValueService,
  command: KeyValueCommand,
  options: { readonly forward: boolean; readonly signal: AbortSignal },
): Promise<Answer> {
  const data = encodeCommand(command);
  const commit = await service.node.route(command.key).replicate(commandEntryType, data, options);
  const { partitionId: partition, term, timestamp } = commit;
  const result = resultOf(commit);
  if (result.outcome === 'notFound') throw keyNotFound(command.key, partition);
  if (result.outcome === 'conditionFailed') {
    const { presentIndex } = result;
    throw new KommanderError(
      presentIndex === 0
        ? 'the condition failed: there is no such key'
        : `the condition failed: the key's last write has index ${presentIndex}`,
      { code: 'CONDITION_FAILED', details: { partitionId: partition, presentIndex } },
    );
  }
  return jsonAnswer(200, { partition, index: result.index, term, timestamp });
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
  const { key, parameters } = parseKeyed(context, ['consistency', 'forward']);
  const consistency =
    parseChoice('consistency', parameters.consistency, ['linearizable', 'local']) ?? 'linearizable';
  const forward = parseForward(parameters.forward);
  const request = encode(requestCodec, { kind: 'value', key });
  const options = { consistency, forward, signal: context.signal };
  const { partitionId: partition, answer } = await service.node.route(key).query(request, options);
  const stored = decode(valueCodec, answer);
  if (stored === undefined) throw keyNotFound(key, partition);
  return {
    status: 200,
    headers: {
      'kommander-partition': partition,
      'kommander-index': stored.index,
      'kommander-term': stored.term,
    },
    body: stored.value,
  };
}

export async function listKeys(service: KeyValueService, context: RouteContext): Promise<Answer> {
  const query = parseQuery(context.query, ['prefix', 'after', 'limit']);
  const range = { min: 1, max: listedKeysMax };
  const limit = parseInteger('limit', query.limit, range) ?? listedKeysDefault;
  const { prefix = '', after } = query;
  const selection = { prefix, after, limit: limit + 1 };
  const listed = await listAllKeys(service.node, selection, context.signal);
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
