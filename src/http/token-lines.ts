// Parses the file of bearer tokens. A line has a token, and after it optional limits: `read-only`,
// or key prefixes such as `read=app/` and `write=app/`. It may also name the holder with `id=`.
//
// Any 16 or more printable characters are a token. So a line that looks like a mistake, such as
// `"…"` or `TOKEN=…`, may be in use exactly as it is written. Such a doubtful line stays valid and
// gets a warning, and the token that was probably meant is accepted too. No message contains a
// token.

import { aCallerId, isCallerId } from '../base/caller-id.ts';
import type { KommanderError } from '../base/errors.ts';
import { usageError } from '../base/usage-error.ts';

/** The form of a line, for messages. */
const tokenRule =
  '16 to 1024 printable ASCII characters without spaces, and after them "read=PREFIX" and "write=PREFIX", or "read-only" or nothing';
const tokenForm = /^[\x21-\x7e]{16,1024}$/;
const prefixRule =
  'the beginning of keys, as in "read=app/", or "*" alone for all keys; percent-encode spaces, commas, quotes, "*", "%" and what is not ASCII';
const limitStart = /^(?:read|write)=/;
const misplacedLimit = /(?:^|[,;:|])(?:read|write)=[^=]/;
const misplacedAdvice =
  '"read=" or "write=" is a part of a token and limits nothing: put it after its token, on the same line, with a space before it';
/** Tokens in one file. Every request is compared with all of them. */
export const tokensMax = 100;
/** Prefixes of one token. Every key of a request is compared with all of them. */
export const prefixesMax = 64;

/** What a caller may do. `read-only` shows the state of the cluster, but not its data. */
export type Access = 'full' | 'read-only' | Prefixes;

/**
 * The key prefixes that a token may access, shortest first. What it may write, it may also read.
 */
export interface Prefixes {
  readonly read: readonly string[];
  readonly write: readonly string[];
}

export interface Grant {
  readonly token: string;
  readonly access: Access;
  /** Who the holder is, for the hooks and commands of services. */
  readonly id?: string;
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
 * The tokens in a string, one per line, each with its limits after it. Limits follow a blank, so a
 * release that does not know them refuses the file. A `#` begins a comment
 * at the start of a line or after a blank.
 *
 * @param origin what the text is called in messages
 * @throws INVALID_OPTION there are none or too many, or a line is not a token; the message has the
 *   number of the line, not its text
 */
export function parseTokens(text: string, origin: string): TokenLines {
  const written: Grant[] = [];
  const probablyMeant: Grant[] = [];
  const warnings: string[] = [];
  for (const [at, line] of text.split(/\r\n?|\n/).entries()) {
    const content = line.replace(/(?:^|\s)#.*/s, '').trim();
    if (content === '') continue;
    const grant = grantOf(content, (problem) => badTokens(origin, `line ${at + 1} ${problem}`));
    if (written.push(grant) > tokensMax)
      throw badTokens(origin, `it has more than ${tokensMax} tokens`);
    const mistake = likelyMistakeIn(grant.token);
    if (mistake === undefined) continue;
    warnings.push(`${origin}, line ${at + 1}: ${mistake.advice}`);
    if (mistake.probableToken !== undefined)
      probablyMeant.push({ ...grant, token: mistake.probableToken });
  }
  if (written.length === 0) throw badTokens(origin, `it has no token: expected ${tokenRule}`);
  checkPrefixedTokens([...written, ...probablyMeant], origin);
  const extraGrants = probablyMeant.filter(({ token }) =>
    written.every((each) => each.token !== token),
  );
  return { grants: [...written, ...extraGrants], warnings };
}

function grantOf(line: string, refusal: (problem: string) => Error): Grant {
  const [token = '', ...words] = line.split(/\s+/);
  const word = words.find((each) => each.startsWith('id='));
  const limits = words.filter((each) => each !== word);
  const grant = { token, access: accessOf(token, limits, refusal) };
  if (word === undefined) return grant;
  const id = percentDecoded(word.slice('id='.length));
  if (isCallerId(id)) return { ...grant, id };
  throw refusal(`has an invalid id: expected ${aCallerId.expected}`);
}

function accessOf(
  token: string,
  limits: readonly string[],
  refusal: (problem: string) => Error,
): Access {
  if (tokenForm.test(token)) {
    if (limits.length === 0) return 'full';
    if (/^read[-_]?only$/i.test(limits.join(' '))) return 'read-only';
    if (limits.every((each) => limitStart.test(each))) return prefixesOf(limits, refusal);
  }
  throw refusal(`is not a token: expected ${tokenRule}`);
}

function prefixesOf(limits: readonly string[], refusal: (problem: string) => Error): Prefixes {
  if (limits.length > prefixesMax) throw refusal(`has more than ${prefixesMax} prefixes`);
  function decoded(words: readonly string[]): string[] {
    const prefixes = words.map((word) => {
      const written = word.replace(limitStart, '');
      if (written === '*') return '';
      // An empty prefix may come from an unset variable; the others look like patterns or lists.
      const isPlain = /^[\x21-\x7e]{1,3072}$/.test(written) && !/[*,"']/.test(written);
      const prefix = isPlain ? percentDecoded(written) : undefined;
      if (prefix !== undefined) return prefix;
      throw refusal(`has an invalid prefix: expected ${prefixRule}`);
    });
    return [...new Set(prefixes)].sort((one, other) => one.length - other.length);
  }
  return {
    read: decoded(limits),
    write: decoded(limits.filter((each) => each.startsWith('write='))),
  };
}

/** Refuses lines that would defeat a token's prefixes or id. */
function checkPrefixedTokens(grants: readonly Grant[], origin: string): void {
  const prefixed = grants.filter(
    ({ access, id }) => typeof access === 'object' || id !== undefined,
  );
  if (prefixed.length === 0) return;
  if (grants.some(({ token }) => misplacedLimit.test(token)))
    throw badTokens(origin, misplacedAdvice);
  if (prefixed.some((one) => grants.some((other) => other !== one && other.token === one.token)))
    throw badTokens(
      origin,
      'a token with prefixes or an id is listed twice: put all of them on one line',
    );
}

function likelyMistakeIn(
  token: string,
): { readonly advice: string; readonly probableToken?: string } | undefined {
  if (misplacedLimit.test(token)) return { advice: misplacedAdvice };
  // The part before the comma is not accepted as read-only: its holder could append the rest, and
  // would have full access.
  if (/[,;:=|]["']?read[-_]?only["']?[,;]?$/i.test(token)) {
    return {
      advice:
        '"read-only" is a part of this token and does not limit it: put a space before "read-only", and nothing else',
    };
  }
  const probableToken = token
    .replace(/^\w*token\w*=(?=[^=])/i, '')
    .replace(/[,;]$/, '')
    .replace(/^(["'])(.*)\1$/, '$2');
  if (probableToken === token) return undefined;
  const advice =
    'quotes, a name with "=" or a comma are sent as a part of the token: write the token alone';
  return tokenForm.test(probableToken) ? { advice, probableToken } : { advice };
}

function percentDecoded(text: string): string | undefined {
  try {
    return decodeURIComponent(text);
  } catch {
    return undefined;
  }
}

export function badTokens(origin: string, problem: string, cause?: unknown): KommanderError {
  return usageError(
    `tokens of the HTTP API, ${origin}: ${problem}`,
    { option: 'httpTokenFile' },
    cause,
  );
}
