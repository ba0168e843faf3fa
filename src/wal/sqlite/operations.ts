// What one batch changes in the tables of the SQLite store, and how the changes reach the worker
// thread: all bytes in one buffer and all numbers in another one, both of which are transferred. A
// structured clone would copy the whole buffers of which entries are a part, and transferring these
// buffers would take them away from every other holder of the entries.

import { assert, must } from '../../base/assert.ts';
import { ByteReader, utf8Bytes, utf8Text } from '../../base/bytes.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';

/**
 * The name of a statement (`store.ts`) and its parameters. Bytes are encoded records, or runs
 * (contiguous entries of one term).
 */
export type SqliteOperation =
  | readonly ['putRun', rowId: number, PartitionId, firstIndex: LogIndex, run: Uint8Array]
  /** Removes the entries from `endIndex` on from a run that begins below that index. */
  | readonly ['cutRun', rowId: number, endIndex: LogIndex]
  | readonly ['deleteRun', rowId: number]
  /** SQL's `null` keeps the old record. */
  | readonly [
      'putPartition',
      PartitionId,
      lastIndex: LogIndex,
      hardState: Uint8Array | null,
      compaction: Uint8Array | null,
    ]
  | readonly ['putBase', PartitionId, base: Uint8Array]
  | readonly ['putMetadata', name: string, value: Uint8Array]
  | readonly ['deleteMetadata', name: string]
  | readonly ['putMark', mark: Uint8Array];

export const operationNames: readonly SqliteOperation[0][] = [
  'putRun',
  'cutRun',
  'deleteRun',
  'putPartition',
  'putBase',
  'putMetadata',
  'deleteMetadata',
  'putMark',
];

/** Encoded operations. Both arrays have buffers of their own, which can be transferred. */
export interface PackedOperations {
  /**
   * For each operation: its position in `operationNames`, then a type and a number for each
   * parameter, then `end`.
   */
  readonly numbers: Float64Array<ArrayBuffer>;
  readonly bytes: Uint8Array<ArrayBuffer>;
}

/** The number after the type of a string or a blob is its length in `bytes`. */
const Type = { number: 0, null: 1, text: 2, blob: 3, end: 4 } as const;

export function packOperations(operations: readonly SqliteOperation[]): PackedOperations {
  const numbers: number[] = [];
  const chunks: Uint8Array[] = [];
  for (const [name, ...parameters] of operations) {
    numbers.push(operationNames.indexOf(name));
    for (const value of parameters) {
      if (value === null) numbers.push(Type.null, 0);
      else if (typeof value === 'number') numbers.push(Type.number, value);
      else {
        const chunk = typeof value === 'string' ? utf8Bytes(value) : value;
        numbers.push(chunk === value ? Type.blob : Type.text, chunk.byteLength);
        chunks.push(chunk);
      }
    }
    numbers.push(Type.end);
  }
  const bytes = new Uint8Array(chunks.reduce((sum, chunk) => sum + chunk.byteLength, 0));
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.byteLength;
  }
  return { numbers: Float64Array.from(numbers), bytes };
}

export function* unpackOperations(packed: PackedOperations): Generator<SqliteOperation> {
  const reader = new ByteReader(packed.bytes);
  let at = 0;
  const next = (): number => must(packed.numbers[at++], 'every operation has an end');
  while (at < packed.numbers.length) {
    const operation: unknown[] = [operationNames[next()]];
    for (let type = next(); type !== Type.end; type = next()) {
      const number = next();
      if (type === Type.blob) operation.push(reader.view(number));
      else if (type === Type.text) operation.push(utf8Text(reader.view(number)));
      else operation.push(type === Type.number ? number : null);
    }
    yield operation as unknown as SqliteOperation;
  }
  assert(reader.remaining === 0, 'all bytes belong to an operation');
}
