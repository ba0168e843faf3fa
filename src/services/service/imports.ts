// Tracks the progress of row imports in a partition's replicated metadata (its header), so that an
// interrupted import can resume at any later time. The progress is kept as watermarks
// (`ImportMark`, "marks"). Each batch changes these in the transaction that inserts its rows. Only
// `kommander sql --import` interprets the marks; a replica compares and replaces them.

import { MalformedBytesError } from '../../base/bytes.ts';
import { isRange, isWhole, type SpanRange } from '../../base/hash-spans.ts';
import { isKey } from './formats.ts';
import { isListOf } from './journal-watermarks.ts';

/** The name of the entry that inserts a batch, and of the query for the marks. */
export const importCall = '_import';

/** How many imports a partition remembers. The least recently active one is evicted. */
export const importsMax = 64;
/** An import leaves more than one mark in a partition only after splits and merges. */
const marksMax = 1_024;

/** Identifies the import of one file into one table. */
export interface ImportId {
  readonly id: string;
  /** A hash of the table and of the administrator's idempotency key. */
  readonly target: string;
  /** The hash of the file's first row. */
  readonly firstDigest: number;
}

/**
 * Says that the first `rowCount` of the file's rows whose keys are in the range have been inserted.
 * That stays true wherever the keys go, so a split or merge only copies marks.
 */
export interface ImportMark extends ImportId, SpanRange {
  readonly rowCount: number;
  /** The sum of the hashes of these rows. */
  readonly digest: number;
  /** Present on the mark of the import's last batch. */
  readonly isLast?: true;
}

/** The marks of one import in one partition, before and after a batch. */
export interface ImportStep {
  readonly before: readonly ImportMark[];
  /** Not empty. */
  readonly after: readonly ImportMark[];
  /** As in `RowChanges`. */
  readonly skipBy: readonly string[];
  /** As in `RowChanges`. It is absent rather than empty, because it sets `hasImportCycles`. */
  readonly joined?: readonly number[];
}

/** Compare-and-swap: replaces `before` by `after`; undefined if the stored marks differ. */
export function marksAfter(
  marks: readonly ImportMark[],
  { before, after }: ImportStep,
): ImportMark[] | undefined {
  const id = after[0]?.id;
  const present = marks.filter((mark) => mark.id === id).map(textOf);
  if (present.sort().join() !== before.map(textOf).sort().join()) return undefined;
  return withinLimit([...marks.filter((mark) => mark.id !== id), ...after]);
}

/** For a split: the marks that overlap `range`, or, if `isRest` is set, the hashes outside it. */
export function splitImportMarks(
  marks: readonly ImportMark[],
  { range, isRest }: { readonly range: SpanRange; readonly isRest: boolean },
): ImportMark[] {
  return marks.filter(({ fromHash, endHash }) =>
    isRest
      ? fromHash < range.fromHash || endHash > range.endHash
      : fromHash < range.endHash && endHash > range.fromHash,
  );
}

/** The marks of both sides of a merge. They may exceed `importsMax` until the next batch. */
export function mergedImportMarks(
  target: readonly ImportMark[] = [],
  source: readonly ImportMark[] = [],
): ImportMark[] {
  return [...new Map([...target, ...source].map((mark) => [textOf(mark), mark])).values()];
}

/** Checks what an administrator has sent, or what an entry contains. @throws MalformedBytesError */
export function parseImportStep(given: unknown): ImportStep {
  const { before, after, skipBy, joined = [] } = Object(given) as ImportStep;
  if (isImportMarks(before) && isImportMarks(after) && isListOf(skipBy, isKey)) {
    const id = after[0]?.id;
    const isOfOneImport = id !== undefined && [...before, ...after].every((mark) => mark.id === id);
    if (isOfOneImport && after.length <= marksMax && isListOf(joined, isWhole))
      return { before, after: after.map(copyOf), skipBy, ...(joined.length > 0 && { joined }) };
  }
  throw new MalformedBytesError('these are not the marks of an import');
}

/** Whether a header may have this value as its `imports`. */
export function isImportMarks(value: unknown): value is readonly ImportMark[] {
  return isListOf(
    value as readonly ImportMark[],
    (mark: ImportMark) =>
      isRange(mark) &&
      [mark.id, mark.target].every(isKey) &&
      [mark.firstDigest, mark.rowCount, mark.digest].every(isWhole),
  );
}

function withinLimit(marks: readonly ImportMark[]): ImportMark[] {
  const newestFirst = new Set(marks.map(({ id }) => id).reverse());
  const kept = new Set([...newestFirst].slice(0, importsMax));
  return marks.filter(({ id }) => kept.has(id));
}

/** Leaves out whatever else the sender has put into a mark. */
function copyOf(mark: ImportMark): ImportMark {
  const { id, target, firstDigest, fromHash, endHash, rowCount, digest } = mark;
  const copy = { id, target, firstDigest, fromHash, endHash, rowCount, digest };
  return mark.isLast === true ? { ...copy, isLast: true } : copy;
}

function textOf(mark: ImportMark): string {
  return JSON.stringify(copyOf(mark));
}
