// Makes the marks by which a cluster recognises its own records. Pure functions.

import { crc32 } from 'node:zlib';
import { assert } from '../base/assert.ts';
import type { BackupRecord } from './format.ts';
import type { Mark } from './memory.ts';

/** Former places to which a cluster can go back, with the present one. */
const placesMax = 8;
/** If this many of the newest records are damaged, the backup cannot be recognised. */
const digestsMax = 8;
/** A larger record is looked for in a listing, and not fetched. */
export const markLimits = { smallBytesMax: 262_144 } as const;

/** The mark of a record that has its entries. */
export function markOf(place: string, record: BackupRecord): Mark {
  const { sequence, timeMs, logs } = record;
  const byteLength = logs.reduce((sum, { runs }) => sum + runs.byteLength, 0);
  const isLarge = byteLength > markLimits.smallBytesMax;
  return { place, sequence, timeMs, digests: [digestOf(record)], isLarge };
}

/** It tells accidents apart, and is no signature. The tails stand for the entries. */
function digestOf({ clusterId, writtenMs, runMs, layout, timeMs, tails }: BackupRecord): number {
  const ends = tails.map(({ index, checksum }) => `${index}:${checksum}`);
  return crc32([clusterId, writtenMs, runMs, layout, timeMs, ...ends].join(' '));
}

/** Whether this is the record of the mark, or one of the few before it. */
export function isMarked(mark: Mark, record: BackupRecord): boolean {
  return mark.digests[mark.sequence - record.sequence] === digestOf(record);
}

/** Makes `mark` the present one. */
export function withMark(marks: readonly Mark[], mark: Mark): readonly Mark[] {
  assert(mark.digests.length === 1, 'the mark is that of one record');
  const former = marks.find(({ place }) => place === mark.place);
  const distance = mark.sequence - (former?.sequence ?? -Infinity);
  const earlier = former !== undefined && distance <= 1 ? former.digests.slice(1 - distance) : [];
  const digests = [...mark.digests, ...earlier].slice(0, digestsMax);
  return [{ ...mark, digests }, ...marks.filter((each) => each !== former)].slice(0, placesMax);
}
