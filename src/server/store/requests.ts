// What a server asks the key-value machine of a partition, on its own node or on another one:
// queries of format 2, and their answers. Format 1 is for other programs (`query.ts`).

import {
  block,
  type Codec,
  list,
  optional,
  record,
  text,
  variant,
  versioned,
  whole,
} from '../../base/codec.ts';
import type { StoredValue } from './stored-value.ts';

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
  readonly before?: string | undefined;
  readonly limit: number;
}

export interface ListedKey extends Omit<StoredValue, 'value'> {
  readonly key: string;
  readonly valueBytes: number;
}

export interface StateSize {
  readonly keyCount: number;
  /** Bytes of all keys and values with their overhead: about the size of a snapshot. */
  readonly stateBytes: number;
}

type Request =
  | { readonly kind: 'value'; readonly key: string }
  | ({ readonly kind: 'keys' } & KeySelection)
  | { readonly kind: 'size' };

export const requestCodec: Codec<Request> = versioned(
  requestFormat,
  variant<Request>({
    value: { key: text },
    keys: { prefix: text, after: optional(text), before: optional(text), limit: whole },
    size: {},
  }),
);

export const valueCodec: Codec<StoredValue | undefined> = optional(
  record<StoredValue>({ index: whole, term: whole, value: block }),
);

export const keysCodec: Codec<readonly ListedKey[]> = list(
  record<ListedKey>({ key: text, index: whole, term: whole, valueBytes: whole }),
  answeredKeysMax,
);

export const sizeCodec: Codec<StateSize> = record<StateSize>({
  keyCount: whole,
  stateBytes: whole,
});
