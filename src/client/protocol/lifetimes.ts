// The limits of keys that expire and of leases, as the client and the server know them. The
// contract is docs/server/http-api.md#expiry-and-leases.

import type { TestRule } from '../../base/option-table.ts';
import type { Expiry } from '../api.ts';

/** Milliseconds that a key may be given to live: up to ten years. */
export const keyTtls = { min: 1, max: 315_360_000_000 } as const;
/** Milliseconds that a lease lasts without a renewal. A shorter one would not outlast a hiccup. */
export const leaseTtls = { min: 1_000, max: 86_400_000 } as const;
export const leaseTtlMsDefault = 10_000;

export const leaseIdLength = 32;

export const aLeaseId: TestRule = {
  expected: `the id of a lease, which is ${leaseIdLength} hexadecimal digits`,
  accepts: isLeaseId,
};

/** The fields of a put in JSON. At most one is given. */
export interface LifetimeFields {
  readonly ttlMs?: number | undefined;
  readonly lease?: string | undefined;
}

export const lifetimeRules: { readonly ttlMs: typeof keyTtls; readonly lease: TestRule } = {
  ttlMs: keyTtls,
  lease: aLeaseId,
};

export function isLeaseId(value: unknown): value is string {
  return typeof value === 'string' && /^[\da-f]{32}$/.test(value);
}

/** What the headers of a `GET` say of the key's end. */
export function expiryIn(header: (name: string) => unknown): Expiry {
  if (header('kommander-leased') === 'true') return { leased: true };
  const expiresAt = Number(header('kommander-expires-at'));
  return expiresAt > 0 ? { expiresAt } : {};
}

export function expiryHeaders({ expiresAt, leased }: Expiry): Record<string, string | number> {
  if (leased) return { 'kommander-leased': 'true' };
  return expiresAt === undefined ? {} : { 'kommander-expires-at': expiresAt };
}
