// Lines and tables on a terminal. Names, keys and messages of users stand in them, and must not be
// able to imitate a row or a column.

import { escapeControlCharacters } from '../../base/shown-json.ts';

/** Escapes every control character, including newlines and tabs. */
export function oneLine(text: string): string {
  return escapeControlCharacters(text).replaceAll('\n', '\\n').replaceAll('\t', '\\t');
}

/** Exactly one line of output for each of `lines`. */
export function linesText(lines: readonly string[]): string {
  return lines.map((line) => `${oneLine(line)}\n`).join('');
}

/** The text, or its beginning and an ellipsis, in at most `lengthMax` characters. */
export function cutToFit(text: string, lengthMax: number): string {
  return text.length > lengthMax ? `${text.slice(0, lengthMax - 1).toWellFormed()}…` : text;
}

/** A table with a heading; empty if there are no rows. */
export function tableText(heads: readonly string[], rows: readonly (readonly string[])[]): string {
  return rows.length === 0 ? '' : linesText(alignedLines([heads, ...rows]));
}

/** The rows as lines, every column as wide as its widest cell. */
export function alignedLines(given: readonly (readonly string[])[]): string[] {
  const rows = given.map((row) => row.map(oneLine));
  const columnCount = Math.max(0, ...rows.map((row) => row.length));
  const widths = Array.from({ length: columnCount }, (_, at) =>
    rows.reduce((width, row) => Math.max(width, row[at]?.length ?? 0), 0),
  );
  return rows.map((row) =>
    row
      .map((cell, at) => cell.padEnd(widths[at] ?? 0))
      .join('  ')
      .trimEnd(),
  );
}
