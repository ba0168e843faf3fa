// How the engines report a damaged store: as WAL_CORRUPT with the location of the damage. No engine
// drops data silently.

import { MalformedBytesError } from '../../base/bytes.ts';
import { KommanderError } from '../../base/errors.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';

/** What is known of a damaged record. */
export interface RecordPosition {
  readonly partitionId?: PartitionId;
  readonly index?: LogIndex;
  readonly record?: string;
  /** Name of the file, and where in it. */
  readonly file?: string;
  readonly offset?: number;
}

/**
 * Decodes a record.
 *
 * @throws WAL_CORRUPT in place of MalformedBytesError
 */
export function decodeOrThrowCorrupt<T>(where: RecordPosition, decode: () => T): T {
  try {
    return decode();
  } catch (error) {
    if (error instanceof MalformedBytesError) throw corrupt(error.message, where);
    throw error;
  }
}

/** The result of `decode`; undefined if the bytes are malformed. */
export function unlessMalformed<T>(decode: () => T): T | undefined {
  try {
    return decode();
  } catch (error) {
    if (error instanceof MalformedBytesError) return undefined;
    throw error;
  }
}

/** The error for an entry that should be stored, but is not. */
export function missingEntryError(partitionId: PartitionId, index: LogIndex): KommanderError {
  return corrupt('the entry is missing', { partitionId, index, record: 'run' });
}

/** A stored record is not what was written. */
export function corrupt(what: string, where: RecordPosition): KommanderError {
  const location = Object.entries(where).map(([name, value]) => `${name} ${value}`);
  return new KommanderError(`the log store is damaged at ${location.join(', ')}: ${what}`, {
    code: 'WAL_CORRUPT',
    details: { ...where },
  });
}
