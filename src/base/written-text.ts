// Reads text files that people write, in the encodings that editors and shells use: UTF-8 with or
// without a byte order mark, and UTF-16 with one, as on Windows.

import { MalformedBytesError } from './bytes.ts';

// Every JavaScript runtime has this class, but TypeScript's language library, the only one that
// this folder compiles with, lacks it.
declare class TextDecoder {
  constructor(label: string, options: { readonly fatal: boolean });
  /** Without the byte order mark. */
  decode(bytes: Uint8Array): string;
}

/**
 * The text of a file, without its byte order mark.
 *
 * @throws MalformedBytesError the encoding is another one; the message says what to do and quotes
 *   nothing of the file
 */
export function decodeTextFile(bytes: Uint8Array): string {
  try {
    return new TextDecoder(encodingOf(bytes), { fatal: true }).decode(bytes);
  } catch {
    throw new MalformedBytesError(
      'it is not UTF-8, nor UTF-16 with a byte order mark: save it as UTF-8',
    );
  }
}

/**
 * The text of a file in which only comments may be other than ASCII. U+FFFD replaces invalid
 * characters.
 */
export function decodeAsciiFile(bytes: Uint8Array): string {
  return new TextDecoder(encodingOf(bytes), { fatal: false }).decode(bytes);
}

/**
 * The text of a PEM file without empty lines and surrounding blanks, which OpenSSL does not accept.
 */
export function decodePemFile(bytes: Uint8Array): string {
  const lines = decodeAsciiFile(bytes).split(/[\r\n]+/);
  return lines.map((line) => (line.trim() === '' ? '' : `${line.trim()}\n`)).join('');
}

/** UTF-8 text never begins with a byte order mark of UTF-16. */
export function encodingOf([first, second]: Uint8Array): string {
  if (first === 0xff && second === 0xfe) return 'utf-16le';
  return first === 0xfe && second === 0xff ? 'utf-16be' : 'utf-8';
}
