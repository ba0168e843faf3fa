// Reads the formats whose first line names the columns: CSV, and the format `text` of PostgreSQL's
// COPY and of MySQL, which has tabs and backslashes, and no quotes.

import { pipeline, Readable } from 'node:stream';
import { CsvError, parse } from 'csv-parse';
import { shownJson } from '../../base/shown-json.ts';
import { sizeText } from '../../base/wording.ts';
import { unguardedText } from '../text/rows.ts';
import {
  type Dialect,
  type Field,
  type FileOptions,
  type FileRecord,
  invalidLine,
  isBlank,
  lineEndsIn,
  recordLengthMax,
} from './fields.ts';

type Line = Pick<FileRecord, 'line' | 'fields' | 'joinedLineCount'>;

const delimiters = [',', ';', '\t', '|'];
const quotingAdvice = 'a field with a quote must be in quotes, and have that quote doubled';

/** What PostgreSQL and MySQL write after a backslash, and what it stands for. */
const escapes: Readonly<Record<string, string>> = {
  b: '\b',
  f: '\f',
  n: '\n',
  r: '\r',
  t: '\t',
  v: '\v',
  0: '\0',
  Z: '\u001a',
  '\\': '\\',
  '\t': '\t',
  '\n': '\n',
};

/** Whether a field would have another value in the format `text`. */
export function hasEscape(text: string): boolean {
  return /\\(?:[bfnrtv0Z\\]|$)/.test(text);
}

/** @param head the beginning of the text, with its whole first line */
export function csvRecords(
  chunks: AsyncIterable<string>,
  head: string,
  { format, nullText }: FileOptions,
): AsyncGenerator<FileRecord> {
  // In Excel, a first line such as `sep=;` sets the delimiter.
  const declaredDelimiter = /^"?sep=(.)"?[\r\n]/i.exec(head)?.[1];
  const delimiter = declaredDelimiter ?? delimiterOf(head);
  const lines = csvLines(chunks, {
    head,
    delimiter,
    firstLine: declaredDelimiter === undefined ? 1 : 2,
  });
  return recordsOf(nullText ? withNulls(lines, nullText) : lines, {
    mayHaveDecimalComma: delimiter !== ',',
    mayHaveNullMarkers: nullText === undefined,
    mayBeText: format === undefined && (delimiter === '\t' || hasOneColumn(head, delimiter)),
    mayBeGuarded: /^"(?:[^"]|"")*"(?:,"(?:[^"]|"")*")*\r\n/.test(head),
  });
}

/** @param head the beginning of the text, with its whole first line */
export function textRecords(
  chunks: AsyncIterable<string>,
  head: string,
  { nullText = '\\N' }: FileOptions,
): AsyncGenerator<FileRecord> {
  // MySQL does not escape a carriage return, so the first line tells whether one ends a line.
  const lineEnd = /^[^\n]*\r\n/.test(head) ? '\r\n' : '\n';
  async function* lines(): AsyncGenerator<Line> {
    for await (const { line, fields } of withNulls(escapedLines(chunks, lineEnd), nullText))
      yield { line, fields: fields.map((field) => unescaped(field, line)) };
  }
  return recordsOf(lines(), {});
}

async function* recordsOf(
  lines: AsyncIterable<Line>,
  dialect: Dialect,
): AsyncGenerator<FileRecord> {
  let header: Pick<FileRecord, 'names' | 'namesLine'> | undefined;
  for await (const { line, fields, joinedLineCount } of lines) {
    if (fields.length === header?.names.length)
      yield { line, ...header, fields, dialect, joinedLineCount };
    // Skip blank lines. In a file of one column, an empty line after the header is a row, which the
    // branch above has taken.
    else if (isBlank(fields) || (fields.length === 1 && fields[0]?.text === '')) continue;
    else if (header === undefined) {
      const names = fields.map(({ text }) => (dialect.mayBeGuarded ? unguardedText(text) : text));
      header = { names, namesLine: line };
    } else
      throw invalidLine(
        line,
        `it has ${fields.length} fields, and the first line ${header.names.length}; in CSV, a field with a delimiter or a line end must be in quotes${dialect.mayBeText ? '. A file of PostgreSQL or MySQL with tabs needs --format text' : ''}`,
      );
  }
}

/**
 * Turns unquoted fields that equal `nullText` into NULL. As in PostgreSQL, an empty field then
 * means the empty string.
 */
async function* withNulls(lines: AsyncIterable<Line>, nullText: string): AsyncGenerator<Line> {
  const marked = (field: Field): Field => {
    if (field.kind !== 'bare') return field;
    if (field.text === nullText) return { kind: 'null', text: '', written: nullText };
    return field.text === '' ? { kind: 'quoted', text: '', written: '' } : field;
  };
  for await (const each of lines) yield { ...each, fields: each.fields.map(marked) };
}

async function* csvLines(
  chunks: AsyncIterable<string>,
  given: { readonly head: string; readonly delimiter: string; readonly firstLine: number },
): AsyncGenerator<Line> {
  const { head, delimiter, firstLine } = given;
  // Few programs escape quotes in tab-separated files, so there a quote may be an ordinary
  // character.
  const allowsLiteralQuotes = delimiter === '\t' || hasOneColumn(head, delimiter);
  const countJoinedLines = joinedLineCounter(head);
  // Lines are counted here, because the parser counts a CR LF within quotes as two line ends.
  let nextLine = firstLine;
  const numbered = (parsed: Field[] | { record: Field[]; raw: string }): Line => {
    const line = nextLine;
    const fields = 'raw' in parsed ? checkedQuotes(parsed, line) : parsed;
    nextLine += fields.reduce((sum, { text }) => sum + lineEndsIn(text), 1);
    const joinedLineCount = 'raw' in parsed ? countJoinedLines(fields, parsed.raw) : undefined;
    return { line, fields, joinedLineCount };
  };
  const parser = parse({
    delimiter,
    record_delimiter: ['\r\n', '\n', '\r'],
    from_line: firstLine,
    max_record_size: recordLengthMax,
    // A space after a delimiter belongs to the text, unless the header line has one too.
    ltrim: firstLineOf(head).includes(`${delimiter} `),
    relax_column_count: true,
    relax_quotes: allowsLiteralQuotes,
    raw: allowsLiteralQuotes,
    cast: (text, { quoting }): Field => ({ kind: quoting ? 'quoted' : 'bare', text }),
    on_record: numbered as never,
  });
  // A failure of either side reaches the loop below.
  pipeline(Readable.from(chunks), parser, () => {});
  try {
    yield* parser as AsyncIterable<Line>;
  } catch (error) {
    if (!(error instanceof CsvError)) throw error;
    throw invalidLine(nextLine, `it is not valid CSV; ${quotingAdvice} (${error.code})`);
  }
}

/**
 * The parser's lenient mode lets a field continue after its closing quote. That is right for
 * `"Yes" she said`, but an unmatched quote at the start of a field would swallow all lines up to
 * the next quote. This accepts the first case and refuses the second.
 */
function checkedQuotes({ record, raw }: { record: Field[]; raw: string }, line: number): Field[] {
  return record.map((field) => {
    const { kind, text } = field;
    const isClosed = (): boolean => raw.includes(`"${text.replaceAll('"', '""')}"`);
    if (kind === 'bare' || !text.startsWith('"') || isClosed()) return field;
    if (!/[\t\r\n]/.test(text) && raw.includes(text)) return { kind: 'bare', text };
    throw invalidLine(line, `it is not valid CSV; ${quotingAdvice}`);
  });
}

/**
 * Where quotes may be ordinary characters, `"Big drill` and a later `disk 5"` look like one field.
 * Returns a function that detects this: it gives the number of lines in a record if two or more of
 * them could be rows themselves, and otherwise undefined.
 */
function joinedLineCounter(
  head: string,
): (fields: readonly Field[], raw: string) => number | undefined {
  // A file that quotes its names, as an export does, uses quotes as CSV syntax.
  if (/^\s*"/.test(head)) return () => undefined;
  const hasCrLf = /^[^\r\n]*\r\n/.test(head);
  return (fields, raw) => {
    if (!fields.some(({ text }) => /[\r\n]/.test(text))) return undefined;
    const whole = fields.map(({ text }) => text).join('\t');
    // Excel ends a row with CR LF, and a line within a cell with LF.
    if (hasCrLf && /\r\n?$/.test(raw) && !whole.includes('\r')) return undefined;
    const lines = whole.split(/\r\n?|\n/);
    const rows = lines.filter(
      (line) => fields.length === 1 || line.split('\t').length === fields.length,
    );
    return rows.length > 1 ? lines.length : undefined;
  };
}

/** The lines and fields of the format `text`, which still have their backslashes. */
async function* escapedLines(chunks: AsyncIterable<string>, lineEnd: string): AsyncGenerator<Line> {
  let line = 1;
  let rest = '';
  const lineOf = (text: string): Line => {
    const fields = splitUnescaped(text, '\t').map((each): Field => ({ kind: 'bare', text: each }));
    const first = line;
    line += 1 + lineEndsIn(text);
    return { line: first, fields };
  };
  for await (const text of chunks) {
    const lines = splitUnescaped(rest + text, lineEnd);
    rest = lines.pop() ?? '';
    for (const each of lines) yield lineOf(each);
    if (rest.length > recordLengthMax)
      throw invalidLine(line, `it is longer than ${sizeText(recordLengthMax)}`);
  }
  if (rest !== '') yield lineOf(rest);
}

/** A separator after an odd number of backslashes belongs to the text. */
function splitUnescaped(text: string, separator: string): string[] {
  const parts: string[] = [];
  let start = 0;
  for (let at = text.indexOf(separator); at >= 0; at = text.indexOf(separator, at + 1)) {
    let count = 0;
    while (text[at - count - 1] === '\\') count += 1;
    if (count % 2 === 1) continue;
    parts.push(text.slice(start, at));
    start = at + separator.length;
  }
  return [...parts, text.slice(start)];
}

function unescaped({ kind, text, written = text }: Field, line: number): Field {
  const plain = text.replace(/\\(.?)/gs, (found, sign: string) => {
    const character = escapes[sign];
    if (character !== undefined) return character;
    const advice = 'if a backslash is an ordinary character in this file, give --format csv';
    throw invalidLine(line, `${shownJson(found, 8)} is no escape of the format text; ${advice}`);
  });
  return { kind, text: plain, written };
}

/** The delimiter that occurs most often in the first line. */
function delimiterOf(head: string): string {
  const first = firstLineOf(head);
  const countOf = (delimiter: string): number => first.split(delimiter).length;
  return delimiters.reduce((best, each) => (countOf(each) > countOf(best) ? each : best));
}

/** A file of one column has no delimiter, so it is treated like a tab-separated file. */
function hasOneColumn(head: string, delimiter: string): boolean {
  return !firstLineOf(head).includes(delimiter);
}

/** The first line, with each quoted part replaced by `_`. */
function firstLineOf(head: string): string {
  const unquoted = head.trimStart().replace(/"[^"]*"/g, '_');
  return unquoted.split(/[\r\n]/, 1)[0] ?? '';
}
