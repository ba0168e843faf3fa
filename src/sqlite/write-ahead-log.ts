// SQLite's write-ahead log of one database. "Log" and "checkpoint" are SQLite's terms here, not
// Raft's: a commit appends pages to the log, and a checkpoint copies them into the database's file.
//
// This class keeps both files open, and decides who may use them when: checkpoints
// (`log-checkpoints.ts`) and snapshots (`file-snapshots.ts`) take turns, `writePause` makes Raft
// entries wait, and closing waits for all work. The log is "attached" unless another program has
// deleted it.

import { closeSync, fstatSync, openSync, statSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { isSystemError } from '../base/thrown.ts';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import type { Connection } from './connection.ts';
import { type Files, freeBytesOf, syncNames } from './files.ts';
import { damageError } from './health.ts';
import { walLimits } from './log-limits.ts';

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

export class WriteAheadLog {
  /** Set while writes are paused; resolves when they may resume. It never rejects. */
  writePause: Promise<unknown> | undefined;
  listener: LogListener | undefined;
  /** The size of a page, which cannot change while there is a log. */
  readonly pageBytes: number;
  readonly files: Files;
  readonly connection: Connection;
  /** Stays open with the connection: closing it would end this process's locks on the file. */
  readonly fileDescriptor: number;
  readonly logDescriptor: number;
  /**
   * A second connection, on which `pin` opens a read transaction. While that is open, SQLite
   * checkpoints no later commit, and cannot reset the log.
   */
  #pinnedConnection: DatabaseSync | undefined;
  #lockQueue: Promise<unknown> = Promise.resolve();
  #readingCount = 0;
  #isClosed = false;
  #areNamesSynced = false;
  readonly #runningWork = new Set<Promise<unknown>>();
  readonly #closing = new AbortController();

  constructor(files: Files, connection: Connection) {
    this.files = files;
    this.connection = connection;
    this.pageBytes = this.pragma('page_size');
    this.logDescriptor = openSync(`${files.path}-wal`, 'r+');
    this.fileDescriptor = openSync(files.path, 'r+');
  }

  /** Tells long work to end, because `close` waits for it. */
  get closeSignal(): AbortSignal {
    return this.#closing.signal;
  }

  get isClosed(): boolean {
    return this.#isClosed;
  }

  /** How many calls of `runRead` are running. */
  get readingCount(): number {
    return this.#readingCount;
  }

  /** A number in the header of the database. */
  pragma(name: 'freelist_count' | 'page_count' | 'page_size' | 'auto_vacuum'): number {
    return this.connection.prepareInternal(`PRAGMA ${name}`).get()?.[name] as number;
  }

  fileBytes(): number {
    return fstatSync(this.fileDescriptor).size;
  }

  logBytes(): number {
    return fstatSync(this.logDescriptor).size;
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
    const { path, isKept } = this.files;
    if (this.#isClosed || !isKept) return !this.#isClosed;
    try {
      if (!isAt(this.fileDescriptor, path)) throw damageError('its file was deleted or replaced');
      if (isAt(this.logDescriptor, `${path}-wal`)) return true;
    } catch (error) {
      if (!isRoutine || !isSystemError(error)) this.fail(error);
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

  /** Makes all commits so far durable. A failed sync is never tried again. */
  async sync(): Promise<void> {
    try {
      await this.track(() => this.files.disk.sync(this.logDescriptor));
      if (!this.#areNamesSynced) await this.track(() => syncNames(this.files));
      this.#areNamesSynced = true;
    } catch (error) {
      throw this.connection.fail(error);
    }
  }

  /** Runs `work` while no checkpoint or snapshot is running. */
  async runExclusive<Result>(work: () => Promise<Result>): Promise<Result> {
    const unlock = await this.acquireLock();
    return work().finally(unlock);
  }

  /** Runs `work`, which reads the database on a connection of its own. */
  async runRead<Result>(work: () => Promise<Result>): Promise<Result> {
    this.commitEntries();
    this.#readingCount += 1;
    return await this.track(work).finally(() => {
      this.#readingCount -= 1;
    });
  }

  /**
   * Copies a deleted log into the database's file, through the one connection that still has it.
   * Then closes all, and calls `reopen` at once. It does neither while another program reads an
   * older state, which the file must keep.
   */
  detach(reopen: () => void): Promise<void> {
    return this.runExclusive(async () => {
      while (this.#runningWork.size > 0) await Promise.allSettled(this.#runningWork);
      this.connection.check();
      this.commitEntries();
      const row = this.connection.raw.prepare('PRAGMA main.wal_checkpoint(PASSIVE)').get();
      if (row?.busy !== 0 || row.log !== row.checkpointed) return;
      this.#closeFiles();
      reopen();
    });
  }

  /** Closes the connection too. */
  async close(): Promise<void> {
    this.connection.refuse();
    this.#closing.abort(this.connection.failure);
    await Promise.allSettled(this.#runningWork);
    this.#closeFiles();
  }

  #closeFiles(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#pinnedConnection?.close();
    this.#pinnedConnection = undefined;
    this.connection.close();
    closeSync(this.logDescriptor);
    closeSync(this.fileDescriptor);
  }

  /** Fails the connection, and tells the listener. */
  fail(error: unknown): void {
    this.connection.fail(error);
    this.listener?.onFailure();
  }

  /** Two copies must fit: the temporary one, and its copy in the snapshot store or log. */
  hasSpaceForCopies(): boolean {
    return freeBytesOf(this.files) >= 2 * this.usedBytes() + 2 * walLimits.usualBytes;
  }

  /** Commits the entries so far, and makes later ones wait for `work`. */
  async whileWritesWait(work: () => Promise<void>): Promise<void> {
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

  /** Keeps checkpoints from going beyond the present commit, until `unpin`. */
  pin(): DatabaseSync {
    this.checkAttached();
    this.#pinnedConnection ??= new (loadSqlite().DatabaseSync)(this.files.path);
    this.#pinnedConnection.exec('PRAGMA busy_timeout = 1000; BEGIN; PRAGMA user_version');
    return this.#pinnedConnection;
  }

  /**
   * Called before another connection is opened. If the log was deleted, that connection would
   * create a new one, and mistake it for the old.
   */
  checkAttached(): void {
    this.connection.check();
    if (!this.isAttached()) throw new Error('its write-ahead log was deleted');
  }

  unpin(): void {
    if (this.#pinnedConnection?.isTransaction === true) this.#pinnedConnection.exec('COMMIT');
  }

  /** Waits until no checkpoint or snapshot has the lock. @returns the function that unlocks it */
  async acquireLock(): Promise<() => void> {
    const before = this.#lockQueue;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lockQueue = promise;
    await before;
    return resolve;
  }

  /** Makes `close` wait until `begin` has settled, so that the files stay open. */
  async track<Result>(begin: () => Promise<Result>): Promise<Result> {
    this.connection.check();
    const work = begin();
    this.#runningWork.add(work);
    const result = await work.finally(() => this.#runningWork.delete(work));
    this.connection.check();
    return result;
  }
}

function isAt(descriptor: number, path: string): boolean {
  const named = statSync(path, { bigint: true, throwIfNoEntry: false });
  return named?.ino === fstatSync(descriptor, { bigint: true }).ino;
}
