// Bearer tokens of the HTTP API: reads them and checks requests against them. A file is read again
// after a second, so that tokens can be changed without a restart. No error or event contains a
// token.

import { hash, timingSafeEqual } from 'node:crypto';
import { statSync } from 'node:fs';
import { assert } from '../base/assert.ts';
import { messageOf } from '../base/thrown.ts';
import { decodeAsciiFile } from '../base/written-text.ts';
import type { Claims } from '../client/protocol/signed-tokens.ts';
import { readWrittenBytes } from '../net/index.ts';
import type { Clock } from '../ports/clock.ts';
import type { Observer } from '../ports/observer.ts';
import { claimsOf, type SignedProblem, signingKeysOf } from './signed-tokens.ts';
import { badTokens, type Grant, parseTokens } from './token-lines.ts';

/** Milliseconds after which the file is read again. */
const freshMs = 1_000;

/** A file with one token per line, or such lines and what messages call them. */
export type TokenSource =
  { readonly file: string } | { readonly token: string; readonly sourceName?: string };

/** The tokens that are accepted now. */
export interface Tokens {
  /** Undefined for a wrong token. The check takes the same time for every wrong token. */
  grantOf(token: string): Grant | undefined;
  /** For a token that is not listed, but may be signed with one that is. */
  claimsOf(token: string): Claims | SignedProblem;
}

/**
 * The tokens of a source. When a file cannot be read any more, the tokens that were read before
 * stay valid, and the event `http-tokens-not-read` reports it.
 *
 * @throws INVALID_OPTION the file cannot be read, or does not contain valid tokens
 */
export function openTokens(
  source: TokenSource,
  { clock, observer }: { readonly clock: Clock; readonly observer: Observer },
): Tokens {
  function digestsIn(text: string, origin: string): Digests {
    const { grants, warnings } = parseTokens(text, origin);
    // One event, because the log combines repeated warnings.
    if (warnings.length > 0)
      observer({
        level: 'warn',
        name: 'http-token-doubtful',
        fields: { advice: warnings.join('; ') },
      });
    const byDigest = new Map(grants.map((grant) => [digestOf(grant.token), grant]));
    return { byDigest, signingKeys: signingKeysOf(grants) };
  }

  if ('token' in source) {
    const digests = digestsIn(source.token, source.sourceName ?? 'KOMMANDER_HTTP_TOKEN');
    return tokensOf(() => digests, clock);
  }
  const { file } = source;
  let text = readTokenFile(file);
  let digests = digestsIn(text, file);
  let readMs = clock.monotonicMs();
  let isReadable = true;

  function refresh(): void {
    const nowMs = clock.monotonicMs();
    if (nowMs - readMs < freshMs) return;
    readMs = nowMs;
    try {
      const currentText = readTokenFile(file);
      if (currentText !== text) digests = digestsIn(currentText, file);
      if (currentText !== text)
        observer({ level: 'info', name: 'http-tokens-changed', fields: { file } });
      text = currentText;
      isReadable = true;
    } catch (error) {
      if (isReadable) observer({ level: 'error', name: 'http-tokens-not-read', fields: { error } });
      isReadable = false;
    }
  }

  return tokensOf(() => {
    refresh();
    return digests;
  }, clock);
}

interface Digests {
  readonly byDigest: ReadonlyMap<Buffer, Grant>;
  readonly signingKeys: readonly string[];
}

function tokensOf(currentDigests: () => Digests, clock: Clock): Tokens {
  // A digest costs as much as the rest of a request's checks, and most requests repeat a token.
  let last: { readonly grant: Grant; readonly digests: Digests } | undefined;
  return {
    grantOf(token) {
      const digests = currentDigests();
      if (last?.digests === digests && isSameToken(token, last.grant.token)) return last.grant;
      const grant = grantAmong(digests.byDigest, token);
      if (grant !== undefined) last = { grant, digests };
      return grant;
    },
    claimsOf: (token) => claimsOf(token, currentDigests().signingKeys, clock.wallMs()),
  };
}

/**
 * The text of a file of tokens.
 *
 * @throws INVALID_OPTION
 */
export function readTokenFile(file: string): string {
  try {
    // A pipe can be read only once; the next read would block.
    if (statSync(file, { throwIfNoEntry: false })?.isFile() === false)
      throw new Error('it is not a file');
    return decodeAsciiFile(readWrittenBytes(file));
  } catch (cause) {
    throw badTokens(file, `it cannot be read: ${messageOf(cause)}`, cause);
  }
}

/** All digests have the same length, and do not reveal where two tokens differ. */
function digestOf(token: string): Buffer {
  return hash('sha256', token, 'buffer');
}

/** Its time depends only on the length of `given`, and so says nothing about `known`. */
function isSameToken(given: string, known: string): boolean {
  let difference = given.length ^ known.length;
  for (let at = 0; at < given.length; at++)
    difference |= given.charCodeAt(at) ^ known.charCodeAt(at % known.length);
  return difference === 0;
}

/** A token that is listed twice has the lesser access. */
function grantAmong(digests: ReadonlyMap<Buffer, Grant>, token: string): Grant | undefined {
  assert(digests.size > 0, 'without tokens every request would be refused');
  const digest = digestOf(token);
  let found: Grant | undefined;
  for (const [each, grant] of digests)
    if (timingSafeEqual(each, digest) && found?.access !== 'read-only') found = grant;
  return found;
}
