// The SQLite transaction in which a replica applies its entries. The Raft log has already made them
// durable, and keeps them, because `appliedIndex()` gives only the index of a commit. So callers
// get their results without waiting for SQLite's commit (the entries are then "answered"), and
// under load one transaction spans many batches.
//
// But SQLite may lose that transaction as a whole. It rolls it back on a full disk, even during a
// query. And after a failed full-text search, it may refuse to commit: the transaction is
// "spoiled". Answered writes must not vanish, so the entries are kept until the commit, and after
// such a loss they run again before anything reads the state (`redoIfRolledBack`).
//
// If the commit finds the disk full or the database locked, the transaction stalls: later entries
// wait, and the commit is retried. So that queries can continue meanwhile, the answered entries run
// again without a commit (`#catchUp`).

import { assert, must } from '../base/assert.ts';
import { UntypedKommanderError } from '../base/errors.ts';
import type { Clock } from '../ports/clock.ts';
import type { CommittedEntry } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';
import type { Instance } from '../services/instance.ts';
import { sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import { CommitPace } from './commit-pace.ts';
import { abandonTransaction, SpoiledTransaction } from './connection.ts';
import { awaitDiskSpace } from './full-disk.ts';
import { fullError, type Health, isLocked, isTransientError } from './health.ts';
import * as open from './open-database.ts';
import { pageBytes } from './pages/b-tree-page.ts';

/**
 * A transaction that has reached one of these limits is committed before its last batch is
 * answered.
 */
export const transactionLimits = {
  /** Changed pages, which must also fit into `cacheShare`. */
  pagesMax: 7_168,
  /** The bytes of the entries and their results. */
  bytesMax: 4_194_304,
};

/**
 * What the changed pages may take of the cache, so that running the entries again seldom needs the
 * disk.
 */
const cacheShare = 7 / 8;

/** What an entry takes in memory beside its data. */
const entryBytes = 256;

/** Applies one entry. A repeated one must change nothing outside the database. */
export type EntryApplier = (
  database: open.OpenDatabase,
  entry: CommittedEntry,
  isRepeated: boolean,
) => unknown;

/** What a transaction needs of its file. */
export interface Host {
  readonly instance: Instance<object>;
  readonly health: Health;
  readonly clock: Clock;
  readonly onCommit: () => void;
  /**
   * The connection has failed permanently while no entry was being applied, so that nothing else
   * would stop the replica.
   */
  readonly onFailure: () => void;
}

export class Transaction {
  /**
   * Set while the disk has no space to commit entries that are answered. Later entries wait for it.
   * Never rejects.
   */
  diskFullWait: Promise<void> | undefined;
  readonly #host: Host;
  readonly #pace: CommitPace;
  #database: open.OpenDatabase;
  #applyEntry: EntryApplier | undefined;
  /** The entries since the last commit. Between batches, all of them are answered. */
  #entries: CommittedEntry[] = [];
  #byteCount = 0;
  /** The entries in which ranked searches fail without being run. */
  readonly #rankedSearchIndexes = new Set<LogIndex>();
  #isApplying = false;
  /**
   * Set by a failure that was not due to a full disk or a lock. `isTransientError` cannot be asked
   * again instead: if the disk fills up later, it would blame the same error on that.
   */
  #hasFailed = false;
  /**
   * Set while the connection lacks the answered entries, because even running them again without a
   * commit has hit a full disk. Queries wait meanwhile.
   */
  #awaitingCatchUp: PromiseWithResolvers<void> | undefined;

  constructor(database: open.OpenDatabase, host: Host) {
    this.#database = database;
    this.#host = host;
    this.#pace = new CommitPace(host.instance.home, () => void this.tryCommit());
  }

  /** Whether there are answered entries that the file lacks. */
  get isOpen(): boolean {
    return this.#entries.length > 0 && !this.#isApplying;
  }

  /**
   * Applies a batch. The caller must first call `redoIfRolledBack`, and wait for any `diskFullWait`
   * to end. If `apply`
   * throws, the connection has failed, and the batch is undone. @returns the
   * outcomes
   */
  apply(entries: readonly CommittedEntry[], run: EntryApplier): unknown[] {
    assert(this.diskFullWait === undefined, 'entries wait for the commit of earlier ones');
    const database = this.#database;
    const { connection, own, log } = database;
    const { version } = own.summary.header;
    const answeredCount = this.#entries.length;
    const outcomes: unknown[] = [];
    this.#applyEntry = run;
    this.#isApplying = true;
    try {
      if (answeredCount === 0) this.#begin();
      for (const entry of entries) {
        outcomes.push(this.#runWithRestarts(entry));
        this.#entries.push(entry);
        this.#byteCount += entryBytes + entry.data.byteLength;
      }
      // `#pace` decides whether the commit may wait. It may not while writes are paused,
      // or after a change of the version: a query on another connection would then run the new code
      // on the old tables. Nor may it after a large statement, which is too costly to run again.
      const mustCommitNow =
        own.summary.header.version !== version ||
        log.writePause !== undefined ||
        connection.stagesRows;
      const mayWait = this.#pace.tryPostpone(entries.length);
      if (!mayWait || mustCommitNow || this.#isLarge()) this.#commit();
      return outcomes;
    } catch (error) {
      this.#entries = this.#entries.slice(0, answeredCount);
      if (connection.failure === undefined && sqliteCodeOf(error) === undefined)
        this.#commitEarlierBatches();
      throw abandonTransaction(connection, error);
    } finally {
      this.#isApplying = false;
    }
  }

  /**
   * Commits all answered entries to the file.
   * @throws DISK_FULL, or the failure of the connection
   */
  commit(): void {
    if (this.tryCommit()) return;
    this.#database.connection.check();
    throw this.#diskFullError();
  }

  /** @returns whether the file has all answered entries */
  tryCommit(): boolean {
    this.redoIfRolledBack();
    const { connection } = this.#database;
    if (!this.isOpen || this.diskFullWait !== undefined || connection.failure !== undefined)
      return !this.isOpen;
    if (!this.#try(() => this.#commit())) this.#beginStall();
    return !this.isOpen;
  }

  /** Runs the entries again if an error of a read has undone or spoiled the transaction. */
  redoIfRolledBack(): void {
    if (this.#entries.length === 0 || this.#isApplying || this.#awaitingCatchUp !== undefined)
      return;
    const { connection, files } = this.#database;
    const { failure, isUncommittable, raw } = connection;
    if (failure === undefined && raw.isTransaction && !isUncommittable) return;
    this.#hasFailed ||= failure !== undefined && !isTransientError(failure, files);
    if (!this.#hasFailed) this.#redo();
  }

  /** Called before a read. @throws DISK_FULL the connection lacks entries that are answered */
  checkCurrent(): void {
    this.redoIfRolledBack();
    if (this.#awaitingCatchUp !== undefined) throw this.#diskFullError();
  }

  /**
   * Moves temporary data to files before a read without a time limit, whose sorts may be of any
   * size.
   */
  useTemporaryFiles(): void {
    const { connection } = this.#database;
    connection.tempStore.noteLargeWork();
    if (!connection.tempStore.isInMemory) return;
    // If the commit fails, the entries run again with files.
    if (!this.tryCommit()) return;
    this.#try(() => {
      // Several queries may share a transaction that only reads.
      if (connection.raw.isTransaction) connection.step('ROLLBACK');
      open.setTempStore(this.#database, 'FILE');
    });
  }

  /** Continues after a full disk has taken the database back to its last commit. */
  resume(database: open.OpenDatabase): void {
    this.#database = database;
    if (this.#entries.length > 0) this.#redo();
  }

  /** Entries that cannot be committed now are applied from the node's log by the next start. */
  close(): void {
    this.redoIfRolledBack();
    const { connection } = this.#database;
    try {
      if (this.isOpen && this.#awaitingCatchUp === undefined && connection.failure === undefined)
        open.commit(this.#database);
    } catch (error) {
      abandonTransaction(connection, error);
    }
    this.#entries = [];
    this.#pace.end();
    this.#endCatchUpWait();
  }

  /**
   * Runs one entry, and starts the transaction over if the entry spoils it. That has three causes,
   * each of which occurs at most once for an entry, so four attempts suffice:
   *
   * - A ranked search (ORDER BY rank) in a full-text index that does not match its content makes
   *   FTS5 report a damaged file, and SQLite then refuses to commit. In the next attempt, the
   *   entry's ranked searches fail without being run.
   * - A command is too large to keep its temporary data in memory. The next attempt uses files.
   * - A statement changes more rows than the heap should hold. The next attempt stages them in a
   *   temporary table (`trigger-calls.ts`).
   */
  #runWithRestarts(entry: CommittedEntry): unknown {
    for (let attempt = 1; ; attempt++) {
      try {
        return this.#runOne(entry, false);
      } catch (error) {
        const { failure } = this.#database.connection;
        if (!(failure instanceof SpoiledTransaction) || attempt === 4) throw error;
        if (failure.reason === 'a ranked search') this.#rankedSearchIndexes.add(entry.index);
        if (failure.reason === 'a large statement') {
          this.#rollBack();
          open.setRowStaging(this.#database, true);
        }
        this.#runAgain();
      }
    }
  }

  /**
   * Temporary data stays in memory only under a real clock. Under a simulated one, queries have no
   * time limit, so each query would force a change back to files.
   */
  #begin(): void {
    const { tempStore } = this.#database.connection;
    const usesMemory = this.#host.instance.home?.isRealTime === true && tempStore.shouldUseMemory();
    open.setRowStaging(this.#database, false);
    open.beginWith(this.#database, usesMemory ? 'MEMORY' : 'FILE');
  }

  #runOne(entry: CommittedEntry, isRepeated: boolean): unknown {
    const { connection } = this.#database;
    connection.refusesRankedSearch = this.#rankedSearchIndexes.has(entry.index);
    try {
      return must(this.#applyEntry, 'a batch has been applied')(this.#database, entry, isRepeated);
    } finally {
      connection.refusesRankedSearch = false;
    }
  }

  /** Rolls the transaction back, and runs its entries again. */
  #runAgain(): void {
    this.#rollBack();
    const { summary } = this.#database.own;
    const wasApplying = this.#isApplying;
    open.begin(this.#database);
    this.#isApplying = true;
    try {
      // Skips the entries that the file has, since a version upgrade commits those before it.
      for (const entry of this.#entries) if (entry.index > summary.index) this.#runOne(entry, true);
    } finally {
      this.#isApplying = wasApplying;
    }
  }

  #rollBack(): void {
    const { connection, own, checkpoints } = this.#database;
    connection.failure = undefined;
    if (connection.raw.isTransaction) connection.step('ROLLBACK');
    checkpoints.noteRollback();
    own.reload();
  }

  #isLarge(): boolean {
    const { connection, own, log } = this.#database;
    if (this.#byteCount + own.unsavedResultBytes >= transactionLimits.bytesMax) return true;
    const cachePages = (1_024 * connection.cacheKib) / pageBytes;
    const pagesMax = Math.min(transactionLimits.pagesMax, cacheShare * cachePages);
    if (connection.changedPageCount < pagesMax) return false;
    // `changedPageCount` assumes a page for each row, but no more pages can change than the
    // database has.
    connection.changedPageCount = log.pragma('page_count');
    return connection.changedPageCount >= pagesMax;
  }

  #commit(): void {
    open.commit(this.#database);
    this.#entries = [];
    this.#byteCount = 0;
    this.#applyEntry = undefined;
    if (this.#rankedSearchIndexes.size > 0) this.#rankedSearchIndexes.clear();
    this.#pace.end();
    this.#host.onCommit();
  }

  /**
   * Commits the earlier batches when an entry stops the replica, so that whoever looks into the
   * file finds them.
   */
  #commitEarlierBatches(): void {
    const { own } = this.#database;
    const lastIndex = this.#entries.at(-1)?.index;
    if (lastIndex === undefined) return;
    try {
      if (own.storedIndex() >= lastIndex) return;
      this.#runAgain();
      this.#commit();
    } catch {
      // The node's log has the entries, and the replica stops for the first error.
    }
  }

  /** Runs the entries again and commits them, so that a later error need not run them once more. */
  #redo(): void {
    this.#database.connection.failure = undefined;
    if (this.diskFullWait !== undefined) this.#catchUp();
    else if (!this.#tryRedo()) this.#beginStall();
  }

  #tryRedo(): boolean {
    return this.#try(() => {
      this.#runAgain();
      this.#commit();
    });
  }

  /**
   * @returns false if the disk was full or the database locked, or if the connection has failed
   * permanently
   */
  #try(work: () => void): boolean {
    const { connection, files } = this.#database;
    if (connection.failure !== undefined) return false;
    try {
      work();
      return true;
    } catch (error) {
      abandonTransaction(connection, error);
      if (isTransientError(connection.failure, files)) {
        // Another program may take the lock between a rollback and the rerun.
        const kind = isLocked(connection.failure) ? 'locked' : 'full';
        this.#host.health.begin(kind, files, connection.failure);
        connection.failure = undefined;
      } else this.#host.onFailure();
      return false;
    }
  }

  #beginStall(): void {
    const { connection, checkpoints } = this.#database;
    this.#catchUp();
    if (connection.failure !== undefined) return;
    this.diskFullWait = this.#awaitCommit();
    // The next attempt can then use the space that the write-ahead log already has.
    void checkpoints.run();
  }

  /**
   * Runs the answered entries again without a commit. If even that hits a full disk, queries wait.
   */
  #catchUp(): void {
    if (this.#try(() => this.#runAgain())) return this.#endCatchUpWait();
    this.#try(() => this.#rollBack());
    if (this.#database.connection.failure !== undefined) return;
    this.#awaitingCatchUp ??= Promise.withResolvers();
    this.#host.instance.restoring ??= this.#awaitingCatchUp.promise;
  }

  #endCatchUpWait(): void {
    const { instance } = this.#host;
    if (this.#awaitingCatchUp === undefined) return;
    if (instance.restoring === this.#awaitingCatchUp.promise) instance.restoring = undefined;
    this.#awaitingCatchUp.resolve();
    this.#awaitingCatchUp = undefined;
  }

  async #awaitCommit(): Promise<void> {
    const { connection, files } = this.#database;
    const { clock, health } = this.#host;
    const check = (): void => connection.check();
    for (let attempt = 0; connection.failure === undefined; attempt++) {
      // Whoever uses the connection next gets its failure.
      await awaitDiskSpace({ files, clock }, attempt, check).catch(() => {});
      if (this.#tryRedo()) break;
      this.#catchUp();
    }
    this.diskFullWait = undefined;
    this.#endCatchUpWait();
    health.end('full', 'locked');
  }

  #diskFullError(): Error {
    const { path } = this.#database.files;
    return new UntypedKommanderError(
      `the database ${path} has no space for its latest writes, which are safe in the log; free some space, and try again`,
      { code: 'DISK_FULL', cause: fullError('database or disk is full') },
    );
  }
}
