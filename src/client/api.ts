// The public types of `kommander/client`. Their manual is docs/reference/client.md.

import type { SharedRecipes } from '../recipes/shared.ts';
import type { ListMethods } from '../recipes/watching/lists.ts';
import type { AnyService, RemoteService } from './service-api.ts';
import type { RemoteSubscriptions } from './stream-api.ts';

/** The argument of `createClient`: where the cluster is, and how to call it. */
export interface ClientOptions {
  /**
   * Nodes or load balancers of one cluster, the nearest first. No request goes elsewhere, and no
   * redirect is followed. In a web page, a path such as `/kommander` will do.
   */
  readonly urls: readonly string[];
  /**
   * A [token](docs/reference/http-api.md#who-may-ask), or a function that returns one, or a promise
   * of one, for each call. When a node refuses a token, the function is
   * [asked again](docs/build/web-pages.md#tokens) with `{ refused }`.
   */
  readonly token?:
    | string
    | (() => string | PromiseLike<string>)
    | ((refusal?: { readonly refused: string }) => string | PromiseLike<string>)
    | undefined;
  /** Milliseconds for a call with all its attempts. Range: 1 to 2,147,483,647. Default: 30,000. */
  readonly timeoutMs?: number | undefined;
  /**
   * Milliseconds for one attempt, including the transfer of the value. If a server is silent, the
   * next one is asked sooner. Range: 1 to 2,147,483,647. Default: 6,000.
   */
  readonly attemptMs?: number | undefined;
  /**
   * Your own `fetch`, for client certificates, proxies or tracing. It must obey the signal and must
   * not retry. Default: the global one.
   */
  readonly fetch?: ((url: string, init: RequestInit) => Promise<Response>) | undefined;
  /**
   * Whether calls that begin together [share a request](docs/reference/client.md#batches). Default:
   * `true`, unless `fetch` is given.
   */
  readonly batch?: boolean | undefined;
  /**
   * The name that a lock's `holder()` shows for this client, such as its host and process: 1 to 256
   * characters. Default: a random name.
   */
  readonly owner?: string | undefined;
}

/** How long one call of the client may take, over all its attempts. */
export interface CallOptions {
  /** Ends the call with ABORTED. */
  readonly signal?: AbortSignal | undefined;
  /** Default: that of the client. */
  readonly timeoutMs?: number | undefined;
}

/** How current the answer of a read has to be. */
export interface GetOptions extends CallOptions {
  /** Default: `linearizable`. */
  readonly consistency?: 'linearizable' | 'lease' | 'bounded' | 'local' | undefined;
  /**
   * Required with `bounded`: the read sees every write that was acknowledged this long before it.
   */
  readonly maxStalenessMs?: number | undefined;
}

/** The condition of a write, and the name by which a retry of it is recognized. */
export interface WriteOptions extends CallOptions {
  /** Write only if this is the `index` of the key; 0: only if there is no such key. */
  readonly ifIndex?: number | undefined;
  /**
   * Makes the write take effect once over several calls or processes: 1 … 255 characters of
   * printable ASCII.
   */
  readonly idempotencyKey?: string | undefined;
}

/**
 * How long the key of a `put` lives. A put replaces the lifetime of its key: without these two, the
 * key lives until it is deleted.
 */
export interface PutOptions extends WriteOptions {
  /**
   * Milliseconds after which the key [expires](docs/server/http-api.md#expiry-and-leases): 1 to
   * ten years.
   */
  readonly ttlMs?: number | undefined;
  /** The `id` of a lease, with whose end the key expires. */
  readonly lease?: string | undefined;
}

/** How a lease for keys is granted. `signal` and `timeoutMs` bound the grant, not the lease. */
export interface KeyLeaseOptions extends CallOptions {
  /** Milliseconds that it lasts without a renewal. Range: 1,000 to 86,400,000. Default: 10,000. */
  readonly ttlMs?: number | undefined;
}

/**
 * A lifetime that several keys share. The client renews a lease until it is revoked or lost, and
 * keeps the process alive until then.
 */
export interface KeyLease extends AsyncDisposable {
  /** A secret: whoever has it can attach keys to the lease, and end it. */
  readonly id: string;
  readonly ttlMs: number;
  /** Fires with LEASE_LOST when the lease is revoked, has ended, or is about to end unrenewed. */
  readonly signal: AbortSignal;
  /**
   * Ends the lease, and resolves when its keys are deleted. It may be called again. `await using`
   * calls it.
   */
  revoke(options?: CallOptions): Promise<void>;
}

/** The keys that satisfy all of these. They are ordered as strings of JavaScript are. */
export interface KeyBounds {
  readonly prefix?: string | undefined;
  /** Begin with this key. */
  readonly from?: string | undefined;
  /** End before this key. */
  readonly before?: string | undefined;
}

/** Selects the keys that `list` gives. */
export interface ListOptions extends GetOptions, KeyBounds {
  /** Begin with the first key after this one. */
  readonly after?: string | undefined;
}

/**
 * Selects the keys to delete. `timeoutMs` bounds each request, which deletes up to 32,000 keys. No
 * bound may be empty.
 */
export interface DeleteRangeOptions extends CallOptions, KeyBounds {
  /** In place of the bounds: deletes every key. */
  readonly all?: boolean | undefined;
  readonly onProgress?: ((soFar: { readonly deleted: number }) => void) | undefined;
}

/** The text of JSON lines with their line ends, whole or in pieces, such as a file's stream. */
export type ImportSource =
  string | Uint8Array | Iterable<string | Uint8Array> | AsyncIterable<string | Uint8Array>;

/** How `import` writes, and reports its progress. `timeoutMs` bounds each write. */
export interface ImportOptions extends CallOptions {
  readonly onProgress?: ((soFar: Imported) => void) | undefined;
}

/** How many lines an `import` has dealt with, so far or in all. */
export interface Imported {
  readonly written: number;
  /** Lines of keys that have expired, or had a lease. */
  readonly skipped: number;
}

/**
 * An atomic if-then-else: conditions, the steps to run if all of them hold, and the steps to run
 * otherwise. Each list has up to 128 items, and all keys must be in one partition.
 */
export interface Transaction {
  readonly conditions?: readonly Condition[] | undefined;
  /** The steps if all conditions hold. A step sees the steps before it. */
  readonly success?: readonly Step[] | undefined;
  /** The steps otherwise. */
  readonly failure?: readonly Step[] | undefined;
}

/** How the key's index or value must compare to the one in the condition. Default: `equal`. */
export type Comparison = 'equal' | 'notEqual' | 'less' | 'greater';

/**
 * A test of one key that decides which steps of a transaction run. An absent key has the index 0,
 * and a comparison with its value is always false.
 */
export type Condition =
  | { readonly key: string; readonly exists: boolean }
  | { readonly key: string; readonly index: number; readonly is?: Comparison }
  | { readonly key: string; readonly value: string | Uint8Array; readonly is?: Comparison };

/** One operation of a transaction, in its list `success` or `failure`. */
export type Step =
  | { readonly op: 'get' | 'delete'; readonly key: string }
  | ({ readonly op: 'put'; readonly key: string; readonly value: string | Uint8Array } & Pick<
      PutOptions,
      'ttlMs' | 'lease'
    >);

/** As for any write, except `ifIndex`: a transaction has conditions of its own. */
export type TransactionOptions = Omit<WriteOptions, 'ifIndex'>;

/**
 * The result of `transaction`. `index` is the version of all keys that it has written; 0 if it has
 * changed nothing.
 */
export interface Transacted extends Written {
  /** Whether all conditions held. */
  readonly succeeded: boolean;
  /** One for each step that has run. */
  readonly results: readonly StepResult[];
}

/**
 * What one step of a transaction has found or done. Only a `get` of a key that exists has a value.
 */
export interface StepResult extends Partial<Value>, Expiry {
  readonly op: Step['op'];
  readonly key: string;
  /** The version that a `put` has written, or that a `get` or `delete` has found; 0: none. */
  readonly index: number;
}

/**
 * Which keys `watch` follows, and where it begins. `timeoutMs` bounds each search for a server, not
 * the watch.
 */
export interface WatchOptions extends CallOptions {
  readonly prefix?: string | undefined;
  /**
   * The `revision` of an earlier event, after which to continue; `'0'`: from the first write.
   * Default: from now.
   */
  readonly from?: string | undefined;
  /**
   * Whenever there is no revision to continue from, begin with `reset` and a `put` for each present
   * key.
   */
  readonly list?: boolean | undefined;
}

/** The last write of a key. */
export interface Version {
  readonly partition: number;
  /** Grows with every write of the key. */
  readonly index: number;
  readonly term: number;
}

/** The bytes that are stored under a key. */
export interface Value {
  readonly value: Uint8Array;
  /** The value as UTF-8. */
  text(): string;
}

/** When a key is deleted by itself. A key that lives until it is deleted has neither field. */
export interface Expiry {
  /** When the key expires, in milliseconds since 1970. */
  readonly expiresAt?: number;
  /** The key expires with a lease. */
  readonly leased?: true;
}

/** What `get` gives for a key that exists: its value, its last write, and when it expires. */
export interface Found extends Version, Value, Expiry {}

/**
 * The position of a committed write in the log. Pass its `index` as `ifIndex` to write the key
 * again only if nobody else has.
 */
export interface Written extends Version {
  /** Hybrid logical time. */
  readonly timestamp: number;
  /** True if an earlier attempt had taken effect, so that this one wrote nothing. */
  readonly repeated: boolean;
}

/** A key as `list` gives it, without its value. */
export interface ListedKey extends Version {
  readonly key: string;
  /** Length of the value. */
  readonly bytes: number;
}

/** A key as `list` gives it with `values: true`. */
export interface ListedValue extends ListedKey, Value, Expiry {}

/** The key and the position of a put or a delete that a watch reports. */
export interface Change {
  readonly key: string;
  /** As in `Version`. */
  readonly index: number;
  /** Absent in a list, and inside a burst of changes where there are many partitions. */
  readonly revision: string | undefined;
}

/** What `watch` gives: a change of a key, or news about the watch itself. */
export type WatchEvent =
  | ({ readonly type: 'put' } & Change & Value)
  /** `expired`: the time or the lease of the key has ended. */
  | ({ readonly type: 'delete'; readonly expired?: true } & Change)
  /** Only with `list`: forget all keys; the present ones follow, then `ready`. */
  | { readonly type: 'reset'; readonly revision: undefined }
  /** `ready`: every later write will be reported. `progress`: only the revision is new. */
  | { readonly type: 'ready' | 'progress'; readonly revision: string };

/** The main fields of `GET /v1/status`. */
export interface ServerStatus {
  readonly node: string;
  readonly clusterId: string;
  readonly state: string;
  readonly roster: readonly { readonly node: string; readonly reachable: boolean }[];
  readonly partitions: readonly {
    readonly partition: number;
    readonly term: number;
    readonly leader: string | null;
    readonly commitIndex: number;
    readonly lastApplied: number;
    readonly keys: number | null;
  }[];
}

/** A client for services alone, which is all that most web pages need. */
export type ServiceClient = Pick<Client, 'service' | 'subscribe' | 'close'>;

/**
 * A connection to a cluster, as `createClient` returns it. Every call tries the servers until its
 * time-out, and fails with a `KommanderError`.
 */
export interface Client extends SharedRecipes, ListMethods, RemoteSubscriptions {
  /**
   * The [public commands and queries](docs/build/client.md) of a service, as methods. Nothing is
   * sent before a call, so a wrong name fails only then, with ROUTE_NOT_FOUND.
   *
   * @param name in the option `machines` of the nodes
   */
  service<Service extends AnyService>(name: string): RemoteService<Service>;
  /** @returns undefined if there is no such key */
  get(key: string, options?: GetOptions): Promise<Found | undefined>;
  /**
   * Writes once, however often the request has to be sent.
   *
   * @param value up to 1 MiB, copied during the call; text is stored as UTF-8
   * @throws CONDITION_FAILED `details.presentIndex` is the index of the key
   * @throws OUTCOME_UNKNOWN  the write may have taken effect, or still may
   * @throws LEASE_NOT_FOUND  the lease has ended
   */
  put(key: string, value: string | Uint8Array, options?: PutOptions): Promise<Written>;
  /** As `put`. @returns undefined if there was no such key */
  delete(key: string, options?: WriteOptions): Promise<Written | undefined>;
  /**
   * Tests conditions and runs steps at one moment, and once. A false condition is not an error.
   *
   * @throws CROSS_PARTITION the keys are in different partitions; and as `put`
   */
  transaction(transaction: Transaction, options?: TransactionOptions): Promise<Transacted>;
  /** The keys in ascending order. Each page is a call of its own, made when it is needed. */
  list(options: ListOptions & { readonly values: true }): AsyncGenerator<ListedValue, void>;
  list(options?: ListOptions & { readonly values?: boolean }): AsyncGenerator<ListedKey, void>;
  /** Deletes keys in steps, not at one moment. After an error it may be called again. */
  deleteRange(options: DeleteRangeOptions): Promise<{ readonly deleted: number }>;
  /** The keys with their values as [JSON lines](docs/server/ranges.md), each with its `\n`. */
  export(options?: ListOptions): AsyncGenerator<string, void>;
  /**
   * Writes the keys of an export over those that exist.
   *
   * @throws INVALID_LINE, and as `put`. The lines before `details.line` are written
   */
  import(source: ImportSource, options?: ImportOptions): Promise<Imported>;
  /**
   * The changes of keys, each once, and in order for each key. It connects when the first event is
   * asked for, and again after failures. Leave the loop or abort `signal` to end it.
   *
   * @throws REVISION_GONE the changes that it needs are no longer kept; never with `list`
   */
  watch(options?: WatchOptions): AsyncGenerator<WatchEvent, void>;
  /** Grants a [lease](docs/server/http-api.md#leases), to which `put` attaches keys. */
  lease(options?: KeyLeaseOptions): Promise<KeyLease>;
  /** The status of the first node that answers. */
  status(options?: CallOptions): Promise<ServerStatus>;
  /**
   * Stops the workers and schedules and waits for them, then ends the waits for locks, leaders and
   * jobs, the live queries and the subscriptions with NODE_CLOSED. Held locks and leases are no
   * longer renewed, but not released, because their work may still run. A client that holds and
   * awaits nothing needs no closing.
   */
  close(): Promise<void>;
}
