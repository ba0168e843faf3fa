// The routes of the key-value store: reads and writes of one key.

import { expiryHeaders } from '../../../client/protocol/lifetimes.ts';
import type { HttpContext } from '../../../http/group.ts';
import { parseIdempotency, scopedOptions } from '../../../http/idempotency.ts';
import { consistencyNames, parseConsistency, parseForward } from '../../../http/parameters.ts';
import type { WriteOptions } from '../../../index.ts';
import {
  errorAnswer,
  falsePrecondition,
  type HttpAnswer,
  type Preconditions,
  parsePreconditions,
} from '../../../net/index.ts';
import { type KeyValueCommand, keyValueLimits, type PutCommand } from '../store/command.ts';
import { conditionFailed, keyNotFound, queryKey, versionOf, writeKey } from './calls.ts';
import { etagOf, writeConditionally } from './conditional-writes.ts';
import { parseIfIndex, parseKeyed, parseLifetime } from './parameters.ts';
import type { ServedKeys } from './state.ts';

/** The preconditions and options that a request gives for a write. */
interface WriteSettings {
  readonly preconditions: Preconditions | undefined;
  readonly options: WriteOptions;
}

const writeNames = ['if-index', 'forward', 'idempotency-age-ms'] as const;
const putNames = [...writeNames, 'ttl-ms', 'lease'] as const;

export async function putValue(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  const { key, ifIndex, lifetime, settings } = parseWrite(store, context, putNames);
  const value = await context.readBody(keyValueLimits.valueBytesMax, 'value');
  return await writeCommand(store, { operation: 'put', key, value, ifIndex, lifetime }, settings);
}

export async function deleteValue(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  const { key, ifIndex, settings } = parseWrite(store, context, writeNames);
  return await writeCommand(store, { operation: 'delete', key, ifIndex }, settings);
}

function parseWrite(
  store: ServedKeys,
  context: HttpContext,
  names: readonly (typeof putNames)[number][],
): Pick<PutCommand, 'key' | 'ifIndex' | 'lifetime'> & { readonly settings: WriteSettings } {
  const { key, parameters } = parseKeyed(context, names);
  context.caller.check('write', { key });
  const idempotency = parseIdempotency(context, parameters['idempotency-age-ms'], store);
  const options = {
    forward: parseForward(parameters.forward),
    signal: context.signal,
    ...scopedOptions(context.caller, key, idempotency),
  };
  const settings = { preconditions: parsePreconditions(context.headers), options };
  return {
    key,
    ifIndex: parseIfIndex(parameters['if-index']),
    lifetime: parseLifetime(parameters),
    settings,
  };
}

async function writeCommand(
  store: ServedKeys,
  command: KeyValueCommand,
  { preconditions, options }: WriteSettings,
): Promise<HttpAnswer> {
  const { node } = store;
  const { key, operation, ifIndex } = command;
  const commit = await (preconditions === undefined
    ? writeKey(store, command, options)
    : writeConditionally(store, { command, preconditions, options }));
  const { partitionId: partition, term, timestamp, repeated } = commit;
  const leaderHeaders = store.leaders.headersOf(node.partitionOf(key));
  const headers = repeated ? { ...leaderHeaders, 'idempotent-replayed': 'true' } : leaderHeaders;
  // The key's new version, or the error with which the state machine has refused the write.
  const index = versionOf(key, commit);
  if (typeof index !== 'number') {
    // Deleting a missing key is 404 even with `If-Match`: preconditions are ignored where the
    // request would fail without them (RFC 9110 §13.2.1).
    const isAbsent = operation === 'delete' && !ifIndex && index.details.presentIndex === 0;
    return { ...errorAnswer(isAbsent ? keyNotFound(key, partition) : index), headers };
  }
  return {
    status: 200,
    headers: operation === 'put' ? { etag: etagOf(index), ...headers } : headers,
    body: `${JSON.stringify({ partition, index, term, timestamp })}\n`,
  };
}

export async function getValue(store: ServedKeys, context: HttpContext): Promise<HttpAnswer> {
  const { key, parameters } = parseKeyed(context, [...consistencyNames, 'forward']);
  context.caller.check('read', { key });
  const consistency = parseConsistency(parameters);
  const forward = parseForward(parameters.forward);
  const options = { forward, signal: context.signal, ...consistency };
  const preconditions = parsePreconditions(context.headers);
  const { partitionId: partition, stored } = await queryKey(store.node, key, options);
  const headers = store.leaders.headersOf(store.node.partitionOf(key));
  if (stored === undefined) return { ...errorAnswer(keyNotFound(key, partition)), headers };
  const etag = etagOf(stored.index);
  const failed = preconditions && falsePrecondition(preconditions, { etag });
  if (failed === 'If-Match')
    return { ...errorAnswer(conditionFailed(partition, stored.index)), headers };
  return {
    status: failed ? 304 : 200,
    headers: {
      etag,
      'kommander-partition': partition,
      'kommander-index': stored.index,
      'kommander-term': stored.term,
      ...(stored.expiry && expiryHeaders(stored.expiry)),
      ...headers,
    },
    body: failed ? '' : stored.value,
  };
}
