// What the HTTP API asks its node for one key, and what the result means: the same for a request and for an operation of a batch.

import { assert } from '../base/assert.ts';
import { decode, encodeShared } from '../base/codec.ts';
import { KommanderError } from '../base/errors.ts';
import type { KommanderNode, ReadOptions, RoutedCommit, WriteOptions } from '../index.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { KeyValueResult } from './key-value.ts';
import { commandEntryType, encodeCommand, type KeyValueCommand } from './key-value-command.ts';
import { requestCodec, valueCodec } from './key-value-requests.ts';
import type { StoredValue } from './stored-value.ts';

export function writeKey(
  node: KommanderNode,
  command: KeyValueCommand,
  options: WriteOptions,
): Promise<RoutedCommit> {
  return node.route(command.key).replicate(commandEntryType, encodeCommand(command), options);
}

export interface KeyState {
  readonly partitionId: PartitionId;
  /** Undefined if there is no such key. */
  readonly stored: StoredValue | undefined;
}

export async function queryKey(
  node: KommanderNode,
  key: string,
  options: ReadOptions,
): Promise<KeyState> {
  const request = encodeShared(requestCodec, { kind: 'value', key });
  const { partitionId, answer } = await node.route(key).query(request, options);
  return { partitionId, stored: decode(valueCodec, answer) };
}

/** The version that a write has given its key, or why the state machine has refused it. */
export function versionOf(key: string, commit: RoutedCommit): number | KommanderError {
  const { partitionId } = commit;
  const result = commit.result as KeyValueResult | undefined;
  assert(result?.outcome !== undefined, 'the key-value machine returns a result for every command');
  if (result.outcome === 'applied') return result.index;
  if (result.outcome === 'notFound') return keyNotFound(key, partitionId);
  const { presentIndex } = result;
  const message =
    presentIndex === 0
      ? 'the condition failed: there is no such key'
      : `the condition failed: the key's last write has index ${presentIndex}`;
  const details = { partitionId, presentIndex };
  return new KommanderError(message, { code: 'CONDITION_FAILED', details });
}

export function keyNotFound(key: string, partitionId: PartitionId): KommanderError {
  return new KommanderError('there is no such key', {
    code: 'KEY_NOT_FOUND',
    details: { key, partitionId },
  });
}
