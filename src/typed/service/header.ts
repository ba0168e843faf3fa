// The few values that a service keeps for a whole partition, and what splits and merges make of
// them. A header is JSON.

import { MalformedBytesError } from '../../base/bytes.ts';
import type { KeyRange } from '../../ports/state-machine.ts';
import type { LogIndex } from '../../raft/types.ts';

export interface Header {
  /** The version of the state; 0 until the first entry has chosen one. */
  version: number;
  /** The latest time of any entry, in milliseconds since 1970. */
  timeMs: number;
  /** Above 0 while the time is ahead of corrected timestamps (`time.ts`). */
  leadMs: number;
  /** The position of the journal's last record, even if that record is gone. */
  lastPosition: number;
}

export function firstHeader(version = 0): Header {
  return { version, timeMs: 0, leadMs: 0, lastPosition: 0 };
}

/** The header of the part in `range`, or with `isRest` of what stays when that part has gone. */
export function splitHeader(
  header: Header,
  _part: { readonly range: KeyRange; readonly isRest: boolean },
): Header {
  return { ...header };
}

/** The header after `target` has taken the keys of `source`. */
export function mergedHeader(
  target: Header,
  source: Header,
  _merge: { readonly range: KeyRange; readonly sourceIndex: LogIndex },
): Header {
  return {
    version: Math.max(target.version, source.version),
    timeMs: Math.max(target.timeMs, source.timeMs),
    leadMs: Math.max(target.leadMs, source.leadMs),
    lastPosition: Math.max(target.lastPosition, source.lastPosition),
  };
}

/** @throws MalformedBytesError */
export function checkedHeader(value: unknown): Header {
  const header = value as Header | undefined;
  if (
    [header?.version, header?.timeMs, header?.leadMs, header?.lastPosition].every(
      Number.isSafeInteger,
    )
  )
    return header as Header;
  throw new MalformedBytesError('the header of a service is not valid');
}
