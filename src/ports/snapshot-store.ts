// Stores snapshots of a node's partitions as streams of bytes, next to the logs that refer to them.
// Every log store has one (`Wal.snapshots`). The content of the bytes is up to the node.
// `testing/contracts/wal/snapshots.ts`, a part of the contract suite for log stores, tests
// implementations.

/** The bytes of a finished snapshot. */
export interface SnapshotFacts {
  readonly byteLength: number;
  /** CRC-32 of all bytes. */
  readonly checksum: number;
}

/**
 * Extra space in a buffer for `SnapshotReader.read`, for the store's own data between the bytes.
 */
export const readMarginBytes = 64;

/** A snapshot as `SnapshotStore.list` reports it. */
export interface StoredSnapshot {
  /** 1 to 128 characters of `a-z 0-9 -`. */
  readonly name: string;
  /** Whether it is complete. An unfinished one can be resumed. */
  readonly isFinished: boolean;
}

/**
 * Keeps the snapshots of a node's partitions, as named streams of bytes that it does not interpret.
 * Every log store has one, as `Wal.snapshots`.
 */
export interface SnapshotStore {
  /**
   * Begins a snapshot. Replaces an unfinished one of the same name.
   *
   * @throws DISK_FULL, WAL_FAILED
   */
  create(name: string): Promise<SnapshotWriter>;
  /**
   * Resumes an unfinished snapshot, even after a crash, at the end of its undamaged bytes, which
   * are read and checked. Undefined when there is no such snapshot.
   *
   * @throws DISK_FULL, WAL_FAILED
   */
  resume(name: string): Promise<SnapshotWriter | undefined>;
  /**
   * Opens a finished snapshot.
   *
   * @throws SNAPSHOT_CORRUPT it is missing or damaged, or does not match `expected`
   */
  open(name: string, expected: SnapshotFacts): Promise<SnapshotReader>;
  /**
   * A snapshot that is listed as finished is durable, even if its `finish` never resolved.
   *
   * @throws WAL_FAILED
   */
  list(): Promise<readonly StoredSnapshot[]>;
  /** Removes a snapshot, finished or not. Does nothing if it does not exist. @throws WAL_FAILED */
  remove(name: string): Promise<void>;
}

/**
 * A snapshot being written, by one call at a time. Writing ends with `finish`, `suspend` or
 * `discard`. After a call has thrown, only `discard` is allowed.
 */
export interface SnapshotWriter {
  /** Bytes written so far. */
  readonly byteLength: number;
  /** The bytes may be used again once the promise has resolved. @throws DISK_FULL, WAL_FAILED */
  append(bytes: Uint8Array): Promise<void>;
  /**
   * Completes the snapshot. Once the promise has resolved, the snapshot survives a power loss;
   * until then it is unfinished.
   *
   * @throws DISK_FULL, WAL_FAILED
   */
  finish(): Promise<SnapshotFacts>;
  /** Closes the snapshot, which stays unfinished. The last bytes may be lost. */
  suspend(): Promise<void>;
  /** Removes the snapshot. */
  discard(): Promise<void>;
}

/** A finished snapshot that is being read. */
export interface SnapshotReader {
  /**
   * Reads bytes of the snapshot. The result is shorter than `byteLengthMax` at the end of the
   * snapshot or where a shorter read is cheaper, and empty past the end. The returned bytes are
   * checked, and belong to the caller. The store may put them into `buffer`, which has
   * `byteLengthMax + readMarginBytes` bytes.
   *
   * @throws SNAPSHOT_CORRUPT these bytes are damaged
   * @throws WAL_FAILED they cannot be read
   */
  read(offset: number, byteLengthMax: number, buffer?: Uint8Array): Promise<Uint8Array>;
  /** Idempotent. */
  close(): Promise<void>;
}
