// Makes a token for a browser, without asking a node.

import { utf8Bytes } from '../../base/bytes.ts';
import { aCallerId } from '../../base/caller-id.ts';
import { invalidOption } from '../../base/errors.ts';
import { type OptionTable, settingsOf } from '../../base/option-table.ts';
import { checkOptions } from '../core/arguments.ts';
import { webClock } from '../core/runtime.ts';
import { base64Of } from '../core/sessions.ts';
import {
  type Claims,
  isTokenKeys,
  signedLimits,
  type TokenKeys,
} from '../protocol/signed-tokens.ts';

/** The argument of `createToken`: what the token's holder may call, and for how long. */
export interface TokenOptions {
  /**
   * The signing secret: an access token of the nodes' HTTP port that has at least 32 characters and
   * may write all keys.
   */
  readonly signWith: string;
  /** The name of the only service that the new token reaches. */
  readonly service: string;
  /** Up to 64 whole keys whose queries it may call, or `'*'` for all. Default: none. */
  readonly read?: TokenKeys | undefined;
  /** The keys whose commands and queries it may call, likewise. Default: none. */
  readonly write?: TokenKeys | undefined;
  /** What the hook and the commands get as `caller`: 1 to 255 characters. */
  readonly id?: string | undefined;
  /** Milliseconds for which it is valid. Range: 1,000 to 86,400,000. Default: 900,000. */
  readonly ttlMs?: number | undefined;
}

const { keyLengthMin, keysMax, ttlMsMax } = signedLimits;
const someKeys = { expected: `a list of up to ${keysMax} keys, or '*'`, accepts: isTokenKeys };

const tokenTable: OptionTable<TokenOptions & { readonly ttlMs: number }> = {
  signWith: {
    expected: `a token of at least ${keyLengthMin} characters, without its limits`,
    accepts: (key) => typeof key === 'string' && key.length >= keyLengthMin && /^[!-~]+$/.test(key),
    isRequired: true,
    isSecret: true,
  },
  service: { expected: 'a name', accepts: (name) => typeof name === 'string', isRequired: true },
  read: someKeys,
  write: someKeys,
  id: aCallerId,
  ttlMs: { min: 1_000, max: ttlMsMax, byDefault: 900_000 },
};

/**
 * A short-lived token for some keys of one service. Call it in your backend, never in the page.
 * @throws INVALID_OPTION
 */
export async function createToken(options: TokenOptions): Promise<string> {
  checkOptions(options, tokenTable);
  const { signWith, service, read, write, id: sub, ttlMs } = settingsOf(tokenTable, options);
  if ((read ?? write) === undefined)
    throw invalidOption('read', 'or write must be given, or the token would allow nothing');
  for (const [name, keys] of Object.entries({ read, write }))
    if (keys !== '*' && keys?.includes('*'))
      throw invalidOption(name, `lists whole keys; for all keys, give ${name}: '*' without a list`);
  const exp = Math.ceil((webClock.wallMs() + ttlMs) / 1_000);
  const claims: Claims = { exp, service, sub, read, write };
  const parts = [{ alg: 'HS256', typ: 'JWT' }, claims];
  const signed = parts.map((part) => base64UrlOf(bytesOf(JSON.stringify(part)))).join('.');
  const hmac = { name: 'HMAC', hash: 'SHA-256' };
  const key = await crypto.subtle.importKey('raw', bytesOf(signWith), hmac, false, ['sign']);
  const signature = await crypto.subtle.sign(hmac, key, bytesOf(signed));
  return `${signed}.${base64UrlOf(new Uint8Array(signature))}`;
}

function bytesOf(text: string): Uint8Array<ArrayBuffer> {
  return new Uint8Array(utf8Bytes(text));
}

function base64UrlOf(bytes: Uint8Array): string {
  return base64Of(bytes).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '');
}
