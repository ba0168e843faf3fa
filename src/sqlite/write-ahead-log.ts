// SQLite's write-ahead log of one database. "Log" and "checkpoint" are SQLite's terms here, not
// Raft's: a commit appends pages to the log, and a checkpoint copies them into the database's file.
// Checkpoints and syncs would block the event loop, so this class runs them on other threads.
//
// A checkpoint copies most pages while writes continue. For the last pages it sets `writePause`,
// which makes Raft entries wait, and then lets SQLite reset the log. Between checkpoints the
// database's file does not change, so a snapshot can read it during writes; the two take turns. The
// log is "attached" unless another program has deleted it.

import { closeSync, fstatSync, openSync, statSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { pathToFileURL } from 'node:url';
import { UntypedKommanderError } from '../base/errors.ts';
import { isSystemError } from '../base/thrown.ts';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import { createPrivateFile } from '../wal/directory/private-files.ts';
import type { Connection } from './connection.ts';
import { checkPages, copyRowsTo, diskForFullRead } from './copies.ts';
import {
  type Files,
  freeBytesOf,
  piecesAt,
  piecesOf,
  removeFile,
  removeScratch,
  syncNames,
} from './files.ts';
import { damageError, isDamage, isFull, isLocked, isTransientError } from './health.ts';
import { cutUncommitted, lastCommitIn } from './log-frames.ts';
import { nextLogSizeLimit, walLimits, walSettings } from './log-limits.ts';
import { pageBytes } from './pages/b-tree-page.ts';
import { PageReader } from './pages/checked-pages.ts';
import { isWriteLocked } from './write-lock.ts';

/** Callbacks to the store, for events that have no caller to report to. */
export interface LogListener {
  /** The open transaction of entries must be committed now (`commitEntries`). */
  commitWanted(): void;
  /** The connection has failed. */
  onFailure(): void;
  /** The log's file was deleted, so that `detach` is due. */
  onDeleted(): void;
  /** @param bytes the log's size while another program blocks checkpoints; else undefined */
  onCheckpointBlocked(bytes: number | undefined): void;
}

/** While writes continue, a checkpoint repeats its pass until one has copied few pages. */
const passesMax = 8;
const fewPages = 512;

/** This no-op write makes SQLite reset a log that is wholly copied to its start. */
const resetStatement = 'PRAGMA user_version = 0';

export class WriteAheadLog {
  /** Set while writes are paused; resolves when they may resume. It never rejects. */
  writePause: Promise<unknown> | undefined;
  listener: LogListener | undefined;
  /** The size of a page, which cannot change while there is a log. */
  readonly pageBytes: number;
  readonly #files: Files;
  readonly #connection: Connection;
  /** Stays open with the connection: closing it would end this process's locks on the file. */
  readonly #fileDescriptor: number;
  readonly #logDescriptor: number;
  /**
   * A second connection, on which `#pin` opens a read transaction. While that is open, SQLite
   * checkpoints no later commit, and cannot reset the log.
   */
  #pinnedConnection: DatabaseSync | undefined;
  #lockQueue: Promise<unknown> = Promise.resolve();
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
  #readingCount = 0;
  #isClosed = false;
  #areNamesSynced = false;
  readonly #pageReader = new PageReader();
  readonly #runningWork = new Set<Promise<unknown>>();
  readonly #closing = new AbortController();

  constructor(files: Files, connection: Connection) {
    this.#files = files;
    this.#connection = connection;
    this.pageBytes = this.pragma('page_size');
    this.#logDescriptor = openSync(`${files.path}-wal`, 'r+');
    this.#fileDescriptor = openSync(files.path, 'r+');
    this.#keptBytes = this.#logBytes();
  }

  /** Tells long work to end, because `close` waits for it. */
  get closeSignal(): AbortSignal {
    return this.#closing.signal;
  }

  /** A number in the header of the database. */
  pragma(name: 'freelist_count' | 'page_count' | 'page_size' | 'auto_vacuum'): number {
    return this.#connection.prepareInternal(`PRAGMA ${name}`).get()?.[name] as number;
  }

  fileBytes(): number {
    return fstatSync(this.#fileDescriptor).size;
  }

  #logBytes(): number {
    return fstatSync(this.#logDescriptor).size;
  }

  /** What a rollback of the open transaction would leave and free. */
  afterRollback(): { readonly pageCount: number | undefined; readonly freedBytes: number } {
    const { pageCount, endOffset } = lastCommitIn(this.#logDescriptor);
    return { pageCount, freedBytes: this.#logBytes() - Math.max(this.#keptBytes, endOffset) };
  }

  usedBytes(): number {
    return (this.pragma('page_count') - this.pragma('freelist_count')) * this.pageBytes;
  }

  /**
   * Whether the database's file and its log are still at their paths; if not, the listener is told.
   *
   * The log can vanish because of how POSIX locks work. A process loses its locks on a file when it
   * closes any descriptor of that file, for example after copying it. The next program that opens
   * the database then believes that it is the only user, and deletes the log when it is done.
   *
   * @param isRoutine no write depends on the answer, so a failed system call only gives false
   */
  isAttached(isRoutine = false): boolean {
    const { path, isKept } = this.#files;
    if (this.#isClosed || !isKept) return !this.#isClosed;
    try {
      if (!isAt(this.#fileDescriptor, path)) throw damageError('its file was deleted or replaced');
      if (isAt(this.#logDescriptor, `${path}-wal`)) return true;
    } catch (error) {
      if (!isRoutine || !isSystemError(error)) this.#fail(error);
      return false;
    }
    this.listener?.onDeleted();
    return false;
  }

  /**
   * Commits the open transaction in which entries are applied. Until then, no other connection can
   * see their changes, or write.
   * @throws DISK_FULL, or the failure of the connection
   */
  commitEntries(): void {
    this.listener?.commitWanted();
  }

  /** Begins a checkpoint if one is due. */
  noteCommit(): void {
    this.#commitCount += 1;
    this.#isResetDue = false;
    const { size, nlink } = fstatSync(this.#logDescriptor);
    this.#keptBytes = size;
    if ((nlink === 0 && !this.isAttached()) || size <= this.#checkpointDueBytes) return;
    const checkpointing = this.checkpoint();
    if (size <= walLimits.bytesMax) return;
    const isTooLong =
      size > 2 * (this.#bytesAtCheckpointStart ?? size) ||
      freeBytesOf(this.#files) < walLimits.freeBytesMin;
    if (isTooLong) this.pauseWritesUntil(checkpointing);
  }

  /**
   * Called periodically, because without commits nothing else would shorten the log. If there was
   * no commit since the last call, the load has ended, and the usual size limit holds again.
   */
  checkpointIfLong(): void {
    if (this.#reviewedCommitCount === this.#commitCount)
      this.#logSizeLimitBytes = walLimits.usualBytes;
    this.#reviewedCommitCount = this.#commitCount;
    // A commit that a checkpoint has held up may come before that ends, and so begin no other.
    const isMissed = this.#keptBytes > this.#checkpointDueBytes;
    if (isMissed || this.#checkpointDueBytes > this.#logSizeLimitBytes) void this.checkpoint();
  }

  /** Never rejects. A later checkpoint does what a full disk, a lock or a deleted log prevents. */
  checkpoint(): Promise<unknown> {
    this.#checkpointing ??= this.runExclusive(() => this.#checkpoint())
      .catch((error: unknown) => {
        if (this.#connection.failure !== undefined || !this.isAttached()) return;
        if (!isTransientError(error, this.#files)) throw error;
        // The next attempt gets the space that the log's file has beyond its commits. A command
        // that has thrown may have taken much, although its transaction was committed.
        if (!isLocked(error)) this.#keptBytes = 0;
        cutUncommitted(this.#connection, this.#logDescriptor, this.#keptBytes);
        this.#checkpointDueBytes = this.#logBytes() + walLimits.usualBytes;
      })
      .catch((error: unknown) => this.#fail(error))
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
    if (this.#isClosed) return;
    if (this.#isResetDue) this.#tryReset();
    cutUncommitted(this.#connection, this.#logDescriptor, this.#keptBytes);
    if (this.#logBytes() > this.#checkpointDueBytes) void this.checkpoint();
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
    this.#keptBytes = Math.min(this.#keptBytes, this.#logBytes());
  }

  /** Makes all commits so far durable. A failed sync is never tried again. */
  async sync(): Promise<void> {
    try {
      await this.#track(() => this.#files.disk.sync(this.#logDescriptor));
      if (!this.#areNamesSynced) await this.#track(() => syncNames(this.#files));
      this.#areNamesSynced = true;
    } catch (error) {
      throw this.#connection.fail(error);
    }
  }

  /** Runs `work` while no checkpoint or snapshot is running. */
  async runExclusive<Result>(work: () => Promise<Result>): Promise<Result> {
    const unlock = await this.#acquireLock();
    return work().finally(unlock);
  }

  /** Runs `work`, in which another process writes, while entries and checkpoints wait. */
  runExternalWrite(work: () => Promise<void>): Promise<void> {
    return this.runExclusive(() => this.#whileWritesWait(() => this.#track(work))).finally(() =>
      this.noteRollback(),
    );
  }

  /** Runs `work` on other files of the database, and makes `close` wait for it. */
  runOnOtherFiles(work: () => Promise<void>): Promise<void> {
    return this.#track(work);
  }

  /** Runs `work`, which reads the database on a connection of its own. */
  async runRead<Result>(work: () => Promise<Result>): Promise<Result> {
    this.commitEntries();
    this.#readingCount += 1;
    return await this.#track(work).finally(() => {
      this.#readingCount -= 1;
    });
  }

  /**
   * A snapshot begins with a checkpoint for which entries wait. So a long log is first copied
   * beside the writes. Copying is slow if its pages are scattered. @returns undefined if the log is
   * short
   */
  prepareSnapshot(): Promise<unknown> | undefined {
    const isLong = !this.#isClosed && this.#logBytes() > fewPages * pageBytes;
    return isLong ? this.checkpoint() : undefined;
  }

  /**
   * Yields the database's file in chunks. The first chunk is empty, and says that the state of the
   * snapshot is fixed; the connection must not write before that.
   *
   * A snapshot must not spread damage, so `checkedPages` checks each page as it is read. If that
   * refuses the file, SQLite copies and checks it instead, and the copy is sent. If no copy can be
   * made, the file itself is checked and sent.
   *
   * @throws PARTITION_BUSY the file is intact, but was refused after some chunks had been yielded;
   *   the next snapshot succeeds
   */
  async *snapshot(): AsyncGenerator<Uint8Array> {
    const unlock = await this.#acquireLock();
    const files = this.#files;
    const { disk, path, scratchPath, copyPath } = files;
    let hasAllCommits = true;
    let descriptor = this.#fileDescriptor;
    let hasLock = true;
    const releaseLock = async (): Promise<void> => {
      if (!hasLock) return;
      hasLock = false;
      if (descriptor !== this.#fileDescriptor) closeSync(descriptor);
      this.#unpin();
      await (hasAllCommits ? Promise.resolve() : removeScratch(files)).finally(unlock);
    };
    try {
      hasAllCommits = await this.#finishCheckpoint();
      const reader = this.#pin();
      yield new Uint8Array();
      // If another program still reads an older state, the checkpoint could not bring the file up
      // to date. The pinned connection sees the present state, so copy that to a scratch file.
      if (!hasAllCommits) {
        createPrivateFile(scratchPath);
        await this.#track(() => loadSqlite().backup(reader, scratchPath));
      }
      const sourcePath = hasAllCommits ? path : scratchPath;
      if (!hasAllCommits) descriptor = openSync(scratchPath, 'r');
      // Opened in this way, the file is read without the log.
      const uri = `${pathToFileURL(sourcePath).href}?immutable=1`;
      const read: typeof disk.read = (...given) => this.#track(() => disk.read(...given));
      const byteCount = fstatSync(descriptor).size;
      const progress = yield* this.#pageReader.tryRead({ uri, descriptor, byteCount, read });
      if (progress === 'all') return;
      const isCopied = await this.#tryCopy(uri);
      if (!isCopied) await this.#track(() => checkPages(diskForFullRead(files).copy, sourcePath));
      if (progress === 'some')
        throw new UntypedKommanderError(
          `the database ${path} gave no snapshot: its pages must be copied in another way; try again`,
          { code: 'PARTITION_BUSY' },
        );
      if (isCopied) await releaseLock();
      yield* isCopied ? piecesAt(files, copyPath) : piecesOf({ read }, descriptor);
    } finally {
      await releaseLock();
      await removeFile(files, copyPath);
    }
  }

  /** Replaces all pages by those of a copy that can shrink, in one transaction. Entries wait. */
  rewrite(): Promise<void> {
    const files = this.#files;
    const { DatabaseSync, backup } = loadSqlite();
    const work = async (): Promise<void> => {
      const isPossible = this.hasSpaceForCopies() && this.isAttached();
      if (!isPossible || isWriteLocked(this.#connection)) throw new Error('it must be put off');
      await copyRowsTo(files, {
        source: files.path,
        target: files.rewritePath,
        isShrinkable: false,
      });
      this.checkAttached();
      const copy = new DatabaseSync(files.rewritePath);
      await backup(copy, files.path, { rate: 4_096 }).finally(() => copy.close());
    };
    return this.runExclusive(() =>
      this.#whileWritesWait(async () => {
        await removeFile(files, files.rewritePath);
        try {
          await this.#track(work);
        } finally {
          await removeFile(files, files.rewritePath);
        }
      }),
    );
  }

  /**
   * Copies a deleted log into the database's file, through the one connection that still has it.
   * Then closes all, and calls `reopen` at once. It does neither while another program reads an
   * older state, which the file must keep.
   */
  detach(reopen: () => void): Promise<void> {
    return this.runExclusive(async () => {
      while (this.#runningWork.size > 0) await Promise.allSettled(this.#runningWork);
      this.#connection.check();
      this.commitEntries();
      const row = this.#connection.raw.prepare('PRAGMA main.wal_checkpoint(PASSIVE)').get();
      if (row?.busy !== 0 || row.log !== row.checkpointed) return;
      this.#closeFiles();
      reopen();
    });
  }

  /** Closes the connection too. */
  async close(): Promise<void> {
    this.#connection.refuse();
    this.#closing.abort(this.#connection.failure);
    await Promise.allSettled(this.#runningWork);
    this.#closeFiles();
  }

  #closeFiles(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pinnedConnection?.close();
    this.#pinnedConnection = undefined;
    this.#connection.close();
    closeSync(this.#logDescriptor);
    closeSync(this.#fileDescriptor);
  }

  #fail(error: unknown): void {
    this.#connection.fail(error);
    this.listener?.onFailure();
  }

  /** @returns false if the pages must be sent as they are, mostly for lack of space */
  async #tryCopy(source: string): Promise<boolean> {
    const files = this.#files;
    await removeFile(files, files.copyPath);
    this.#connection.check();
    if (!this.hasSpaceForCopies()) return false;
    const isShrinkable = this.pragma('auto_vacuum') > 0;
    try {
      await this.#track(() => copyRowsTo(files, { source, target: files.copyPath, isShrinkable }));
      return true;
    } catch (error) {
      if (!isFull(error, files) && isDamage(error)) throw error;
      await removeFile(files, files.copyPath);
      return false;
    }
  }

  /** Two copies must fit: the temporary one, and its copy in the snapshot store or log. */
  hasSpaceForCopies(): boolean {
    return freeBytesOf(this.#files) >= 2 * this.usedBytes() + 2 * walLimits.usualBytes;
  }

  async #whileWritesWait(work: () => Promise<void>): Promise<void> {
    this.commitEntries();
    const working = work();
    this.pauseWritesUntil(Promise.allSettled([working]));
    await working;
  }

  /** Makes entries wait until `end`, which must not reject. Earlier ones must be committed. */
  pauseWritesUntil(end: Promise<unknown>): void {
    const hold: Promise<unknown> = Promise.all([this.writePause, end]).then(() => {
      if (this.writePause === hold) this.writePause = undefined;
    });
    this.writePause = hold;
  }

  async #checkpoint(): Promise<void> {
    this.#connection.check();
    this.#bytesAtCheckpointStart = this.#logBytes();
    const isDue = this.#bytesAtCheckpointStart > this.#checkpointDueBytes;
    try {
      const canComplete = await this.#copyBesideWrites();
      this.#logSizeLimitBytes = nextLogSizeLimit(this.#files, {
        grownBytes: this.#logBytes() - this.#bytesAtCheckpointStart,
        busyFileBytes: isDue ? this.fileBytes() : 0,
      });
      await this.#finishCheckpoint(canComplete).catch((error: unknown) => {
        this.#isResetDue = canComplete && isFull(error, this.#files);
        throw error;
      });
    } finally {
      this.#unpin();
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
      this.#pin();
      const { log, checkpointed } = await this.#runPassiveCheckpoint([]);
      // SQLite syncs the file only in the pass that reaches the end of the log.
      await this.#track(() => this.#files.disk.sync(this.#fileDescriptor));
      this.#unpin();
      if (commitCount === this.#commitCount) return log === checkpointed;
      if (checkpointed - copiedPages <= fewPages) break;
      copiedPages = checkpointed;
    }
    return true;
  }

  /** Copies the last pages with writes paused. @returns whether the file has all commits */
  async #finishCheckpoint(canComplete = true): Promise<boolean> {
    const { promise: hold, resolve } = Promise.withResolvers<void>();
    const wasReading = this.#readingCount > 0;
    try {
      const write = canComplete ? [resetStatement] : [];
      const { busy, log, checkpointed } = await this.#runPassiveCheckpoint(write, () => {
        this.commitEntries();
        this.pauseWritesUntil(hold);
      }).catch((error: unknown) => {
        // Only that write needs the lock.
        if (!isLocked(error)) throw error;
        return this.#runPassiveCheckpoint([]);
      });
      const size = this.#logBytes();
      this.#keptBytes = Math.min(this.#keptBytes, size);
      const hasAllCommits = busy === 0 && log === checkpointed;
      this.#checkpointDueBytes =
        size > this.#logSizeLimitBytes ? size + walLimits.usualBytes : this.#logSizeLimitBytes;
      if (size <= walLimits.heldBytes) this.listener?.onCheckpointBlocked(undefined);
      else if (!hasAllCommits && !wasReading && this.#readingCount === 0)
        this.listener?.onCheckpointBlocked(size);
      return hasAllCommits;
    } finally {
      resolve();
    }
  }

  async #runPassiveCheckpoint(
    laterStatements: readonly string[],
    onTurn?: () => void,
  ): Promise<Record<'busy' | 'log' | 'checkpointed', number>> {
    const { disk, path } = this.#files;
    const settings = walSettings(this.#files, this.#logSizeLimitBytes);
    const statements = [...settings, 'PRAGMA wal_checkpoint(PASSIVE)', ...laterStatements];
    const begin = (): void => {
      this.checkAttached();
      onTurn?.();
    };
    const rows = await this.#track(() => {
      const logInode = fstatSync(this.#logDescriptor, { bigint: true }).ino;
      return disk.run(path, statements, { onTurn: begin, logInode });
    });
    return rows[settings.length] as never;
  }

  #pin(): DatabaseSync {
    this.checkAttached();
    this.#pinnedConnection ??= new (loadSqlite().DatabaseSync)(this.#files.path);
    this.#pinnedConnection.exec('PRAGMA busy_timeout = 1000; BEGIN; PRAGMA user_version');
    return this.#pinnedConnection;
  }

  /**
   * Called before another connection is opened. If the log was deleted, that connection would
   * create a new one, and mistake it for the old.
   */
  checkAttached(): void {
    this.#connection.check();
    if (!this.isAttached()) throw new Error('its write-ahead log was deleted');
  }

  #unpin(): void {
    if (this.#pinnedConnection?.isTransaction === true) this.#pinnedConnection.exec('COMMIT');
  }

  /** Waits until no checkpoint or snapshot has the lock. @returns the function that unlocks it */
  async #acquireLock(): Promise<() => void> {
    const before = this.#lockQueue;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lockQueue = promise;
    await before;
    return resolve;
  }

  /** Keeps the files open until `begin` has settled. */
  async #track<Result>(begin: () => Promise<Result>): Promise<Result> {
    this.#connection.check();
    const work = begin();
    this.#runningWork.add(work);
    const result = await work.finally(() => this.#runningWork.delete(work));
    this.#connection.check();
    return result;
  }
}

function isAt(descriptor: number, path: string): boolean {
  const named = statSync(path, { bigint: true, throwIfNoEntry: false });
  return named?.ino === fstatSync(descriptor, { bigint: true }).ino;
}
