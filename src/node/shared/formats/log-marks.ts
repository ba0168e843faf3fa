// The stored form of the marks by which a named log knows the sizes and ages of its entries without
// reading them (docs/internals/named-logs.md#marks).

import { MalformedBytesError } from '../../../base/bytes.ts';
import { type Codec, list, record, whole } from '../../../base/codec.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { LogIndex } from '../../../raft/types.ts';

/** A position after an entry. No field falls from one mark to the next. */
export interface LogMark {
  /** As the application knows it, so that a recovery, which shifts the log, leaves it valid. */
  readonly index: LogIndex;
  /** The size of the entries up to here, counted from any earlier position. */
  readonly bytes: number;
  /** The highest timestamp of those entries. */
  readonly timestamp: Timestamp;
}

/** More than thinning can leave of any log (`replica/snapshots/log-marks.ts`). */
export const logMarksMax = 2_048;

const origin: LogMark = { index: 0, bytes: 0, timestamp: 0 };
const steps = list(record<LogMark>({ index: whole, bytes: whole, timestamp: whole }), logMarksMax);

/** Each mark is stored as its difference from the one before, which takes a third of the space. */
export const logMarksCodec: Codec<readonly LogMark[]> = {
  write(writer, marks) {
    const differences = marks.map((mark, at) => sumOf(mark, marks[at - 1] ?? origin, -1));
    steps.write(writer, differences);
  },
  read(reader) {
    const marks: LogMark[] = [];
    for (const step of steps.read(reader)) marks.push(sumOf(step, marks.at(-1) ?? origin, 1));
    const last = marks.at(-1);
    if (last === undefined || !Object.values(last).every(Number.isSafeInteger))
      throw new MalformedBytesError('the marks of a log are missing, or too high');
    return marks;
  },
};

function sumOf(one: LogMark, other: LogMark, sign: 1 | -1): LogMark {
  return {
    index: one.index + sign * other.index,
    bytes: one.bytes + sign * other.bytes,
    timestamp: one.timestamp + sign * other.timestamp,
  };
}
