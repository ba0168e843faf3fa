// The first pass of `kommander sql --import` (the survey): reads the whole file before anything is
// written. It validates and counts the rows, and finds out whether an earlier run has inserted some
// of them. For that, partitions store marks: watermarks with the count and the digest of the rows
// that an import has written to a range of keys. So a file is identified by its rows and not by its
// name. Between two runs it may be renamed, and the rows that are not yet imported may be
// corrected.

import { hash } from 'node:crypto';
import { isKommanderError } from '../../base/errors.ts';
import { usageError } from '../../base/usage-error.ts';
import type { ImportMark, ImportsJson } from '../../http/operators/services/imports.ts';
import { invalidLine } from './fields.ts';
import { addDigest, type RowSource } from './source.ts';
import type { SourceRow } from './source-row.ts';

/** A mark of an earlier run, and the number of the last row of the file that the mark covers. */
export interface Covering {
  readonly mark: ImportMark;
  readonly lastNumber: number;
}

/** The result of the first pass: what the file contains, and how much of it is imported already. */
export interface Survey {
  /** The file, read in the way in which its rows were counted. */
  readonly source: RowSource;
  /**
   * What this import's marks carry: its `id`, `target` (a hash of the table's name and the
   * idempotency key), and the digest of the file's first row.
   */
  readonly identity: Pick<ImportMark, 'id' | 'target' | 'firstDigest'>;
  readonly rowCount: number;
  /** The columns that at least one row has. */
  readonly columns: ReadonlySet<string>;
  /** The number of rows that `watermarksByRange` cover. */
  readonly doneCount: number;
  /** For each of `tableDescription.ranges`, the marks of this import. */
  readonly watermarksByRange: readonly (readonly Covering[])[];
}

/** What `surveyOf` needs besides the file. */
export interface SurveyOptions {
  readonly tableDescription: ImportsJson;
  readonly idempotencyKey: string | undefined;
  /** The columns by which `--skip-existing` recognises a row. Every row must have them. */
  readonly skipBy: readonly string[];
  readonly onRow: (count: number) => void;
}

/** How far the rows that were read so far match a mark. */
interface Tally {
  readonly mark: ImportMark;
  count: number;
  digest: number;
  lastNumber: number;
}

/** An earlier import into the same table. */
interface EarlierImport {
  readonly tallies: readonly Tally[];
  /** The number of rows in this file that its marks cover. */
  doneCount: number;
  /** The first row with an objection that they do not cover. */
  refusedRow?: SourceRow;
}

/**
 * The first marks have counted the rows of some files differently. If such a file matches no
 * earlier import, it is read once more in that way, so that its rows are not inserted again.
 *
 * @throws INVALID_LINE; INVALID_OPTION the file differs from one whose import was interrupted
 */
export async function surveyOf(source: RowSource, options: SurveyOptions): Promise<Survey> {
  const surveying = surveyOnce(source, options);
  const doneCount = await doneCountOf(surveying);
  const hasMarks = options.tableDescription.ranges.some(({ marks }) => marks.length > 0);
  const formerSource = doneCount === 0 && hasMarks ? source.asFormerlyRead() : undefined;
  if (formerSource === undefined) return await surveying;
  const remarks = { ...source.remarks };
  const formerSurveying = surveyOnce(formerSource, options);
  if ((await doneCountOf(formerSurveying)) > 0) return await formerSurveying;
  Object.assign(source.remarks, remarks);
  return await surveying;
}

/** 0 if the file is refused. */
function doneCountOf(surveying: Promise<Survey>): Promise<number> {
  return surveying.then(
    ({ doneCount }) => doneCount,
    (error: unknown) => {
      if (!isKommanderError(error)) throw error;
      return 0;
    },
  );
}

async function surveyOnce(source: RowSource, options: SurveyOptions): Promise<Survey> {
  const { tableDescription, idempotencyKey = '', skipBy, onRow } = options;
  const target = shortHash([tableDescription.table.name, idempotencyKey]);
  const tallies = tableDescription.ranges.map(({ marks }) =>
    marks
      .filter((mark) => mark.target === target)
      .map((mark): Tally => ({ mark, count: 0, digest: 0, lastNumber: 0 })),
  );
  const byId = Map.groupBy(tallies.flat(), ({ mark }) => mark.id);
  const earlier = [...byId.values()].map(
    (sameImport): EarlierImport => ({ tallies: sameImport, doneCount: 0 }),
  );
  let rowCount = 0;
  let digest = 0;
  let firstDigest = 0;
  let firstRefusedRow: SourceRow | undefined;
  const columns = new Set<string>();
  const count = (row: SourceRow): void => {
    const missingColumn = skipBy.find((name) => !row.columns.includes(name));
    if (missingColumn !== undefined)
      throw invalidLine(
        row.line,
        `it lacks ${missingColumn}, by which --skip-existing knows a row`,
      );
    if (rowCount === 0) firstDigest = row.digest;
    if (row.objection !== undefined) firstRefusedRow ??= row;
    for (const name of row.columns) columns.add(name);
    rowCount = row.number;
    digest = addDigest(digest, row);
    for (const each of earlier) countRow(each, row);
    onRow(rowCount);
  };
  for await (const rows of source.rows(tableDescription)) rows.forEach(count);
  // With --skip-existing, finished imports are ignored: importing again then does no harm, and puts
  // back what was deleted since.
  const candidates = skipBy.length > 0 ? earlier.filter((each) => !isFinished(each)) : earlier;
  const sameImport = matchingImport(candidates, { rowCount, firstDigest });
  const refusedRow = sameImport === undefined ? firstRefusedRow : sameImport.refusedRow;
  if (refusedRow?.objection !== undefined) throw invalidLine(refusedRow.line, refusedRow.objection);
  // Two runs that begin together get the same id, so that only one of them inserts each batch.
  const id = sameImport?.tallies[0]?.mark.id ?? shortHash([target, digest, ...byId.keys()]);
  return {
    source,
    identity: { id, target, firstDigest },
    rowCount,
    columns,
    doneCount: sameImport?.doneCount ?? 0,
    watermarksByRange: tallies.map((ofRange) => ofRange.filter(({ mark }) => mark.id === id)),
  };
}

/** Whether a row's key is in a range. */
export function isWithin(
  { fromHash, endHash }: Pick<ImportMark, 'fromHash' | 'endHash'>,
  row: SourceRow,
): boolean {
  return fromHash <= row.hash && row.hash < endHash;
}

/** Counts the row towards each mark of its range that has not reached its `rowCount` yet. */
function countRow(earlier: EarlierImport, row: SourceRow): void {
  let isDone = false;
  for (const tally of earlier.tallies) {
    if (tally.count === tally.mark.rowCount || !isWithin(tally.mark, row)) continue;
    tally.count += 1;
    tally.digest = addDigest(tally.digest, row);
    tally.lastNumber = row.number;
    isDone = true;
  }
  if (isDone) earlier.doneCount += 1;
  else if (row.objection !== undefined) earlier.refusedRow ??= row;
}

/** The earlier import of this very file that has come furthest, if there is one. */
function matchingImport(
  all: readonly EarlierImport[],
  file: { readonly rowCount: number; readonly firstDigest: number },
): EarlierImport | undefined {
  const matchesMarks = ({ tallies }: EarlierImport): boolean =>
    tallies.every(
      ({ mark, ...found }) => found.count === mark.rowCount && found.digest === mark.digest,
    );
  // A longer file that begins like a finished import is a new file, such as a later export.
  const [match] = all
    .filter((each) => matchesMarks(each) && (!isFinished(each) || each.doneCount === file.rowCount))
    .sort((one, other) => other.doneCount - one.doneCount);
  const isInterruptedWithSameStart = (each: EarlierImport): boolean =>
    !isFinished(each) && each.tallies[0]?.mark.firstDigest === file.firstDigest;
  if (match !== undefined || !all.some(isInterruptedWithSameStart)) return match;
  throw usageError(
    'an import of a file that begins like this one was interrupted, but its rows differ from those here. Go on with that file; or delete its rows, and begin again with another --idempotency-key',
    { option: 'import' },
  );
}

function isFinished({ tallies }: EarlierImport): boolean {
  return tallies.some(({ mark }) => mark.isLast);
}

function shortHash(parts: readonly (string | number)[]): string {
  return hash('sha256', JSON.stringify(parts), 'base64url').slice(0, 12);
}
