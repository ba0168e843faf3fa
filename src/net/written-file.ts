// Reads hand-written files, such as configuration, and checks directories that are named on the
// command line. Files are read up to a bound, in any Unicode encoding, and errors say what to do.
// No message shows the content of a file: it may be a secret.

import { closeSync, existsSync, fstatSync, openSync, readSync } from 'node:fs';
import { usageError } from '../base/usage-error.ts';
import { decodeTextFile } from '../base/written-text.ts';

/** Bytes of a file that a person writes. */
const writtenBytesMax = 1_048_576;

/** @throws Error the file cannot be read; the message fits after "cannot be read: " */
export function readWrittenText(path: string): string {
  return decodeTextFile(readWrittenBytes(path));
}

/** Reads a file without decoding it. The file may be a pipe: `--config <(…)`. */
export function readWrittenBytes(path: string, bytesMax: number = writtenBytesMax): Uint8Array {
  let file: number;
  try {
    file = openSync(path, 'r');
  } catch (error) {
    const hint = pathMistakeAdvice(path);
    if (!(error instanceof Error) || hint === undefined) throw error;
    throw new Error(`${error.message}; ${hint}`, { cause: error });
  }
  try {
    if (fstatSync(file).isDirectory()) throw new Error('it is a directory, not a file');
    return readUpTo(file, bytesMax);
  } finally {
    closeSync(file);
  }
}

function readUpTo(file: number, bytesMax: number): Uint8Array {
  const pieces: Uint8Array[] = [];
  let byteLength = 0;
  while (byteLength <= bytesMax) {
    const piece = new Uint8Array(65_536);
    const bytesRead = readSync(file, piece);
    if (bytesRead === 0) return Buffer.concat(pieces);
    pieces.push(piece.subarray(0, bytesRead));
    byteLength += bytesRead;
  }
  throw new Error(`it is larger than ${bytesMax} bytes: is it the right file?`);
}

/**
 * Refuses a new directory whose name is probably a mistake, such as `~/data`, because only a shell
 * expands `~`. An existing directory is always accepted.
 *
 * @throws INVALID_OPTION
 */
export function checkDirectory(path: string, option: string): void {
  const problem = pathMistakeAdvice(path);
  if (problem === undefined || existsSync(path)) return;
  throw usageError(`--${option}: there is no ${JSON.stringify(path)}, and ${problem}`, {
    option,
    value: path,
  });
}

/**
 * Advice if a path contains characters that a shell would remove or expand, but an env file leaves
 * in place.
 */
function pathMistakeAdvice(path: string): string | undefined {
  if (path === '') return 'it is empty: name a path, or leave it out';
  if (/^~/.test(path)) return 'only a shell knows what ~ is: write the whole path';
  if (/^(["']).*\1$/.test(path)) return 'the quotes are a part of it: leave them out';
  if (path.trim() !== path) return 'it begins or ends with a blank or a line end: leave it out';
  return undefined;
}
