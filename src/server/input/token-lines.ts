// What the lines of a file of tokens mean. Any 16 or more printable characters are a token, so a
// line such as `"…"` or `TOKEN=…` may be in use exactly as it is written: it stays valid, and gets
// a warning. No message contains a token.

import type { KommanderError } from '../../base/errors.ts';
import { usageError } from './usage-error.ts';

/** The form of a line, for messages. */
const tokenRule =
  '16 to 1024 printable ASCII characters without spaces, and after them "read-only" or nothing';
const tokenForm = /^[\x21-\x7e]{16,1024}$/;
/** Tokens in one file. Every request is compared with all of them. */
export const tokensMax = 100;

/** What a caller may do. `read-only` shows the state of the cluster, but not its data. */
export type Access = 'full' | 'read-only';

export interface Grant {
  readonly token: string;
  readonly access: Access;
}

export interface TokenLines {
  /**
   * At least one: first the tokens as they are written, then the tokens that doubtful lines
   * probably mean.
   */
  readonly grants: readonly Grant[];
  /** A sentence for each doubtful line. */
  readonly warnings: readonly string[];
}

/**
 * The tokens in a text, one per line, each with `read-only` after it or not. A `#` begins a comment
 * at the start of a line or after a blank.
 *
 * @param origin what the text is called in messages
 * @throws INVALID_OPTION there are none or too many, or a line is not a token; the message has the
 *   number of the line, not its text
 */
export function parseTokens(text: string, origin: string): TokenLines {
  const written: Grant[] = [];
  const enclosed: Grant[] = [];
  const warnings: string[] = [];
  for (const [at, line] of text.split(/\r\n?|\n/).entries()) {
    const whole = line.replace(/(?:^|\s)#.*/s, '').trim();
    if (whole === '') continue;
    const token = whole.replace(/[ \t]read[-_]?only$/i, '').trimEnd();
    if (!tokenForm.test(token))
      throw badTokens(origin, `line ${at + 1} is not a token: expected ${tokenRule}`);
    const access = token === whole ? 'full' : 'read-only';
    if (written.push({ token, access }) > tokensMax)
      throw badTokens(origin, `it has more than ${tokensMax} tokens`);
    const doubt = doubtOf(token);
    if (doubt === undefined) continue;
    warnings.push(`${origin}, line ${at + 1}: ${doubt.advice}`);
    if (doubt.meant !== undefined) enclosed.push({ token: doubt.meant, access });
  }
  if (written.length === 0) throw badTokens(origin, `it has no token: expected ${tokenRule}`);
  const others = enclosed.filter(({ token }) => written.every((each) => each.token !== token));
  return { grants: [...written, ...others], warnings };
}

function doubtOf(token: string): { readonly advice: string; readonly meant?: string } | undefined {
  // The part before the comma is not accepted as read-only: its holder could append the rest, and
  // would have full access.
  if (/[,;:=|]["']?read[-_]?only["']?[,;]?$/i.test(token)) {
    return {
      advice:
        '"read-only" is a part of this token and does not limit it: put a space before "read-only", and nothing else',
    };
  }
  const meant = token
    .replace(/^\w*token\w*=(?=[^=])/i, '')
    .replace(/[,;]$/, '')
    .replace(/^(["'])(.*)\1$/, '$2');
  if (meant === token) return undefined;
  const advice =
    'quotes, a name with "=" or a comma are sent as a part of the token: write the token alone';
  return tokenForm.test(meant) ? { advice, meant } : { advice };
}

export function badTokens(origin: string, problem: string, cause?: unknown): KommanderError {
  return usageError(
    `tokens of the HTTP API, ${origin}: ${problem}`,
    { option: 'httpTokenFile' },
    cause,
  );
}
