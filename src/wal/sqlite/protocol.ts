// The messages between the SQLite engine and its worker thread. Each request gets one answer, in
// order. A notice is sent without a request.

import { type ErrorCode, KommanderError, UntypedKommanderError } from '../../base/errors.ts';
import type { BatchMark } from '../engine/record.ts';
import type { PackedOperations } from './operations.ts';
import type { ScannedSqliteStore } from './scan.ts';

export type SqliteRequest =
  | { readonly verb: 'open'; readonly path: string }
  | { readonly verb: 'write'; readonly operations: PackedOperations; readonly sync: boolean }
  | { readonly verb: 'read'; readonly rowIds: readonly number[]; readonly bytesMax: number }
  | { readonly verb: 'close' };

export interface OpenedSqliteStore extends ScannedSqliteStore {
  /** The mark of the last batch. */
  readonly mark: BatchMark;
}

/** The result of each request. */
export interface SqliteResults {
  readonly open: OpenedSqliteStore;
  readonly write: undefined;
  /** `undefined` for the first row that does not exist, and nothing after it. */
  readonly read: readonly (Uint8Array | undefined)[];
  readonly close: undefined;
}

export type SqliteReply =
  | { readonly result: SqliteResults[keyof SqliteResults] }
  | { readonly error: PlainError }
  /** The store failed between two requests. */
  | { readonly notice: PlainError };

/** An error as plain data. Structured clones lose the class and the fields of an error. */
export interface PlainError {
  readonly code: ErrorCode;
  readonly message: string;
  readonly details: KommanderError['details'];
}

export function plainError(error: unknown): PlainError {
  if (error instanceof KommanderError) {
    const { code, message, details } = error;
    return { code, message, details };
  }
  return { code: 'WAL_FAILED', message: String(error), details: {} };
}

export function errorOf({ code, message, details }: PlainError): KommanderError {
  return new UntypedKommanderError(message, { code, details });
}
