// What the key-value machine keeps for a key: shared by the machine, its snapshots and its answers
// to queries.

import type { LogIndex, Term } from '../../../index.ts';

/** What a key holds. */
export interface StoredValue {
  /** Never changed; a later write replaces it. */
  readonly value: Uint8Array;
  /** The key's version: the log index of its last write, or more after a merge. */
  readonly index: LogIndex;
  /** Term of that entry. */
  readonly term: Term;
}

/**
 * When a key expires. The id of its lease is not revealed, because whoever has it can end the
 * lease.
 */
export type Expiry =
  /** In milliseconds since 1970. */
  { readonly expiresAt: number } | { readonly leased: true };

export interface FoundValue extends StoredValue {
  readonly expiry?: Expiry | undefined;
}

export interface LeaseState {
  readonly ttlMs: number;
  /** When it ends without a further renewal, in milliseconds since 1970. */
  readonly expiresAt: number;
}
