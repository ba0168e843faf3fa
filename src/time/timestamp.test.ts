// Number, text and bytes of a timestamp: all three sort alike, none loses a bit.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as fc from 'fast-check';
import '../../test/support/property-seed.ts';
import {
  formatTimestamp,
  parseTimestamp,
  timestampAfter,
  timestampAt,
  timestampCounter,
  timestampWallMs,
} from './timestamp.ts';

const timestamps = fc.oneof(
  fc.maxSafeNat(),
  fc.constantFrom(0, 1, 4_095, 4_096, Number.MAX_SAFE_INTEGER),
);

const golden = {
  timestamp: timestampAt(Date.UTC(2026, 10, 23, 9, 3, 11, 123)) + 42,
  text: '2026-11-23T09:03:11.123Z.0042',
};

test('a timestamp is milliseconds since 2020 times 4096 plus a counter', () => {
  assert.equal(timestampAt(Date.UTC(2020, 0, 1)), 0);
  assert.equal(timestampAt(Date.UTC(2020, 0, 1) + 3), 3 * 4_096);
  assert.equal(timestampWallMs(golden.timestamp), Date.UTC(2026, 10, 23, 9, 3, 11, 123));
  assert.equal(timestampCounter(golden.timestamp), 42);
});

test('timestamps last beyond 2080 and end at 2089-09-06', () => {
  assert.ok(Number.isSafeInteger(timestampAt(Date.UTC(2081, 0, 1))));
  assert.equal(formatTimestamp(Number.MAX_SAFE_INTEGER), '2089-09-06T15:47:35.551Z.4095');
  assert.throws(() => timestampAt(Date.UTC(2089, 8, 7)), { name: 'AssertionError' });
  assert.throws(() => timestampAt(Date.UTC(2019, 11, 31)), { name: 'AssertionError' });
});

test('the text form is this, for ever', () => {
  assert.equal(formatTimestamp(golden.timestamp), golden.text);
  assert.equal(parseTimestamp(golden.text), golden.timestamp);
});

test('the text round-trips', async () => {
  await fc.assert(
    fc.property(timestamps, (timestamp) => {
      assert.equal(parseTimestamp(formatTimestamp(timestamp)), timestamp);
    }),
  );
});

test('texts sort as the timestamps do', async () => {
  await fc.assert(
    fc.property(timestamps, timestamps, (a, b) => {
      const order = Math.sign(a - b);
      const [textA, textB] = [formatTimestamp(a), formatTimestamp(b)];
      assert.equal(textA < textB ? -1 : textA > textB ? 1 : 0, order);
    }),
  );
});

test('a string in any other form is refused', () => {
  for (const text of [
    '',
    '.0000',
    'soon',
    '2026-11-23T09:03:11.123Z',
    '2026-11-23T09:03:11.123Z.42',
    '2026-11-23T09:03:11.123Z.4096',
    '2026-11-23T09:03:11.123Z. 042',
    '2026-11-23T09:03:11.123Z.4e-1',
    '2026-11-23T09:03:11.123Z-0042',
    '2026-11-23T09:03:11.123+01:00.0042',
    '2026-11-23T09:03:11Z.0042',
    '2026-02-30T09:03:11.123Z.0042',
    '2019-12-31T23:59:59.999Z.4095',
    '2089-09-06T15:47:35.552Z.0000',
    `${golden.text} `,
    ` ${golden.text}`,
  ]) {
    assert.throws(() => parseTimestamp(text), { code: 'INVALID_ARGUMENT' }, JSON.stringify(text));
  }
});

test('a later timestamp by a duration keeps the counter', () => {
  const later = timestampAfter(golden.timestamp, 1_500);
  assert.equal(timestampWallMs(later), timestampWallMs(golden.timestamp) + 1_500);
  assert.equal(timestampCounter(later), 42);
});
