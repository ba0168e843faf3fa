// The types that the parsers of all import formats produce: records of untyped fields.

import { KommanderError } from '../../base/errors.ts';

/** What the command line says of a file. */
export interface FileOptions {
  /** By default, JSON lines if the file begins with a brace, and else CSV. */
  readonly format?: 'csv' | 'jsonl' | 'text' | undefined;
  /** The field without quotes that stands for NULL. */
  readonly nullText?: string | undefined;
  /** Fields for which the table has no column are left out, instead of being refused. */
  readonly skipsUnknownColumns?: boolean | undefined;
  /** Small numbers in columns of dates are meant as they are. */
  readonly hasNumericDates?: boolean | undefined;
}

/** A value as the file has it. */
export interface Field {
  /**
   * `bare` and `quoted` are fields of CSV, and of the format `text`. `string`, `literal` (a number
   * or a boolean) and `json` (an object or an array) are from JSON.
   */
  readonly kind: 'bare' | 'quoted' | 'null' | 'string' | 'literal' | 'json';
  readonly text: string;
  /** An unquoted field as it is written, if `--null` or an escape has changed it. */
  readonly written?: string;
}

/** What the fields of a file may mean besides the obvious. */
export interface Dialect {
  /** The delimiter is not a comma, so a comma in a number may be a decimal separator. */
  readonly mayHaveDecimalComma?: boolean;
  /** `--null` was not given, so it is unknown how the file writes NULL. */
  readonly mayHaveNullMarkers?: boolean;
  /** It has tabs, and no `--format` says whether it is CSV or in the format `text`. */
  readonly mayBeText?: boolean;
  /**
   * Its first line looks like the output of `kommander sql STATEMENT --format csv`
   * (`text/rows.ts`), whose strings are guarded: escaped against spreadsheet formulas and control
   * characters.
   */
  readonly mayBeGuarded?: boolean;
}

/** One row of the file. */
export interface FileRecord {
  /** The line on which it begins, from 1. */
  readonly line: number;
  /** The line that names its columns: the header, or in JSON the record's own line. */
  readonly namesLine: number;
  readonly names: readonly string[];
  readonly fields: readonly Field[];
  readonly dialect: Dialect;
  /**
   * Set if a quoted field spans lines that could also be separate rows with literal quotes: the
   * number of those lines.
   */
  readonly joinedLineCount?: number | undefined;
}

/** Bounds a record whose quote is never closed, and a file without line ends. */
export const recordLengthMax = 8_388_608;

/** The error for a line of the file. */
export function invalidLine(line: number, reason: string): KommanderError {
  return new KommanderError(`line ${line}: ${reason}`, {
    code: 'INVALID_LINE',
    details: { line },
  });
}

/** Counts the line feeds. */
export function lineEndsIn(text: string): number {
  let count = 0;
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) count += 1;
  return count;
}

/** Whether nothing but spaces stands between the delimiters. */
export function isBlank(fields: readonly Field[]): boolean {
  return fields.every(({ kind, text }) => kind === 'bare' && text.trim() === '');
}
