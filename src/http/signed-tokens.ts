// Checks a token that a backend has signed with one of the port's tokens. No claim is read before
// the signature has been verified.

import { isUtf8 } from 'node:buffer';
import { createHmac, timingSafeEqual } from 'node:crypto';
import { isCallerId } from '../base/caller-id.ts';
import { fieldsIn } from '../client/protocol/answers.ts';
import { type Claims, isTokenKeys, signedLimits } from '../client/protocol/signed-tokens.ts';
import type { Grant } from './token-lines.ts';

/** Milliseconds by which the backend's clock may be ahead of the node's. */
const skewMsMax = 60_000;

export type SignedProblem = 'wrong-token' | 'expired-token' | 'wrong-claims';

/**
 * The tokens that may sign: only those that may write every key, because a signed token may name
 * any key and any caller.
 */
export function signingKeysOf(grants: readonly Grant[]): string[] {
  const maySign = ({ token, access }: Grant): boolean =>
    token.length >= signedLimits.keyLengthMin &&
    (typeof access === 'string' ? access === 'full' : access.write.includes(''));
  const lesser = grants.filter((grant) => !maySign(grant)).map(({ token }) => token);
  return grants.map(({ token }) => token).filter((token) => !lesser.includes(token));
}

export function claimsOf(
  token: string,
  keys: readonly string[],
  nowMs: number,
): Claims | SignedProblem {
  const [, signed = '', payload = '', signature] =
    /^([\w-]+\.([\w-]+))\.([\w-]{43})$/.exec(token) ?? [];
  if (signature === undefined) return 'wrong-token';
  // The algorithm is fixed, so the token's header is ignored.
  const given = Buffer.from(signature, 'base64url');
  const isSignedWith = (key: string): boolean =>
    timingSafeEqual(createHmac('sha256', key).update(signed).digest(), given);
  if (!keys.some(isSignedWith)) return 'wrong-token';
  const json = Buffer.from(payload, 'base64url');
  const claims = isUtf8(json) ? fieldsIn(json.toString()) : {};
  const { exp, nbf = 0, service, sub, read = [], write = [] } = claims;
  const isValid =
    typeof exp === 'number' &&
    1_000 * exp <= nowMs + signedLimits.ttlMsMax + skewMsMax &&
    typeof nbf === 'number' &&
    1_000 * nbf <= nowMs + skewMsMax &&
    typeof service === 'string' &&
    (sub === undefined || isCallerId(sub)) &&
    isTokenKeys(read) &&
    isTokenKeys(write);
  if (!isValid) return 'wrong-claims';
  return 1_000 * exp > nowMs ? { exp, service, sub, read, write } : 'expired-token';
}
