// Gives the fields of a record the types of their columns. SQLite would silently store a text in a
// column of integers, so whatever does not fit, or could mean two things, is refused here.

import { shownJson } from '../../base/shown-json.ts';
import type { ColumnShape, TableShape } from '../../http/operators/services/imports.ts';
import type { SqlCell } from '../../http/operators/services/sql.ts';
import { type Field, type FileRecord, invalidLine } from './records.ts';

/** A record that is ready to be inserted. */
export interface Row {
  readonly line: number;
  /** The columns that have a value, in the order of the table. The others get their defaults. */
  readonly columns: readonly string[];
  readonly values: readonly SqlCell[];
  /** Null in a service without `keys`. */
  readonly key: string | null;
}

/** Why a field is no value for its column. */
class Misfit {
  readonly advice: string;

  constructor(advice: string) {
    this.advice = advice;
  }
}

const decimal = /^[+-]?(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?$/i;
const truths: ReadonlyMap<string, number> = new Map([
  ['t', 1],
  ['true', 1],
  ['f', 0],
  ['false', 0],
]);

/** Returns a function that makes a row of each record of one file, or throws INVALID_LINE. */
export function rowMaker(table: TableShape): (record: FileRecord) => Row {
  let known: { readonly names: readonly string[]; readonly places: Places } | undefined;
  return (record) => {
    const { names } = record;
    const isSame =
      known?.names.length === names.length && names.every((name, at) => name === known?.names[at]);
    if (known === undefined || !isSame) known = { names, places: placesOf(table, record) };
    return rowOf(table, record, known.places);
  };
}

/** For each column that the record has, the index of its field. */
type Places = ReadonlyMap<ColumnShape, number>;

function placesOf(
  { name: tableName, columns }: TableShape,
  { namesLine: line, names }: FileRecord,
): Places {
  const places = new Map<ColumnShape, number>();
  for (const [at, name] of names.entries()) {
    // A spreadsheet may write nameless columns that were only formatted. `rowOf` checks that they
    // are empty.
    if (name.trim() === '') continue;
    const column =
      columns.find((each) => each.name === name) ??
      columns.find((each) => each.name.toLowerCase() === name.trim().toLowerCase());
    if (column === undefined)
      throw invalidLine(
        line,
        `the table ${tableName} has no column ${shownJson(name, 64)}. The first line of a CSV file, or each object, must name some of ${columns.map((each) => each.name).join(', ')}`,
      );
    if (places.has(column)) throw invalidLine(line, `the column ${column.name} is named twice`);
    places.set(column, at);
  }
  return places;
}

function rowOf(table: TableShape, record: FileRecord, places: Places): Row {
  const { line, names, fields } = record;
  const stray = fields.find(({ text }, at) => text !== '' && names[at]?.trim() === '');
  if (stray !== undefined)
    throw invalidLine(line, `${shownJson(stray.text, 64)} is in a column without a name`);
  const columns: string[] = [];
  const values: SqlCell[] = [];
  for (const column of table.columns) {
    if (column.isGenerated) continue;
    const field = fields[places.get(column) ?? -1];
    const cell = field && cellOf(column, field, record);
    if (cell instanceof Misfit)
      throw invalidLine(
        line,
        `${shownJson(field?.text, 64)} does not fit the column ${column.name}: ${cell.advice}`,
      );
    const isMissing = cell === undefined || (cell === null && !column.isNullable);
    if (isMissing && column.hasDefault) continue;
    if (isMissing && !column.isNullable)
      throw invalidLine(line, `the column ${column.name} is NOT NULL, and has no value here`);
    columns.push(column.name);
    values.push(cell ?? null);
  }
  if (columns.length === 0) throw invalidLine(line, 'it has no value for any column');
  return {
    line,
    columns,
    values,
    key: keyOf(table, line, values[columns.indexOf(table.key ?? '')]),
  };
}

function keyOf({ key }: TableShape, line: number, cell: SqlCell | undefined): string | null {
  if (key === null) return null;
  if (typeof cell === 'string' || typeof cell === 'number') return String(cell);
  if (typeof cell === 'object' && cell !== null && 'integer' in cell) return cell.integer;
  throw invalidLine(line, `${key} decides the partition of a row; give it a text or an integer`);
}

function cellOf(column: ColumnShape, field: Field, record: FileRecord): SqlCell | Misfit {
  const { kind, text } = field;
  if (kind === 'null') return null;
  // A spreadsheet cannot tell an empty text from NULL, so the column decides.
  if (kind === 'bare' && text === '')
    return column.kind === 'text' && !column.isNullable && !column.hasDefault ? '' : null;
  if (text.includes('\0')) return new Misfit('a text must not have NUL characters');
  if (column.kind === 'text' || kind === 'json') return textIn(column, field);
  if (column.kind === 'integer' || column.kind === 'real') return numberIn(column, field, record);
  if (kind === 'exact') return text;
  if (kind === 'literal') return truths.get(text) ?? numberOf(text) ?? text;
  if (column.kind === 'blob') return blobIn(field);
  // The column has no type, so the way in which the file writes the field decides.
  if (kind !== 'bare') return text;
  const isPlainNumber = /^-?(?:0|[1-9]\d*)(?:\.\d+)?(?:e[+-]\d+)?$|^-?Infinity$/.test(text);
  return (isPlainNumber ? numberOf(text) : hexBlobOf(text)) ?? text;
}

function textIn({ kind }: ColumnShape, { text }: Field): SqlCell | Misfit {
  return kind === 'integer' || kind === 'real' ? new Misfit('it must be a number') : text;
}

function numberIn(column: ColumnShape, field: Field, record: FileRecord): SqlCell | Misfit {
  let text = field.text.trim();
  if (/^(?:|null|\\N)$/i.test(text)) return null;
  const truth = truths.get(text.toLowerCase());
  if (truth !== undefined) return truth;
  if (record.mayHaveDecimalComma) {
    if (/^[+-]?[1-9]\d{0,2}[.,]\d{3}$/.test(text))
      return new Misfit(
        'its mark may be a decimal one, or separate thousands. Save the file with commas between the fields, and without such separators',
      );
    text = text.replace(/^([+-]?\d+),(\d+)$/, '$1.$2');
  }
  const number = numberOf(text);
  const isRounded = column.kind === 'integer' && /^[+-]?\d[.,]?\d*E\+\d+$/.test(text);
  if (isRounded && field.kind !== 'literal')
    return new Misfit('a spreadsheet has rounded it. Format that column as text, and save again');
  if (number !== undefined) return number;
  if (/^[+-]?\d+$/.test(text))
    return column.kind === 'real' ? { real: text } : new Misfit('an integer has at most 64 bits');
  // A table that is not STRICT may hold a text in this column, and its export must import again.
  if (field.kind === 'exact') return field.text;
  return new Misfit(
    'it must be a plain number, or true or false. Write a time as the number that the column holds',
  );
}

/** Undefined if the text is no number, or an integer that SQLite cannot hold. */
function numberOf(text: string): SqlCell | undefined {
  if (/^[+-]?\d+$/.test(text)) {
    const integer = BigInt(text);
    if (BigInt.asIntN(64, integer) !== integer) return undefined;
    return Number.isSafeInteger(Number(integer)) ? Number(integer) : { integer: String(integer) };
  }
  return decimal.test(text) || /^-?Infinity$/.test(text) ? { real: text } : undefined;
}

function blobIn({ kind, text }: Field): SqlCell | Misfit {
  const hex = hexBlobOf(text);
  if (hex !== undefined) return hex;
  if (kind === 'string' && Buffer.from(text, 'base64').toString('base64') === text)
    return { blob: text };
  const number = kind === 'bare' ? numberOf(text) : undefined;
  return (
    number ?? new Misfit("bytes are written as x'00ff' or \\x00ff, and in JSON also as base64")
  );
}

/** As `kommander sql` and PostgreSQL write bytes. */
function hexBlobOf(text: string): SqlCell | undefined {
  const [, own, other] = /^x'([\da-f]*)'$|^\\x([\da-f]*)$/i.exec(text) ?? [];
  const hex = own ?? other;
  if (hex === undefined || hex.length % 2 !== 0) return undefined;
  return { blob: Buffer.from(hex, 'hex').toString('base64') };
}
