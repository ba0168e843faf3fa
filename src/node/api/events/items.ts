// Converts the records of a service's event journal into the items that subscribers get. A record
// with `again` is the retry of a failed record, and keeps the original's id and time.

import { type SpanRange, type Spans, spanAt } from '../../../base/hash-spans.ts';
import { deserializeCause } from '../../../services/commands/kept-cause.ts';
import { decodeValue } from '../../../services/service/formats.ts';
import type { JournalRecord } from '../../../services/service/store.ts';
import type { ServiceAccess } from '../routing/service-access.ts';

/** The hash under which a record of the page is read, and the id of that record. */
export function hashAndIdOf(
  { keys }: ServiceAccess,
  { range, origins }: { readonly range: SpanRange; readonly origins: Spans },
  { key, position, again }: JournalRecord,
): { readonly hash: number; readonly id: string } {
  const keyHash = keys.hashOf(key);
  // A command that was sent to a partition by number may have a key outside the partition's range.
  // Its record is read under the nearest hash of the range.
  const hash = Math.min(Math.max(keyHash, range.fromHash), range.endHash - 1);
  // The origin identifies the history of the journal to which the position belongs (`cursor.ts`).
  const idParts = [spanAt(origins, hash).value, keyHash, position];
  return { hash, id: again?.id ?? idParts.map((it) => it.toString(36)).join('-') };
}

export function contentOf(record: Omit<JournalRecord, 'position'>, id: string): object {
  const { kind, name, key, data } = record;
  const { timeMs } = record.again ?? record;
  if (kind === 'event') return { event: { name, data: decodeValue(data), key, timeMs, id } };
  const [input, refusal, details] = decodeValue(data) as [string, string, unknown];
  const refusedCommand = {
    command: name,
    input: decodeValue(input),
    refusal,
    details: deserializeCause(details),
  };
  return { refused: { ...refusedCommand, key, timeMs, id } };
}
