// Formats untrusted values for messages and lists: shortened, and without control characters.

/**
 * Escapes characters that control a terminal or the direction of text, as JSON does; newlines and
 * tabs stay. The meaning of JSON text does not change.
 */
export function escapeControlCharacters(text: string): string {
  return text.replace(/[\p{Cc}\p{Bidi_Control}\p{Zl}\p{Zp}]/gu, (character) =>
    character === '\n' || character === '\t'
      ? character
      : `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** `value` as JSON, cut to `charsMax` characters, or a description when it has no JSON form. */
export function shownJson(value: unknown, charsMax: number): string {
  try {
    return escapeControlCharacters(JSON.stringify(value) ?? 'nothing').slice(0, charsMax);
  } catch (error) {
    // `JSON.parse` accepts any depth; `JSON.stringify` does not.
    if (error instanceof RangeError) return 'a value with too many levels';
    throw error;
  }
}

/** What `JSON.parse` says of one line of a file, without its own count of lines. */
export function jsonProblemOf(error: SyntaxError): string {
  return escapeControlCharacters(error.message.replace(/ \(line .*/, '')).toWellFormed();
}
