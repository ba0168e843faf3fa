// Types for the parts of `@nxtedition/rocksdb` that are used here: the package has none. It is a
// RocksDB binding with the API of abstract-level 1.x.

/** One put or delete of an atomic write. */
export interface RocksDbOperation {
  readonly key: Uint8Array;
  /** `undefined` deletes the key. */
  readonly value: Uint8Array | undefined;
}

export interface RocksBatch {
  put(key: Uint8Array, value: Uint8Array): RocksBatch;
  del(key: Uint8Array): RocksBatch;
  /** Blocks the calling thread until the write is done, and the sync if `sync` is set. */
  write(options: { readonly sync: boolean }): Promise<void>;
  close(): Promise<void>;
}

export interface RocksIterator {
  /** At most `size` rows; none at the end. Runs in the thread pool. */
  nextv(size: number): Promise<[key: Uint8Array, value: Uint8Array][]>;
  close(): Promise<void>;
}

export interface RocksLevel {
  /** The UUID of the store. Only available while it is open. */
  readonly identity: string;
  /** The address of the native store, by which another thread can use it while it is open. */
  readonly handle?: bigint;
  open(): Promise<void>;
  close(): Promise<void>;
  batch(): RocksBatch;
  /** Reads a snapshot of the store, taken when the iterator is created. */
  iterator(options: {
    readonly gte: Uint8Array;
    readonly lt: Uint8Array;
    readonly highWaterMarkBytes: number;
  }): RocksIterator;
}

/** The exports of the package. */
export interface RocksBinding {
  readonly RocksLevel: new (
    path: string,
    options: Readonly<Record<string, string | number | boolean>>,
  ) => RocksLevel;
}
