// The format of a hybrid timestamp: milliseconds since 2020-01-01T00:00:00Z times 4096, plus a
// counter of 12 bits, in one safe integer. 41 bits of milliseconds last until 2089-09-06. As
// numbers and as text, timestamps sort by time.

import { assert } from '../base/assert.ts';
import { invalidArgument } from '../base/errors.ts';
import type { Timestamp } from '../ports/clock.ts';

/** Where timestamps begin: 2020-01-01T00:00:00Z, in milliseconds since 1970. */
export const timestampEpochMs = 1_577_836_800_000;
/** Timestamps of one millisecond. */
export const timestampsPerMs = 4_096;

assert(timestampEpochMs === Date.UTC(2020, 0, 1), 'the epoch is the beginning of 2020');

/** Whether `value` is a timestamp: a safe integer, 0 or more. */
export function isTimestamp(value: number): boolean {
  return Number.isSafeInteger(value) && value >= 0;
}

/**
 * The first timestamp of a millisecond.
 *
 * @param wallMs whole milliseconds since 1970, between the beginning of 2020 and 2089-09-06
 */
export function timestampAt(wallMs: number): Timestamp {
  const timestamp = (wallMs - timestampEpochMs) * timestampsPerMs;
  assert(isTimestamp(timestamp), 'a timestamp is between 2020 and 2089');
  return timestamp;
}

/**
 * The timestamp `durationMs` (whole milliseconds) later: for deadlines, and for bounds that are
 * stored in advance.
 */
export function timestampAfter(timestamp: Timestamp, durationMs: number): Timestamp {
  const later = timestamp + durationMs * timestampsPerMs;
  assert(isTimestamp(later), 'a timestamp is between 2020 and 2089');
  return later;
}

/** Milliseconds since 1970 of a timestamp's physical part. */
export function timestampWallMs(timestamp: Timestamp): number {
  return timestampEpochMs + Math.floor(timestamp / timestampsPerMs);
}

/** The counter of a timestamp within its millisecond, 0 … 4095. */
export function timestampCounter(timestamp: Timestamp): number {
  return timestamp % timestampsPerMs;
}

/**
 * ISO 8601 in UTC and four digits of counter, `2026-11-23T09:03:11.123Z.0042`: 29 characters that
 * sort as time.
 *
 * @throws INVALID_ARGUMENT it is no timestamp
 */
export function formatTimestamp(timestamp: Timestamp): string {
  if (!isTimestamp(timestamp))
    throw invalidArgument(
      'timestamp',
      'formatTimestamp needs the timestamp of an entry or a node, which is a whole number from 0 on',
    );
  const counter = String(timestampCounter(timestamp)).padStart(4, '0');
  return `${new Date(timestampWallMs(timestamp)).toISOString()}.${counter}`;
}

/**
 * Parses a timestamp written by `formatTimestamp`.
 *
 * @throws INVALID_ARGUMENT the format is another one
 */
export function parseTimestamp(text: string): Timestamp {
  const isoLength = text.length - 5;
  const wallMs = Date.parse(text.slice(0, isoLength));
  const timestamp =
    (wallMs - timestampEpochMs) * timestampsPerMs + Number(text.slice(isoLength + 1));
  // Formatting the result again also rejects days and counters that do not exist.
  if (isTimestamp(timestamp) && formatTimestamp(timestamp) === text) return timestamp;
  throw invalidArgument(
    'timestamp',
    `"${text.slice(0, 64)}" is not a timestamp: write it like 2026-11-23T09:03:11.123Z.0042`,
  );
}
