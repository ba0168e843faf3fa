// Makes the marks by which a cluster recognises its own continuous backup, which is a chain of
// numbered records. A mark has the number and a digest of the last record that the cluster has
// written to a destination (its `place`). Pure functions.

import { crc32 } from 'node:zlib';
import { assert } from '../base/assert.ts';
import type { BackupRecord } from './format.ts';
import type { Mark } from './memory.ts';

/**
 * How many destinations have a mark: the present one, and former ones to which a cluster may go
 * back.
 */
const destinationsMax = 8;
/** If this many of the newest records are damaged, the backup cannot be recognised. */
const digestsMax = 8;
/** To check that a record larger than this exists, a listing is used instead of fetching it. */
export const markLimits = { smallBytesMax: 262_144 } as const;

/** @param record must include its `logs`, so a `Head`, whose `logs` are empty, will not do */
export function markOf(place: string, record: BackupRecord): Mark {
  const { sequence, timeMs, logs } = record;
  const byteLength = logs.reduce((sum, { runs }) => sum + runs.byteLength, 0);
  const isLarge = byteLength > markLimits.smallBytesMax;
  return { place, sequence, timeMs, digests: [digestOf(record)], isLarge };
}

/**
 * A checksum against accidents, not a signature. `tails` has the checksum of each log's last entry.
 */
function digestOf({ clusterId, writtenMs, runMs, layout, timeMs, tails }: BackupRecord): number {
  const ends = tails.map(({ index, checksum }) => `${index}:${checksum}`);
  return crc32([clusterId, writtenMs, runMs, layout, timeMs, ...ends].join(' '));
}

/** Whether this is the record of the mark, or one of the few before it. */
export function matchesMark(mark: Mark, record: BackupRecord): boolean {
  return mark.digests[mark.sequence - record.sequence] === digestOf(record);
}

/**
 * Puts `mark` first, and removes the former mark of the same destination. The new mark takes over
 * the former one's digests of the records just before it.
 */
export function withMark(marks: readonly Mark[], mark: Mark): readonly Mark[] {
  assert(mark.digests.length === 1, 'the mark is that of one record');
  const formerMark = marks.find(({ place }) => place === mark.place);
  const distance = mark.sequence - (formerMark?.sequence ?? -Infinity);
  // Digests are newest first. At distance 0 (the same record) the first is a duplicate, at
  // distance 1 all are kept, and after a larger jump they would not be consecutive.
  const earlierDigests =
    formerMark !== undefined && distance <= 1 ? formerMark.digests.slice(1 - distance) : [];
  const digests = [...mark.digests, ...earlierDigests].slice(0, digestsMax);
  return [{ ...mark, digests }, ...marks.filter((each) => each !== formerMark)].slice(
    0,
    destinationsMax,
  );
}
