// The operations on keys in a batch: gets, puts, deletes, and groups of writes.

import { errorFields } from '../../../base/http-errors.ts';
import {
  batchLimits,
  type Operation,
  type OperationOutcome,
} from '../../../client/protocol/batch.ts';
import { countAs } from '../../../http/batch.ts';
import type { Fields } from '../../../http/fields.ts';
import type { BatchOperations, BatchPart, HttpContext } from '../../../http/group.ts';
import {
  type CallerTiming,
  idempotentWriteOptions,
  scopedOptions,
} from '../../../http/idempotency.ts';
import type { RoutedCommit } from '../../../index.ts';
import { valueField } from '../watch/events.ts';
import { writeGroup } from './batch-groups.ts';
import { commandOf, parseGroup, parseOperation } from './batch-operations.ts';
import { lookUp, type SharedReads } from './batch-reads.ts';
import { type KeyState, keyNotFound, versionOf, writeKey } from './calls.ts';
import type { ServedKeys } from './state.ts';

interface Batch {
  readonly store: ServedKeys;
  readonly context: HttpContext;
  readonly reads: SharedReads;
  /** The partitions of the outcomes that are not sent yet. */
  readonly partitionIds: Set<number>;
  /** Bytes of all values in the answer. */
  valueBytes: number;
}

export function keyOperations(store: ServedKeys): BatchOperations {
  return {
    names: ['get', 'put', 'delete', 'group'],
    begin(context) {
      const partitionIds = new Set<number>();
      const batch: Batch = { store, context, reads: new Map(), partitionIds, valueBytes: 0 };
      return {
        run: (fields, part) => (fields.op === 'group' ? runGroup : runOne)(batch, fields, part),
        takeLeaders() {
          const leaders = store.leaders.hintsOf([...partitionIds]);
          partitionIds.clear();
          return leaders;
        },
      };
    },
  };
}

async function runGroup(batch: Batch, fields: Fields, part: BatchPart): Promise<OperationOutcome> {
  const group = parseGroup(fields);
  countAs(batch.context, part, group.writes.length);
  const outcome = await writeGroup(batch.store, batch.context.caller, group, part);
  if ('partition' in outcome) batch.partitionIds.add(outcome.partition);
  return { at: part.position, ...outcome };
}

async function runOne(batch: Batch, fields: Fields, part: BatchPart): Promise<OperationOutcome> {
  const operation = parseOperation(fields);
  const { op, key } = operation;
  batch.context.caller.check(op === 'get' ? 'read' : 'write', operation);
  const done = await (op === 'get'
    ? lookUp(batch.store, batch.reads, operation)
    : write(batch, operation, part));
  batch.partitionIds.add(done.partitionId);
  return 'stored' in done
    ? readOutcome(batch, key, done, part.position)
    : writeOutcome(key, done, part.position);
}

function write(
  { store, context }: Batch,
  operation: Operation,
  timing: CallerTiming,
): Promise<RoutedCommit> {
  const idempotency = idempotentWriteOptions(operation, store, timing);
  return writeKey(
    store,
    commandOf(operation),
    scopedOptions(context.caller, operation.key, idempotency),
  );
}

function writeOutcome(key: string, commit: RoutedCommit, at: number): OperationOutcome {
  const index = versionOf(key, commit);
  if (typeof index !== 'number') return { at, error: errorFields(index) };
  const { partitionId: partition, term, timestamp, repeated = false } = commit;
  return { at, partition, index, term, timestamp, repeated };
}

function readOutcome(
  batch: Batch,
  key: string,
  { partitionId: partition, stored }: KeyState,
  at: number,
): OperationOutcome {
  if (stored === undefined) return { at, error: errorFields(keyNotFound(key, partition)) };
  const { index, term, value, expiry } = stored;
  const availableBytes = Math.min(
    batchLimits.valueBytesMax,
    batchLimits.bytesMax - batch.valueBytes,
  );
  if (value.byteLength > availableBytes) return { at, tooLarge: true };
  batch.valueBytes += value.byteLength;
  const text = shortText(value);
  return text === undefined || expiry !== undefined
    ? { at, partition, index, term, ...expiry, ...valueField(value) }
    : { at, partition, index, term, value: text };
}

/**
 * Decodes a short value of printable ASCII, which saves the native calls of `valueField`. Undefined
 * for any other value.
 */
function shortText(value: Uint8Array): string | undefined {
  if (value.length > 64) return undefined;
  const codes: number[] = [];
  for (const code of value) {
    if (code < 0x20 || code > 0x7e) return undefined;
    codes.push(code);
  }
  return String.fromCharCode(...codes);
}
