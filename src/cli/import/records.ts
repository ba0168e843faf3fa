// Reads a file of CSV or JSON lines as records of named fields, in constant memory. It finds the
// encoding, the format and the delimiter. `cells.ts` gives the fields the types of their columns.

import { pipeline, Readable } from 'node:stream';
import { CsvError, parse } from 'csv-parse';
import { KommanderError } from '../../base/errors.ts';
import { isObject } from '../../base/plain-object.ts';
import { sizeText } from '../../base/wording.ts';
import { unguardedText } from '../text/rows.ts';

export type FileFormat = 'csv' | 'jsonl';

/** A value as the file has it. */
export interface Field {
  /**
   * `bare` and `quoted` are fields of CSV. `exact` is a quoted field in an export of `kommander
   * sql`, which quotes only texts, so it is known to be a text. The others are from JSON: `literal`
   * is a number or a boolean, and `json` an object or an array.
   */
  readonly kind: 'bare' | 'quoted' | 'exact' | 'null' | 'string' | 'literal' | 'json';
  readonly text: string;
}

/** One row of the file. */
export interface FileRecord {
  /** The line on which it begins, from 1. */
  readonly line: number;
  /** The line that has its names. */
  readonly namesLine: number;
  readonly names: readonly string[];
  readonly fields: readonly Field[];
  /** Whether the file's delimiter leaves the comma free to be a decimal mark. */
  readonly mayHaveDecimalComma: boolean;
}

/** Bounds a record whose quote is never closed, and a file without line ends. */
export const recordLengthMax = 8_388_608;

const delimiters = [',', ';', '\t', '|'];

/**
 * @param format by default, the one that the first character suggests
 * @throws INVALID_LINE
 */
export async function* recordsIn(
  bytes: AsyncIterable<Uint8Array>,
  format?: FileFormat,
): AsyncGenerator<FileRecord> {
  const texts = textsIn(bytes);
  let head = '';
  while (!/\S[^\r\n]*[\r\n]./s.test(head) && head.length <= recordLengthMax) {
    const next = await texts.next();
    if (next.done) break;
    head += next.value;
  }
  async function* all(): AsyncGenerator<string> {
    yield head;
    yield* texts;
  }
  if (/^\s*\[\s*[{\]]/.test(head))
    throw invalidLine(
      1,
      'the file is one JSON array; write an object on each line, as jq -c ".[]" does',
    );
  const isJson = format === undefined ? /^\s*\{/.test(head) : format === 'jsonl';
  yield* isJson ? jsonRecords(all()) : csvRecords(all(), head);
}

/** The error for a line of the file. */
export function invalidLine(line: number, reason: string): KommanderError {
  return new KommanderError(`line ${line}: ${reason}`, {
    code: 'INVALID_LINE',
    details: { line },
  });
}

/** UTF-8, or with a byte order mark UTF-16, which PowerShell and spreadsheets write. */
async function* textsIn(bytes: AsyncIterable<Uint8Array>): AsyncGenerator<string> {
  let decoder: InstanceType<typeof TextDecoder> | undefined;
  let line = 1;
  const decoded = (chunk?: Uint8Array): string => {
    try {
      return decoder?.decode(chunk, { stream: chunk !== undefined }) ?? '';
    } catch {
      const [valid = ''] = new TextDecoder(decoder?.encoding).decode(chunk).split(/(?<=.)\ufffd/s);
      const advice = 'in a spreadsheet, save it as "CSV UTF-8"; or convert it with iconv';
      throw invalidLine(line + lineEndsIn(valid), `the file is not in UTF-8; ${advice}`);
    }
  };
  for await (const chunk of bytes) {
    decoder ??= new TextDecoder(encodingOf(chunk), { fatal: true });
    const text = decoded(chunk);
    line += lineEndsIn(text);
    yield text;
  }
  yield decoded();
}

function encodingOf([first, second]: Uint8Array): string {
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  return first === 0xfe && second === 0xff ? 'utf-16be' : 'utf-8';
}

function lineEndsIn(text: string): number {
  let count = 0;
  for (let at = text.indexOf('\n'); at >= 0; at = text.indexOf('\n', at + 1)) count += 1;
  return count;
}

async function* jsonRecords(texts: AsyncIterable<string>): AsyncGenerator<FileRecord> {
  let line = 0;
  let rest = '';
  for await (const text of texts) {
    const lines = (rest + text).split('\n');
    rest = lines.pop() ?? '';
    for (const each of lines) {
      line += 1;
      if (each.trim() !== '') yield jsonRecord(each, line);
    }
    if (rest.length > recordLengthMax)
      throw invalidLine(line + 1, `it is longer than ${sizeText(recordLengthMax)}`);
  }
  if (rest.trim() !== '') yield jsonRecord(rest, line + 1);
}

/** Node.js has these from version 21, but the compiler's library lacks them. */
const exactJson = JSON as unknown as {
  parse(
    text: string,
    reviver: (name: string, value: unknown, context: { source: string }) => unknown,
  ): unknown;
  rawJSON(text: string): object;
  isRawJSON(value: unknown): boolean;
};

function jsonRecord(text: string, line: number): FileRecord {
  let parsed: unknown;
  try {
    // A number keeps its digits, which a double might not hold.
    parsed = exactJson.parse(text, (_, value, { source }) =>
      typeof value === 'number' || typeof value === 'boolean' ? exactJson.rawJSON(source) : value,
    );
  } catch (error) {
    if (!(error instanceof SyntaxError)) throw error;
    throw invalidLine(
      line,
      `it is not JSON (${error.message}); each line must be one whole object`,
    );
  }
  if (!isObject(parsed) || Array.isArray(parsed) || exactJson.isRawJSON(parsed))
    throw invalidLine(line, 'it must be an object, with the names of columns');
  const fields = Object.values(parsed).map(jsonField);
  return { line, namesLine: line, names: Object.keys(parsed), fields, mayHaveDecimalComma: false };
}

function jsonField(value: unknown): Field {
  if (value === null) return { kind: 'null', text: '' };
  if (typeof value === 'string') return { kind: 'string', text: value };
  return { kind: exactJson.isRawJSON(value) ? 'literal' : 'json', text: JSON.stringify(value) };
}

/** @param head the beginning of the text, with its whole first line */
async function* csvRecords(texts: AsyncIterable<string>, head: string): AsyncGenerator<FileRecord> {
  // Excel takes a first line such as `sep=;` for the delimiter.
  const named = /^"?sep=(.)"?[\r\n]/i.exec(head)?.[1];
  const delimiter = named ?? delimiterOf(head);
  const isOwnExport = /^"(?:[^"]|"")*"(?:,"(?:[^"]|"")*")*\r\n/.test(head);
  let header: Pick<FileRecord, 'names' | 'namesLine'> | undefined;
  // Lines are counted here, because the parser counts a CR LF within quotes as two line ends.
  let nextLine = named === undefined ? 1 : 2;
  const numbered = (fields: readonly Field[]): Pick<FileRecord, 'line' | 'fields'> => {
    const line = nextLine;
    nextLine += fields.reduce((sum, { text }) => sum + lineEndsIn(text), 1);
    return { line, fields };
  };
  const parser = parse({
    delimiter,
    record_delimiter: ['\r\n', '\n', '\r'],
    from_line: nextLine,
    max_record_size: recordLengthMax,
    // A space after a delimiter belongs to the text, unless the names have one too.
    ltrim: firstLineOf(head).includes(`${delimiter} `),
    relax_column_count: true,
    cast: (text, { quoting }): Field => {
      if (!quoting) return { kind: 'bare', text };
      return isOwnExport ? { kind: 'exact', text: unguardedText(text) } : { kind: 'quoted', text };
    },
    on_record: numbered as never,
  });
  // A failure of either side reaches the loop below.
  pipeline(Readable.from(texts), parser, () => {});
  try {
    for await (const parsed of parser) {
      const { line, fields } = parsed as ReturnType<typeof numbered>;
      const isBlank = fields.every(({ kind, text }) => kind === 'bare' && text.trim() === '');
      // Empty rows, which spreadsheets write, are skipped. In our own export they are rows of NULL.
      if (isBlank && !(isOwnExport && fields.length === header?.names.length)) continue;
      if (header === undefined) header = { names: fields.map(({ text }) => text), namesLine: line };
      else yield csvRecord({ line, ...header, fields, mayHaveDecimalComma: delimiter !== ',' });
    }
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    const advice = 'a field with a quote must be in quotes, and have that quote doubled';
    throw invalidLine(nextLine, `it is not valid CSV; ${advice} (${error.code})`);
  }
}

function csvRecord(record: FileRecord): FileRecord {
  const { line, names, fields } = record;
  if (fields.length === names.length) return record;
  throw invalidLine(
    line,
    `it has ${fields.length} fields, and the first line ${names.length}; a field with a delimiter or a line end must be in quotes`,
  );
}

/** The delimiter that occurs most often in the first line. */
function delimiterOf(head: string): string {
  const first = firstLineOf(head);
  const countOf = (delimiter: string): number => first.split(delimiter).length;
  return delimiters.reduce((best, each) => (countOf(each) > countOf(best) ? each : best));
}

/** The first line, with each quoted part replaced by `_`. */
function firstLineOf(head: string): string {
  const unquoted = head.trimStart().replace(/"[^"]*"/g, '_');
  return unquoted.split(/[\r\n]/, 1)[0] ?? '';
}
