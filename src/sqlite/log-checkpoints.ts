// Decides when SQLite's write-ahead log is copied into the database's file, and keeps the log's
// file short. A checkpoint would block the event loop, so it runs on other threads.
//
// It copies most pages while writes continue. For the last pages it pauses the writes, which makes
// Raft entries wait, and then lets SQLite reset the log.

import { fstatSync } from 'node:fs';
import type { Connection } from './connection.ts';
import { type Files, freeBytesOf } from './files.ts';
import { isFull, isLocked, isTransientError } from './health.ts';
import { cutUncommitted, lastCommitIn } from './log-frames.ts';
import { nextLogSizeLimit, walLimits, walSettings } from './log-limits.ts';
import { pageBytes } from './pages/b-tree-page.ts';
import type { WriteAheadLog } from './write-ahead-log.ts';
import { isWriteLocked } from './write-lock.ts';

/** While writes continue, a checkpoint repeats its pass until one has copied few pages. */
const passesMax = 8;
const fewPages = 512;

/** This no-op write makes SQLite reset a log that is wholly copied to its start. */
const resetStatement = 'PRAGMA user_version = 0';

/** The checkpoints of one open database. */
export class Checkpoints {
  readonly #log: WriteAheadLog;
  readonly #files: Files;
  readonly #connection: Connection;
  #checkpointing: Promise<unknown> | undefined;
  /** The size to which a checkpoint cuts the log's file. */
  #logSizeLimitBytes: number = walLimits.usualBytes;
  #checkpointDueBytes: number = walLimits.usualBytes;
  /** The size of the log when the running checkpoint began; undefined while none is running. */
  #bytesAtCheckpointStart: number | undefined;
  /**
   * A rollback leaves the log's file this long, as at the last commit. It says nothing about where
   * the commits end, because other programs commit too.
   */
  #keptBytes: number;
  /** A checkpoint has copied the log, but could not reset it, as beside a stalled transaction. */
  #isResetDue = false;
  #commitCount = 0;
  #reviewedCommitCount = 0;

  constructor(log: WriteAheadLog) {
    this.#log = log;
    this.#files = log.files;
    this.#connection = log.connection;
    this.#keptBytes = log.logBytes();
  }

  /** Begins a checkpoint if one is due. */
  noteCommit(): void {
    this.#commitCount += 1;
    this.#isResetDue = false;
    const { size, nlink } = fstatSync(this.#log.logDescriptor);
    this.#keptBytes = size;
    if ((nlink === 0 && !this.#log.isAttached()) || size <= this.#checkpointDueBytes) return;
    const checkpointing = this.run();
    if (size <= walLimits.bytesMax) return;
    const isTooLong =
      size > 2 * (this.#bytesAtCheckpointStart ?? size) ||
      freeBytesOf(this.#files) < walLimits.freeBytesMin;
    if (isTooLong) this.#log.pauseWritesUntil(checkpointing);
  }

  /**
   * Called periodically, because without commits nothing else would shorten the log. If there was
   * no commit since the last call, the load has ended, and the usual size limit holds again.
   */
  runIfLong(): void {
    if (this.#reviewedCommitCount === this.#commitCount)
      this.#logSizeLimitBytes = walLimits.usualBytes;
    this.#reviewedCommitCount = this.#commitCount;
    // A commit that a checkpoint has held up may come before that ends, and so begin no other.
    const isMissed = this.#keptBytes > this.#checkpointDueBytes;
    if (isMissed || this.#checkpointDueBytes > this.#logSizeLimitBytes) void this.run();
  }

  /** Never rejects. A later checkpoint does what a full disk, a lock or a deleted log prevents. */
  run(): Promise<unknown> {
    this.#checkpointing ??= this.#log
      .runExclusive(() => this.#copyAndReset())
      .catch((error: unknown) => {
        if (this.#connection.failure !== undefined || !this.#log.isAttached()) return;
        if (!isTransientError(error, this.#files)) throw error;
        // The next attempt gets the space that the log's file has beyond its commits. A command
        // that has thrown may have taken much, although its transaction was committed.
        if (!isLocked(error)) this.#keptBytes = 0;
        cutUncommitted(this.#connection, this.#log.logDescriptor, this.#keptBytes);
        this.#checkpointDueBytes = this.#log.logBytes() + walLimits.usualBytes;
      })
      .catch((error: unknown) => this.#log.fail(error))
      .finally(() => {
        this.#checkpointing = undefined;
      });
    return this.#checkpointing;
  }

  /**
   * After a rollback, frees the space that the transaction has taken in the log. That cannot be
   * left to a checkpoint, which may need this space, unless another program has the lock by now.
   */
  noteRollback(): void {
    if (this.#log.isClosed) return;
    if (this.#isResetDue) this.#tryReset();
    cutUncommitted(this.#connection, this.#log.logDescriptor, this.#keptBytes);
    if (this.#log.logBytes() > this.#checkpointDueBytes) void this.run();
  }

  /** What a rollback of the open transaction would leave and free. */
  afterRollback(): { readonly pageCount: number | undefined; readonly freedBytes: number } {
    const { pageCount, endOffset } = lastCommitIn(this.#log.logDescriptor);
    return { pageCount, freedBytes: this.#log.logBytes() - Math.max(this.#keptBytes, endOffset) };
  }

  /** Runs `work`, in which another process writes, while entries and checkpoints wait. */
  runExternalWrite(work: () => Promise<void>): Promise<void> {
    return this.#log
      .runExclusive(() => this.#log.whileWritesWait(() => this.#log.track(work)))
      .finally(() => this.noteRollback());
  }

  /**
   * A snapshot begins with a checkpoint for which entries wait. So a long log is first copied
   * beside the writes. Copying is slow if its pages are scattered. @returns undefined if the log is
   * short
   */
  prepareSnapshot(): Promise<unknown> | undefined {
    const isLong = !this.#log.isClosed && this.#log.logBytes() > fewPages * pageBytes;
    return isLong ? this.run() : undefined;
  }

  /**
   * Copies the last pages with writes paused. The caller must have the log's lock.
   * @returns whether the file has all commits
   */
  async finish(canComplete = true): Promise<boolean> {
    const { promise: hold, resolve } = Promise.withResolvers<void>();
    const wasReading = this.#log.readingCount > 0;
    try {
      const write = canComplete ? [resetStatement] : [];
      const { busy, log, checkpointed } = await this.#runPassiveCheckpoint(write, () => {
        this.#log.commitEntries();
        this.#log.pauseWritesUntil(hold);
      }).catch((error: unknown) => {
        // Only that write needs the lock.
        if (!isLocked(error)) throw error;
        return this.#runPassiveCheckpoint([]);
      });
      const size = this.#log.logBytes();
      this.#keptBytes = Math.min(this.#keptBytes, size);
      const hasAllCommits = busy === 0 && log === checkpointed;
      this.#checkpointDueBytes =
        size > this.#logSizeLimitBytes ? size + walLimits.usualBytes : this.#logSizeLimitBytes;
      if (size <= walLimits.heldBytes) this.#log.listener?.onCheckpointBlocked(undefined);
      else if (!hasAllCommits && !wasReading && this.#log.readingCount === 0)
        this.#log.listener?.onCheckpointBlocked(size);
      return hasAllCommits;
    } finally {
      resolve();
    }
  }

  /** Only a commit shortens the log, and a stalled transaction may need that space. */
  #tryReset(): void {
    this.#isResetDue = false;
    const { raw } = this.#connection;
    if (!raw.isOpen || raw.isTransaction || isWriteLocked(this.#connection)) return;
    try {
      raw.exec(resetStatement);
    } catch (error) {
      if (!isTransientError(error, this.#files)) throw error;
    }
    this.#keptBytes = Math.min(this.#keptBytes, this.#log.logBytes());
  }

  async #copyAndReset(): Promise<void> {
    this.#connection.check();
    this.#bytesAtCheckpointStart = this.#log.logBytes();
    const isDue = this.#bytesAtCheckpointStart > this.#checkpointDueBytes;
    try {
      const canComplete = await this.#copyBesideWrites();
      this.#logSizeLimitBytes = nextLogSizeLimit(this.#files, {
        grownBytes: this.#log.logBytes() - this.#bytesAtCheckpointStart,
        busyFileBytes: isDue ? this.#log.fileBytes() : 0,
      });
      await this.finish(canComplete).catch((error: unknown) => {
        this.#isResetDue = canComplete && isFull(error, this.#files);
        throw error;
      });
    } finally {
      this.#log.unpin();
      this.#bytesAtCheckpointStart = undefined;
    }
  }

  /** @returns false if another reader is known to keep the checkpoint from ending */
  async #copyBesideWrites(): Promise<boolean> {
    let copiedPages = 0;
    for (let pass = 0; pass < passesMax; pass++) {
      const commitCount = this.#commitCount;
      // Once a pass has copied the whole log, the next commit would reset it, which involves a sync
      // on the event loop. The pinned connection prevents that.
      this.#log.pin();
      const { log, checkpointed } = await this.#runPassiveCheckpoint([]);
      // SQLite syncs the file only in the pass that reaches the end of the log.
      await this.#log.track(() => this.#files.disk.sync(this.#log.fileDescriptor));
      this.#log.unpin();
      if (commitCount === this.#commitCount) return log === checkpointed;
      if (checkpointed - copiedPages <= fewPages) break;
      copiedPages = checkpointed;
    }
    return true;
  }

  async #runPassiveCheckpoint(
    laterStatements: readonly string[],
    onTurn?: () => void,
  ): Promise<Record<'busy' | 'log' | 'checkpointed', number>> {
    const { disk, path } = this.#files;
    const settings = walSettings(this.#files, this.#logSizeLimitBytes);
    const statements = [...settings, 'PRAGMA wal_checkpoint(PASSIVE)', ...laterStatements];
    const begin = (): void => {
      this.#log.checkAttached();
      onTurn?.();
    };
    const rows = await this.#log.track(() => {
      const logInode = fstatSync(this.#log.logDescriptor, { bigint: true }).ino;
      return disk.run(path, statements, { onTurn: begin, logInode });
    });
    return rows[settings.length] as never;
  }
}
