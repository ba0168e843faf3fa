// Where a continuous backup keeps its objects: a bucket, a directory, or a store of your own. An
// object is written once, and never changed (docs/internals/backups.md#objects).

import { aFunction, type OptionTable, timerMsMax } from '../base/option-table.ts';
import { isObject } from '../base/plain-object.ts';

export interface StoreCall {
  /** Fires when the caller no longer waits. */
  readonly signal: AbortSignal;
  /** For Kommander's own stores: a step of the call has ended, so its time limit begins again. */
  readonly _onProgress?: () => void;
}

/**
 * A name has up to 200 of the characters `a-z`, `0-9`, `-` and `/`, with something between any two
 * slashes, and is not the folder of another name. Every call sees what earlier calls have done, in
 * any process. A call that rejects may have had its effect; the caller retries it.
 */
export interface BackupStore {
  /**
   * Names the destination in messages, without any secret. A cluster begins another backup only in
   * a destination with a new title. Default: `the given store`.
   */
  readonly title?: string | undefined;
  /**
   * Stores an object of up to 64 MiB, whole or not at all, and durably. Of several calls with one
   * name, only one has an effect.
   *
   * @returns false if the name was taken, which an earlier attempt of this call may have done
   */
  putIfAbsent(name: string, bytes: Uint8Array, call: StoreCall): Promise<boolean>;
  /**
   * Reads an object in chunks, which the caller may keep or change.
   * @returns undefined if there is no such object
   */
  get(name: string, call: StoreCall): Promise<AsyncIterable<Uint8Array> | undefined>;
  /** The first names that begin with `prefix` and come after `after`, in ascending order. */
  list(prefix: string, call: ListCall): Promise<ListedPage>;
  /** Does nothing if there is no such object. */
  delete(name: string, call: StoreCall): Promise<void>;
}

export interface ListCall extends StoreCall {
  readonly after: string | undefined;
  /** At most this many names, 1 … 1,000. */
  readonly limit: number;
}

export interface ListedPage {
  /** At least one name if `hasMore`. */
  readonly names: readonly string[];
  readonly hasMore: boolean;
}

/** The largest object, with room for what encryption adds. */
export const storedBytesMax = 67_109_888;

/** `s3://bucket/path`, the path of a directory, or a store. */
export type BackupLocation = string | BackupStore;

export interface S3Credentials {
  readonly accessKeyId: string;
  readonly secretAccessKey: string;
  readonly sessionToken?: string | undefined;
}

/** How a store is reached, for writing and for reading alike. */
export interface BackupAccess {
  /** Encrypts the backup: 32 random bytes in hexadecimal or base64. A restore needs it too. */
  readonly key?: string | undefined;
  /** The URL of a store other than Amazon's. Default: `AWS_ENDPOINT_URL_S3`, `AWS_ENDPOINT_URL`. */
  readonly endpoint?: string | undefined;
  /** Default: `AWS_REGION`, `AWS_DEFAULT_REGION`, or else `us-east-1`. */
  readonly region?: string | undefined;
  /**
   * Called for every request to S3; the providers of `@aws-sdk/credential-providers` fit. Default:
   * `AWS_ACCESS_KEY_ID`, `AWS_SECRET_ACCESS_KEY` and `AWS_SESSION_TOKEN`, or else the role of the
   * pod on EKS or of the task on ECS, which needs that package.
   */
  readonly credentials?: (() => S3Credentials | Promise<S3Credentials>) | undefined;
  /** The time limit of one call to the store. Default: 60,000. */
  readonly timeoutMs?: number | undefined;
}

/** The option `backup` of `openNode`, the same on every node. */
export interface BackupOptions extends BackupAccess {
  /** A destination that all nodes reach, and that no other cluster uses. */
  readonly to: BackupLocation;
  /**
   * How far back a restore can go: `'36h'`, `'30d'`, or milliseconds. The longest period of any
   * member counts. With `'6M'`, which may mean minutes or months, nothing is deleted. Default:
   * `'7d'`.
   */
  readonly keep?: string | number | undefined;
  /**
   * The time between two recovery points, from `'1s'` to `'10m'`. A longer one needs fewer
   * requests, and a restore may lack that much more. Default: `'1s'`.
   */
  readonly interval?: string | number | undefined;
  /**
   * How much log this node holds while the store is slow or unavailable. Beyond that, the backup
   * gets a gap. Default: 1 GiB.
   */
  readonly heldBytesMax?: number | undefined;
  /** The server-side encryption that each write to S3 asks for. Default: that of the bucket. */
  readonly sse?: 'AES256' | 'aws:kms' | 'aws:kms:dsse' | undefined;
  /** The ARN, id or alias of the KMS key for `sse: 'aws:kms'`. Default: the key that S3 manages. */
  readonly sseKmsKeyId?: string | undefined;
}

export const accessOptionTable: OptionTable<BackupAccess> = {
  key: {
    expected: '32 random bytes in hexadecimal or base64, as from `openssl rand -hex 32`',
    accepts: (value) => backupKeyOf(value) !== undefined,
    isSecret: true,
  },
  endpoint: {
    expected: 'an http or https URL without a user or a query',
    accepts: isEndpoint,
    isSecret: true,
  },
  region: { expected: 'a name such as eu-west-1', accepts: isRegion },
  credentials: { ...aFunction, isSecret: true },
  timeoutMs: { min: 1, max: timerMsMax, byDefault: 60_000 },
};

export function isBackupLocation(value: unknown): value is BackupLocation {
  if (typeof value === 'string') return value !== '';
  const methods = ['putIfAbsent', 'get', 'list', 'delete'];
  return isObject(value) && methods.every((name) => typeof value[name] === 'function');
}

/** The bytes of a key; undefined for anything else. A password would be too easy to guess. */
export function backupKeyOf(value: unknown): Uint8Array | undefined {
  const text = typeof value === 'string' ? value.trim() : '';
  if (/^[\da-f]{64}$/i.test(text)) return Buffer.from(text, 'hex');
  return /^[\w+/-]{43}=?$/.test(text) ? Buffer.from(text, 'base64') : undefined;
}

export function isEndpoint(value: unknown): boolean {
  return typeof value === 'string' && /^https?:\/\/[^@?#]+$/i.test(value) && URL.canParse(value);
}

export function isRegion(value: unknown): boolean {
  return typeof value === 'string' && /^[\w-]{1,64}$/.test(value);
}
