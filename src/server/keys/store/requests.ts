// What a server asks the key-value machine of a partition, on its own node or on another one:
// queries of format 2, and their answers. Format 1 is for other programs (`query.ts`).

import {
  block,
  type Codec,
  flag,
  list,
  optional,
  record,
  text,
  variant,
  versioned,
  whole,
} from '../../../base/codec.ts';
import type { Expiry, FoundValue, LeaseState, StoredValue } from './stored-value.ts';

export const requestFormat = 2;
/** Keys in one answer, which is then at most about half a MiB. */
export const answeredKeysMax = 512;

/**
 * The first `limit` keys that begin with `prefix` and lie between `after` and `before`, both
 * exclusive.
 */
export interface KeySelection {
  readonly prefix: string;
  readonly after: string | undefined;
  /** A further lower bound, inclusive. */
  readonly from?: string | undefined;
  readonly before?: string | undefined;
  readonly limit: number;
}

export interface ListedKey extends Omit<StoredValue, 'value'> {
  readonly key: string;
  readonly valueBytes: number;
}

/** The selection ends before the key with which the answer would exceed `bytesMax`. */
export interface EntrySelection extends KeySelection {
  readonly bytesMax: number;
  readonly hasValues: boolean;
}

export interface ListedEntry extends ListedKey {
  readonly value?: Uint8Array | undefined;
  readonly expiry?: Expiry | undefined;
}

export interface EntriesAnswer {
  readonly entries: readonly ListedEntry[];
  /** The first selected key that the answer has no room for. */
  readonly next: string | undefined;
}

/** What one answer with entries may have. The largest key fits with the largest value. */
export const answeredEntries = { countMax: 10_000, bytesMax: 2_097_152 } as const;

export function entryBytes({ key, value }: ListedEntry): number {
  return Buffer.byteLength(key) + (value?.byteLength ?? 0);
}

export interface StateSize {
  readonly keyCount: number;
  /** Bytes of all keys and values with their overhead: about the size of a snapshot. */
  readonly stateBytes: number;
}

type Request =
  | { readonly kind: 'value'; readonly key: string }
  | ({ readonly kind: 'keys' } & Omit<KeySelection, 'from'>)
  | ({ readonly kind: 'entries' } & EntrySelection)
  | { readonly kind: 'size' }
  /** The states of leases whose ids belong to the partition. */
  | { readonly kind: 'leases'; readonly leases: readonly string[] }
  /** Whether the partition has keys of a lease. */
  | { readonly kind: 'attached'; readonly lease: string }
  /**
   * Whether the partition has switched to version 2 of the state machine (`extended-command.ts`).
   */
  | { readonly kind: 'switched' };

export const requestCodec: Codec<Request> = versioned(
  requestFormat,
  variant<Request>({
    value: { key: text },
    keys: { prefix: text, after: optional(text), before: optional(text), limit: whole },
    size: {},
    leases: { leases: list(text, answeredKeysMax) },
    attached: { lease: text },
    entries: {
      prefix: text,
      after: optional(text),
      from: optional(text),
      before: optional(text),
      limit: whole,
      bytesMax: whole,
      hasValues: flag,
    },
    switched: {},
  }),
);

/**
 * A varint: 0 for a key that never expires, 1 for a key of a lease, and otherwise the expiry time.
 */
const expiryCodec: Codec<Expiry | undefined> = {
  write: (writer, expiry) =>
    writer.varint(expiry ? ('leased' in expiry ? 1 : expiry.expiresAt) : 0),
  read(reader) {
    const expiresAt = reader.varint();
    if (expiresAt === 0) return undefined;
    return expiresAt === 1 ? { leased: true } : { expiresAt };
  },
};

const storedCodec = record<StoredValue>({ index: whole, term: whole, value: block });

/** The expiry is appended only if the key has one. */
export const valueCodec: Codec<FoundValue | undefined> = optional({
  write(writer, found) {
    storedCodec.write(writer, found);
    if (found.expiry !== undefined) expiryCodec.write(writer, found.expiry);
  },
  read(reader) {
    const stored = storedCodec.read(reader);
    return reader.remaining === 0 ? stored : { ...stored, expiry: expiryCodec.read(reader) };
  },
});

/** For each lease that was asked for its state, or undefined if it has ended. */
export const leasesCodec: Codec<readonly (LeaseState | undefined)[]> = list(
  optional(record<LeaseState>({ ttlMs: whole, expiresAt: whole })),
  answeredKeysMax,
);

export const keysCodec: Codec<readonly ListedKey[]> = list(
  record<ListedKey>({ key: text, index: whole, term: whole, valueBytes: whole }),
  answeredKeysMax,
);

export const entriesCodec: Codec<EntriesAnswer> = record<EntriesAnswer>({
  entries: list(
    record<ListedEntry>({
      key: text,
      index: whole,
      term: whole,
      valueBytes: whole,
      value: optional(block),
      expiry: expiryCodec,
    }),
    answeredEntries.countMax,
  ),
  next: optional(text),
});

export const sizeCodec: Codec<StateSize> = record<StateSize>({
  keyCount: whole,
  stateBytes: whole,
});
