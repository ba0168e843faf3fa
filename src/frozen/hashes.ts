// Hashes of texts that are equal in every checkout.

import { hash } from 'node:crypto';

/**
 * A quoted text, or else a stretch of white space, including the comments that follow white space.
 */
const textOrSpace =
  /('(?:[^'\\\n]|\\.)*'|"(?:[^"\\\n]|\\.)*"|`(?:[^`\\]|\\.)*`)|\s(?:\s|\/\/[^\n]*|\/\*.*?\*\/)*/gs;

/** The text as Git stores it: its lines end with LF, and it has no byte order mark. */
export function asStored(text: string): string {
  return text.replace(/^\uFEFF/, '').replaceAll('\r\n', '\n');
}

/** A hash of 64 bits, which is plenty against accidental collisions. */
export function exactHash(text: string): string {
  return hash('sha256', asStored(text)).slice(0, 16);
}

/**
 * Like `exactHash`, but ignores comments and the amount of white space. It uses no parser, so that
 * a node can call it without esbuild. It may therefore misread a regular expression, so wherever
 * the bundles themselves can be compared, their comparison decides.
 */
export function textHash(source: string): string {
  const spaced = ` ${asStored(source)} `;
  return exactHash(spaced.replace(textOrSpace, (_, text?: string) => text ?? ' '));
}
