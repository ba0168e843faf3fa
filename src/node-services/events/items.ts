// Converts the records of a service's event journal into the items that subscribers get. A record
// is an event or a refused command. When a record that a consumer failed to handle is retried, the
// retry is a new record, whose field `again` holds the original's id and time. Subscribers get
// those.

import { type SpanRange, type Spans, spanAt } from '../../base/hash-spans.ts';
import { deserializeCause } from '../../services/commands/kept-cause.ts';
import { decodeValue } from '../../services/service/formats.ts';
import type { JournalRecord } from '../../services/service/store.ts';
import type { ServiceAccess } from '../calls/service-access.ts';

/**
 * Returns a record's id, and the hash under which a subscription's cursor tracks it: a cursor has a
 * journal position for every key hash. The second parameter is the page (batch of records) that
 * contained the record; `range` is the range of hashes for which the page was read.
 */
export function hashAndIdOf(
  { keys }: ServiceAccess,
  { range, origins }: { readonly range: SpanRange; readonly origins: Spans },
  { key, position, again }: JournalRecord,
): { readonly hash: number; readonly id: string } {
  const keyHash = keys.hashOf(key);
  // A command that was sent to a partition by number may have a key outside the partition's range.
  // Its record is tracked under the nearest hash of the range.
  const hash = Math.min(Math.max(keyHash, range.fromHash), range.endHash - 1);
  // A position is unique only within one history of the journal. So the id begins with the origin,
  // the number that identifies that history for this hash (`cursor.ts`).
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
