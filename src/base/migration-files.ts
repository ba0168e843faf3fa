// Lets the error of a migration name its file. The files of a folder are concatenated into one SQL
// string, with a marker comment before each. Comments change nothing that is stored.

import { notesOf, withNotes } from './error-notes.ts';
import { isKommanderError } from './errors.ts';

const marker = '-- kommander file:';
const markers = /^-- kommander file:(.*)\n?/gm;

/**
 * Files as one text for the options `schema` and `migrate`; empty if there are none. A file may end
 * in a comment, or without `;`. What is appended to the text belongs to no file.
 */
export function sqlOfFiles(
  files: readonly { readonly name: string; readonly sql: string }[],
): string {
  // A name must not end its own comment, or anything that the file before has left open.
  const parts = files.map(
    ({ name, sql }) => `${marker}${name.replace(/[\p{C}\p{Zl}\p{Zp}*'"`\]]/gu, '_')}\n${sql}`,
  );
  return parts.length === 0 ? '' : [...parts, `${marker}\n`].join('\n;\n');
}

/** Whether a string has a result of `sqlOfFiles` in it. */
export function hasFiles(text: string): boolean {
  return text.includes(marker);
}

export function withoutMarkers(sql: string): string {
  return sql.replace(markers, '');
}

/** Notes the file of the statement at this position of `sql`, for `prefixWithFile`. */
export function noteFile(error: unknown, sql: string, position: number): void {
  const file = filesIn(sql.slice(0, position)).at(-1);
  if (file && error instanceof Error) withNotes(error, { file });
}

/** Begins the message of an error with the file that was noted for `original`. */
export function prefixWithFile(error: unknown, original: unknown = error): unknown {
  const { file } = notesOf(original);
  // An error of Kommander is about the node or its disk, and may be thrown again elsewhere.
  if (file !== undefined && error instanceof Error && !isKommanderError(error))
    error.message = `${file}: ${error.message}`;
  return error;
}

/** The error for a problem that shows only when all files of a step have run. */
export function failedAfter(step: unknown, problem: string): Error {
  const [first, ...others] = typeof step === 'string' ? filesIn(step).filter(Boolean) : [];
  const files = others.length > 0 ? `${first} to ${others.at(-1)}` : first;
  return new Error(files === undefined ? problem : `${files}: ${problem}`);
}

function filesIn(sql: string): string[] {
  return Array.from(sql.matchAll(markers), ([, name = '']) => name);
}
