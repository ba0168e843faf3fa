// Reads and writes one key through the node, and interprets the result. Single HTTP requests and
// the operations of a batch share this code. To hold a key means to take a lock on it that is local
// to this node (`withKeyHeld`).

import { assert } from '../../../base/assert.ts';
import { decode, encodeShared } from '../../../base/codec.ts';
import { KommanderError } from '../../../base/errors.ts';
import type {
  KommanderNode,
  PartitionId,
  ReadOptions,
  RoutedCommit,
  WriteOptions,
} from '../../../index.ts';
import { commandEntryType, type KeyValueCommand } from '../store/command.ts';
import { encodeWrite } from '../store/extended-command.ts';
import type { KeyValueResult } from '../store/machine.ts';
import { requestCodec, valueCodec } from '../store/requests.ts';
import type { FoundValue } from '../store/stored-value.ts';
import { writeWithLifetimes } from './extended-writes.ts';
import type { KeyWriter } from './state.ts';

export function writeKey(
  writer: KeyWriter,
  command: KeyValueCommand,
  options: WriteOptions,
): Promise<RoutedCommit> {
  const released = writer.heldKeys.get(command.key);
  if (released === undefined) return writeHeldKey(writer, command, options);
  return released.then(() => writeHeldKey(writer, command, options));
}

/** Resolves when the present holders of these keys are done; undefined if there are none. */
export function whenKeysReleased(
  writer: KeyWriter,
  keys: readonly string[],
): Promise<unknown> | undefined {
  const { heldKeys } = writer;
  if (heldKeys.size === 0 || !keys.some((key) => heldKeys.has(key))) return undefined;
  return Promise.all(keys.flatMap((key) => heldKeys.get(key) ?? []));
}

/**
 * Holds back this node's other writes of a key during `work` (a local lock), so that a busy key
 * does not starve a write of several steps. Correctness does not depend on the hold: other nodes
 * write meanwhile.
 */
export async function withKeyHeld<Result>(
  writer: KeyWriter,
  key: string,
  work: () => Promise<Result>,
): Promise<Result> {
  const { heldKeys } = writer;
  const result = Promise.resolve(heldKeys.get(key)).then(work);
  const released = Promise.allSettled([result]);
  heldKeys.set(key, released);
  await released;
  if (heldKeys.get(key) === released) heldKeys.delete(key);
  return await result;
}

/** As `writeKey`, for the holder of the key. */
export function writeHeldKey(
  writer: KeyWriter,
  command: KeyValueCommand,
  options: WriteOptions,
): Promise<RoutedCommit> {
  const { key, lifetime } = command;
  const data = encodeWrite(command);
  if (lifetime === undefined)
    return writer.node.route(key).replicate(commandEntryType, data, options);
  return writeWithLifetimes(writer, { key, data, lifetimes: [lifetime] }, options);
}

export interface KeyState {
  readonly partitionId: PartitionId;
  /** Undefined if there is no such key. */
  readonly stored: FoundValue | undefined;
}

export async function queryKey(
  node: KommanderNode,
  key: string,
  options: ReadOptions,
): Promise<KeyState> {
  const request = encodeShared(requestCodec, { kind: 'value', key });
  const { partitionId, answer } = await node.route(key).query(request, options);
  const stored = decode(valueCodec, answer);
  if (stored === undefined && isLocalReadWhileForming(node, options))
    return await queryKey(node, key, { ...options, consistency: 'linearizable' });
  return { partitionId, stored };
}

/**
 * Whether a local read has found nothing only because the node has no cluster yet, perhaps after
 * the loss of its disk. A linearizable read then fails with an error that says whom the node waits
 * for.
 */
export function isLocalReadWhileForming(
  node: KommanderNode,
  { consistency }: ReadOptions,
): boolean {
  return consistency === 'local' && node.status({ limit: 0 }).state === 'forming';
}

/** The version that a write has given its key, or why the state machine has refused it. */
export function versionOf(
  key: string,
  commit: Pick<RoutedCommit, 'partitionId' | 'result'>,
): number | KommanderError {
  const { partitionId } = commit;
  const result = commit.result as KeyValueResult | undefined;
  assert(result?.outcome !== undefined, 'the key-value machine returns a result for every command');
  if (result.outcome === 'applied') return result.index;
  if (result.outcome === 'notFound') return keyNotFound(key, partitionId);
  return conditionFailed(partitionId, result.presentIndex);
}

/** @param presentIndex 0: there is no such key */
export function conditionFailed(partitionId: PartitionId, presentIndex: number): KommanderError {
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
