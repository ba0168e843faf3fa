// The tokens that a backend makes for browsers: JSON Web Tokens (RFC 7519) with HS256, whose key is
// one of the port's own tokens. So every node can check them, and none has to store them.

export const signedLimits = {
  /** Whoever has a signed token can guess at its key offline, so the key must be long. */
  keyLengthMin: 32,
  /** Only the removal of its key revokes a token, so it must not last long. */
  ttlMsMax: 86_400_000,
  /** Keys in each of the two lists. */
  keysMax: 64,
} as const;

/** Keys of a service, or `'*'` for all. */
export type TokenKeys = readonly string[] | '*';

export interface Claims {
  /** Seconds since 1970. */
  readonly exp: number;
  readonly service: string;
  /** The id of the caller. */
  readonly sub?: string | undefined;
  readonly read?: TokenKeys | undefined;
  readonly write?: TokenKeys | undefined;
}

export function isTokenKeys(keys: unknown): keys is TokenKeys {
  if (!Array.isArray(keys)) return keys === '*';
  return keys.length <= signedLimits.keysMax && keys.every((key) => typeof key === 'string');
}
