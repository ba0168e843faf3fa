// Extended commands are those that version 2 of the key-value state machine has added. Their
// encoding: format version (u8: 2), kind (u8), and the fields of that kind. A partition accepts
// them only after its switch (the log entry at which its replicas migrate to version 2). The first
// caller requests the switch.

import { MalformedBytesError } from '../../../base/bytes.ts';
import {
  block,
  type Codec,
  choice,
  decode,
  encodeShared,
  list,
  optional,
  text,
  variant,
  versioned,
  whole,
} from '../../../base/codec.ts';
import { isLeaseId, keyTtls, leaseTtls } from '../../../client/protocol/lifetimes.ts';
import type { ProposalInput } from '../../../index.ts';
import {
  asCommand,
  commandEntryType,
  encodeCommand,
  isValidKey,
  type KeyValueCommand,
  keyValueLimits,
  type Lifetime,
} from './command.ts';

/** The version of the machine that takes these commands, and their first byte. */
export const extendedVersion = 2;

/** The most conditions of a transaction, and the most steps in each of its branches. */
export const transactionItemsMax = 128;
/** The most keys that one entry changes. */
export const entryChangesMax = 1_000;

export const comparisons = ['equal', 'notEqual', 'less', 'greater'] as const;
export type Comparison = (typeof comparisons)[number];

/** An absent key has the index 0, and a comparison with its value is always false. */
export type Condition = { readonly key: string; readonly is: Comparison } & (
  | { readonly kind: 'index'; readonly index: number }
  | { readonly kind: 'value'; readonly value: Uint8Array }
);

export type Step =
  | { readonly kind: 'get'; readonly key: string }
  | {
      readonly kind: 'put';
      readonly key: string;
      readonly value: Uint8Array;
      readonly lifetime?: Lifetime | undefined;
    }
  | { readonly kind: 'delete'; readonly key: string };

export interface Transaction {
  readonly kind: 'transaction';
  readonly conditions: readonly Condition[];
  /** The steps if all conditions hold, and those otherwise. */
  readonly success: readonly Step[];
  readonly failure: readonly Step[];
}

/**
 * Deletes the first `entryChangesMax` keys that have the prefix, from one key to before another.
 */
export interface RangeDelete {
  readonly kind: 'deleteRange';
  readonly prefix: string;
  readonly from: string | undefined;
  readonly before: string | undefined;
  /**
   * Where the partition's range of key hashes ends, and so where the caller continues with the next
   * partition. The result repeats it, so that a retry after a split still gets the old end.
   */
  readonly endHash: number;
}

/** A put with a lifetime. */
interface ExpiringPut {
  readonly kind: 'put';
  readonly key: string;
  readonly ifIndex: number | undefined;
  readonly lifetime: Lifetime;
  readonly value: Uint8Array;
}

/** These go to the partition of the lease's id. */
export type LeaseCommand =
  | { readonly kind: 'grant'; readonly lease: string; readonly ttlMs: number }
  | { readonly kind: 'renew'; readonly lease: string }
  | { readonly kind: 'revoke'; readonly lease: string };

/** Deletes the first `entryChangesMax` keys of a lease that has ended. */
interface Release {
  readonly kind: 'release';
  readonly lease: string;
}

export type ExtendedCommand = Transaction | RangeDelete | ExpiringPut | LeaseCommand | Release;

/** Refuses to read a value that is not valid, with `problem` as the reason. */
function checked<Value>(
  codec: Codec<Value>,
  isValid: (value: Value) => boolean,
  problem: string,
): Codec<Value> {
  return {
    write: (writer, value) => codec.write(writer, value),
    read(reader) {
      const value = codec.read(reader);
      if (!isValid(value)) throw new MalformedBytesError(problem);
      return value;
    },
  };
}

const keyCodec = checked(text, isValidKey, 'a key that is empty or too long');
const leaseCodec = checked(text, isLeaseId, 'not the id of a lease');
const valueBytesCodec = checked(
  block,
  ({ byteLength }) => byteLength <= keyValueLimits.valueBytesMax,
  'a value that is too long',
);

function ttlCodec({ min, max }: { readonly min: number; readonly max: number }): Codec<number> {
  return checked(whole, (ttlMs) => ttlMs >= min && ttlMs <= max, 'a lifetime out of its range');
}

const lifetimeCodec = variant<Lifetime>({
  ttl: { ttlMs: ttlCodec(keyTtls) },
  lease: { lease: leaseCodec },
});

const conditionsCodec = list(
  variant<Condition>({
    index: { key: keyCodec, is: choice(comparisons), index: whole },
    value: { key: keyCodec, is: choice(comparisons), value: valueBytesCodec },
  }),
  transactionItemsMax,
);

const stepsCodec = list(
  variant<Step>({
    get: { key: keyCodec },
    put: { key: keyCodec, value: valueBytesCodec, lifetime: optional(lifetimeCodec) },
    delete: { key: keyCodec },
  }),
  transactionItemsMax,
);

export const extendedCommandCodec: Codec<ExtendedCommand> = versioned(
  extendedVersion,
  variant<ExtendedCommand>({
    transaction: { conditions: conditionsCodec, success: stepsCodec, failure: stepsCodec },
    deleteRange: { prefix: text, from: optional(text), before: optional(text), endHash: whole },
    put: {
      key: keyCodec,
      ifIndex: optional(whole),
      lifetime: lifetimeCodec,
      value: valueBytesCodec,
    },
    grant: { lease: leaseCodec, ttlMs: ttlCodec(leaseTtls) },
    renew: { lease: leaseCodec },
    revoke: { lease: leaseCodec },
    release: { lease: leaseCodec },
  }),
);

/** The entry data of a put or delete, in the oldest format that can express it. */
export function encodeWrite(command: KeyValueCommand): Uint8Array {
  if (command.operation !== 'put' || command.lifetime === undefined) return encodeCommand(command);
  const { key, ifIndex, lifetime, value } = command;
  return encodeShared(extendedCommandCodec, { kind: 'put', key, ifIndex, lifetime, value });
}

export function isExtended(data: Uint8Array): boolean {
  return data[0] === extendedVersion;
}

/** Its values are views of `data`. @throws MALFORMED_COMMAND */
export function decodeExtended(data: Uint8Array): ExtendedCommand {
  return asCommand(data, () => decode(extendedCommandCodec, data));
}

export function isRenewal({ type, data }: ProposalInput): boolean {
  return type === commandEntryType && isExtended(data) && decodeExtended(data).kind === 'renew';
}

/** Whether the command adds no data, whatever the state. */
export function isFreeing(command: ExtendedCommand): boolean {
  if (command.kind !== 'transaction') return command.kind !== 'put' && command.kind !== 'grant';
  return [...command.success, ...command.failure].every(({ kind }) => kind !== 'put');
}

/** Every key that a transaction names; some may come twice. */
export function keysOf({ conditions, success, failure }: Transaction): string[] {
  return [...conditions, ...success, ...failure].map(({ key }) => key);
}
