// The marks of a named log: no entry goes early, little stays late, and their number is bounded.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../../../base/codec.ts';
import { seededRandom } from '../../../base/random.ts';
import { timestampAt, timestampWallMs } from '../../../time/timestamp.ts';
import { logMarksCodec, logMarksMax } from '../../shared/formats/log-marks.ts';
import { firstMarks, markedBytes, newLogMarks } from '../state/named-logs.ts';
import {
  addEntry,
  closedMarks,
  cutMarks,
  gapShareMax,
  markStepsOf,
  passedIndex,
} from './log-marks.ts';

const startMs = Date.UTC(2027, 0, 1);

test('whatever limit comes later, no entry goes early, and at most an eighth more is kept', () => {
  for (let seed = 1; seed <= 12; seed++) {
    const random = seededRandom(seed);
    const marks = newLogMarks(firstMarks(0));
    const steps = markStepsOf({});
    const entries = [{ bytes: 0, timeMs: 0 }];
    let [total, timeMs] = [0, startMs];
    for (let index = 1; index <= 3_000; index++) {
      const bytes = 1 + random.below(2 ** random.below(17));
      timeMs += random.below(2 ** random.below(seed + 4));
      total += bytes;
      entries.push({ bytes: total, timeMs });
      addEntry(marks, steps, index, bytes, timestampAt(timeMs));
    }
    const at = (index: number) => entries[index] ?? assert.fail();
    for (let count = 0; count < 20; count++) {
      const bytes = 1 + random.below(Math.ceil(total / 2 ** random.below(10)));
      const keptBytes = total - at(passedIndex(marks, { bytes }, undefined)).bytes;
      assert.ok(keptBytes >= bytes, `seed ${seed}`);
      assert.ok(keptBytes <= bytes + Math.max(65_536, gapShareMax * bytes), `seed ${seed}`);
      const ms = 1 + random.below(Math.ceil((timeMs - startMs) / 2 ** random.below(10)));
      const index = passedIndex(marks, { ms }, timeMs);
      assert.ok(timeMs - at(index).timeMs > ms, `seed ${seed}`);
      assert.ok(
        timeMs - at(index + 1).timeMs <= ms + Math.max(1_000, gapShareMax * ms),
        `seed ${seed}`,
      );
    }
  }
});

test('the marks of the largest and longest log are few, and their bytes are too', () => {
  const marks = newLogMarks(firstMarks(0));
  const steps = markStepsOf({ bytes: 1, ms: 1 });
  let [index, timestamp] = [0, 0];
  // Steps that shrink towards the end leave the most marks, first by time and then by size.
  for (let step = 2 ** 48; step >= 1; step *= 0.95) {
    timestamp += Math.floor(step);
    addEntry(marks, steps, ++index, 1, timestamp);
  }
  for (let step = 2 ** 48; step >= 1; step *= 0.95)
    addEntry(marks, steps, ++index, Math.floor(step), timestamp);
  const closed = closedMarks(marks);
  assert.ok(closed.length > 300 && closed.length < logMarksMax / 2, `${closed.length} marks`);
  assert.deepEqual(decode(logMarksCodec, encode(logMarksCodec, closed)), closed);
});

test('an entry with an earlier timestamp ages with those before it', () => {
  const marks = newLogMarks(firstMarks(0));
  for (const [at, timeMs] of [startMs + 5_000, startMs, startMs].entries())
    addEntry(marks, markStepsOf({ bytes: 1 }), at + 1, 10, timestampAt(timeMs));
  assert.equal(timestampWallMs(marks.timestamp), startMs + 5_000);
  assert.equal(passedIndex(marks, { ms: 1_000 }, startMs + 6_000), 0);
  assert.equal(passedIndex(marks, { ms: 1_000 }, undefined), 0);
  assert.equal(passedIndex(marks, { ms: 1_000 }, startMs + 6_001), 3);
  cutMarks(marks, 2);
  assert.equal(markedBytes(marks), 10);
});

test('marks are stored as differences', () => {
  const marks = [
    { index: 5, bytes: 0, timestamp: 0 },
    { index: 9, bytes: 300, timestamp: 7 },
  ];
  assert.deepEqual([...encode(logMarksCodec, marks)], [2, 5, 0, 0, 4, 0xac, 2, 7]);
  assert.throws(() => decode(logMarksCodec, Uint8Array.of(0)), /missing/);
});
