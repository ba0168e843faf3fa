// A cluster recognises its last few records in each of its last few destinations, and no others.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sampleRecord } from '../../test/support/sample-backup.ts';
import type { BackupRecord } from './format.ts';
import { markLimits, markOf, matchesMark, withMark } from './marks.ts';
import type { Mark } from './memory.ts';

const recordAt = (sequence: number): BackupRecord => ({
  ...sampleRecord,
  sequence,
  runMs: sequence,
});

function marksAfter(sequences: readonly number[], place = 'here', marks: readonly Mark[] = []) {
  return sequences.reduce((all, each) => withMark(all, markOf(place, recordAt(each))), marks);
}

/** Which of the first twenty records the present mark recognises. */
function recognised([mark]: readonly Mark[]): number[] {
  const sequences = Array.from({ length: 20 }, (_, at) => at + 1);
  return sequences.filter((each) => mark !== undefined && matchesMark(mark, recordAt(each)));
}

test('a mark keeps its value, because disks and earlier releases have it', () => {
  assert.deepEqual(markOf('here', sampleRecord), {
    ...{ place: 'here', sequence: 5, timeMs: 60, isLarge: false },
    digests: [2_962_063_359],
  });
});

test('a record with the same number but other entries is not the marked one', () => {
  const mark = markOf('here', sampleRecord);
  const tails = sampleRecord.tails.map((tail) => ({ ...tail, checksum: tail.checksum + 1 }));
  assert.equal(matchesMark(mark, { ...sampleRecord, logs: [] }), true);
  assert.equal(matchesMark(mark, { ...sampleRecord, tails }), false);
});

test('a record is large by the entries of all its partitions', () => {
  const isLarge = (byteLength: number): boolean => {
    const logs = [1, byteLength - 1].map((each) => ({
      partitionId: 1,
      runs: new Uint8Array(each),
    }));
    return markOf('here', { ...sampleRecord, logs }).isLarge;
  };
  assert.deepEqual([markLimits.smallBytesMax, markLimits.smallBytesMax + 1].map(isLarge), [
    false,
    true,
  ]);
});

test('the last eight records in a row are recognised, also after a step back', () => {
  assert.deepEqual(recognised(marksAfter([1, 2, 3, 4, 5, 6, 7, 8, 9])), [2, 3, 4, 5, 6, 7, 8, 9]);
  assert.deepEqual(recognised(marksAfter([1, 2, 3, 3])), [1, 2, 3]);
  assert.deepEqual(recognised(marksAfter([1, 2, 3, 2])), [1, 2]);
  assert.deepEqual(marksAfter([1, 2, 4]), marksAfter([4]));
});

test('the last eight places are remembered, each once, and the latest first', () => {
  const placesOf = (places: string): string =>
    Array.from(places)
      .reduce<readonly Mark[]>((marks, place) => marksAfter([1], place, marks), [])
      .map(({ place }) => place)
      .join('');
  assert.deepEqual(['abca', 'abcdefghi'].map(placesOf), ['acb', 'ihgfedcb']);
});
