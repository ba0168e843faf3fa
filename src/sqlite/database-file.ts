// The lifecycle of one replica's SQLite file. The file is created only by the first entry or
// snapshot, because a node also makes state machines just to check them, and for partitions of
// which it has no replica. So `found` opens only an existing file, and `created` makes one if need
// be.
//
// The class also deals with what can happen to the file:
//
// - The disk is full, or another program holds the write lock: roll back, wait, and try again
//   (`insist`, `retry`).
// - Another program has deleted SQLite's write-ahead log: copy that log's content into the file,
//   and open the file again (`attached`).
// - The file is damaged: report that, and keep the file under another name when it is replaced
//   (`remove`).
//
// Each such trouble is reported to the node from `#health.begin` until `#health.end`;
// `troubleKinds` explains the names. Here `log` is SQLite's write-ahead log, while `logIds`
// identify Raft logs. `home` is what the node gives its stores, such as the directory and the
// clock.

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { nextTurn } from '../base/sleep.ts';
import { sizeText } from '../base/wording.ts';
import type { Clock } from '../ports/clock.ts';
import { noOutcomes } from '../services/commands/recent-outcomes.ts';
import type { Instance, OwnStore } from '../services/instance.ts';
import type { Header } from '../services/service/header.ts';
import type { Versions } from '../services/service/versions.ts';
import { systemClock } from '../time/system-clock.ts';
import { abandonTransaction, type Connection, closedError } from './connection.ts';
import * as disk from './files.ts';
import { awaitDiskSpace, rolledBack } from './full-disk.ts';
import { Health, isDamage, isFull, isLocked, isTransientError } from './health.ts';
import * as open from './open-database.ts';
import { Transaction } from './transaction.ts';
import { Upkeep } from './upkeep.ts';
import { type Tables, watchedTables } from './watched-tables.ts';
import { awaitUnlock, lockLimits } from './write-lock.ts';

export interface Opened extends open.OpenDatabase {
  /** The library's tables of timers and events (`own`), wrapped for the code of services. */
  readonly tables: Tables;
  /** Background maintenance: the cache, scans for damage, and shrinking. */
  readonly upkeep: Upkeep;
  readonly transaction: Transaction;
}

export class DatabaseFile implements OwnStore {
  /**
   * The header (the service's version, time and other metadata) that the database last had. It is
   * used while no database is open: in a restore, or after a failure.
   */
  lastHeader: Header | undefined;
  readonly #versions: Versions;
  readonly #instance: Instance<object>;
  readonly #health: Health;
  #setting: open.Setting | undefined;
  #hasLookedForFile = false;
  #database: Opened | undefined;
  /** The error of opening the file, or the error that says it is closed. */
  #failure: unknown;
  #isClosed = false;
  /** Set while a deleted write-ahead log is being fixed. It never rejects. */
  #walRepair: Promise<void> | undefined;

  constructor(versions: Versions, instance: Instance<object>) {
    this.#versions = versions;
    this.#instance = instance;
    this.#health = new Health(instance);
  }

  get #clock(): Clock {
    return this.#instance.home?.clock ?? systemClock;
  }

  check(): void {
    if (this.#failure !== undefined) throw this.#failure as Error;
  }

  /** Opens the database if its file exists. If that fails, `check` throws the error later. */
  found(): Opened | undefined {
    if (this.#hasLookedForFile || this.#failure !== undefined) return this.#database;
    const { home } = this.#instance;
    if (home?.directory === undefined || home.logIds.length === 0) return undefined;
    // Leftover files are removed only the first time, because later they may be in use.
    const isFirst = this.#setting === undefined;
    this.#hasLookedForFile = true;
    const { files } = this.#ensureSetting();
    try {
      const leftoverPaths = [files.scratchPath, files.copyPath, files.rewritePath, files.triedPath];
      for (const path of isFirst ? leftoverPaths : []) disk.removeAtOnce(path);
      if (existsSync(files.path)) this.#open();
    } catch (error) {
      this.#failure = error;
      if (!isFull(error, files) && isDamage(error)) this.#health.begin('unusable', files, error);
    }
    return this.#database;
  }

  /** See `Checkpoints.prepareSnapshot`. A restore may be running, so this opens no database. */
  prepareSnapshot(): Promise<unknown> | undefined {
    return this.#database?.checkpoints.prepareSnapshot();
  }

  /** The database, whose file is created if there is none. @throws APPLY_FAILED, NODE_CLOSED */
  created(): Opened {
    const found = this.found();
    this.check();
    return found ?? this.#open();
  }

  #open(): Opened {
    this.#hasLookedForFile = true;
    const setting = this.#ensureSetting();
    const { files } = setting;
    disk.makeDirectory(files);
    const database = open.openDatabase(setting);
    const home = this.#instance.home ?? { clock: this.#clock };
    const upkeep = new Upkeep(database, this.#health, home);
    const transaction = new Transaction(database, {
      instance: this.#instance,
      health: this.#health,
      clock: this.#clock,
      onCommit: () => void upkeep.shrink(),
      onFailure: () => this.noteFailure(database.connection),
    });
    const opened = this.#use(database, { upkeep, transaction });
    this.#instance.home?.stores.add(this);
    database.log.listener = {
      commitWanted: () => transaction.commit(),
      onFailure: () => this.noteFailure(database.connection),
      onDeleted: () => this.#beginWalRepair(),
      onCheckpointBlocked: (bytes) =>
        bytes === undefined
          ? this.#health.end('held')
          : this.#health.begin(
              'held',
              files,
              `another program keeps a read open, and the log has grown beyond ${sizeText(bytes)}`,
            ),
    };
    try {
      open.prepare(database);
    } catch (error) {
      database.connection.failure = error as Error;
      if (!isFull(error, files) && isDamage(error)) this.#health.begin('unusable', files, error);
    }
    return opened;
  }

  /**
   * The database. If another program has deleted its write-ahead log, this waits until that is
   * fixed, because a restart would not find what is written to a deleted log.
   */
  async attached(): Promise<Opened | undefined> {
    for (let attempt = 0; ; attempt++) {
      const database = this.found();
      this.check();
      database?.connection.check();
      if (database === undefined || database.log.isAttached()) return database;
      await this.#walRepair;
      if (database === this.#database && database.connection.failure === undefined)
        await awaitDiskSpace({ ...database, clock: this.#clock }, attempt, () => this.check());
    }
  }

  /** Runs `work`, and retries it for as long as it fails on a full disk or a lock. */
  insist<Result>(work: () => Result | Promise<Result>): Promise<Result> {
    const attempt = async (): Promise<Result> => {
      this.#checkOpen();
      return await work();
    };
    return attempt().catch((error: unknown) => this.retry(error, attempt));
  }

  /**
   * Retries `work`, which has failed with `firstError`, for as long as the disk is full or the
   * database locked. Calls `onWait` before each wait.
   * @throws at once, unless the disk is full or the database locked
   */
  retry<Result>(
    firstError: unknown,
    work: () => Result | Promise<Result>,
    onWait?: () => void,
  ): Promise<Result> {
    let isLock = this.#prepareRetry(firstError);
    const { files } = this.#ensureSetting();
    const clock = this.#clock;
    const reportMs = clock.monotonicMs() + lockLimits.quietMs;
    const onPoll = (): void => {
      this.#checkOpen();
      if (clock.monotonicMs() >= reportMs)
        this.#health.begin('locked', files, 'another program holds its write lock');
    };
    const retryLoop = async (): Promise<Result> => {
      for (let attempt = 0; ; attempt++) {
        onWait?.();
        this.#health.end(isLock ? 'full' : 'locked');
        if (isLock) await awaitUnlock(clock, this.#database?.connection, onPoll);
        else await awaitDiskSpace({ files, clock }, attempt, () => this.#checkOpen());
        try {
          return await work();
        } catch (error) {
          isLock = this.#prepareRetry(error);
        }
      }
    };
    return retryLoop().finally(() => this.#health.end('full', 'locked'));
  }

  /**
   * Reports that a connection has failed while no entry was being applied. Such a failure would not
   * stop the replica by itself.
   */
  noteFailure(connection: Connection): void {
    const database = this.#database;
    if (connection !== database?.connection || this.#isClosed) return;
    const { files, transaction } = database;
    // Applies the entries again if the error has undone or spoiled the open transaction.
    transaction.redoIfRolledBack();
    const { failure } = connection;
    if (failure === undefined) return;
    // A query has found no space for a temporary file, or a migration's dry run has hit a lock.
    // Neither has harmed the database.
    if (isTransientError(failure, files) && !connection.raw.isTransaction)
      connection.failure = undefined;
    else this.#health.begin(isDamage(failure) ? 'unusable' : 'failed', files, failure);
  }

  /** Handles the error of one of the library's own reads. @returns what to throw */
  noted(connection: Connection, error: unknown): unknown {
    if (!isDamage(error)) {
      this.#database?.transaction.redoIfRolledBack();
      return error;
    }
    const failure = connection.fail(error);
    this.noteFailure(connection);
    return failure;
  }

  /** Handles the error of a snapshot or digest. Commands and queries can continue despite it. */
  noteIfDamage(error: unknown): void {
    if (isDamage(error)) this.#health.begin('damaged', this.#ensureSetting().files, error);
    this.#database?.transaction.redoIfRolledBack();
  }

  /** Removes the files, unless they belong to another Raft log. A damaged database is set aside. */
  async remove(): Promise<open.Setting> {
    this.found();
    const setting = this.#ensureSetting();
    const { files } = setting;
    const { isDamaged } = this.#health;
    if (isDamaged && !this.#isClosed) this.#failure = undefined;
    else if (this.#database === undefined && existsSync(files.path)) this.#open();
    this.check();
    await this.#closeDatabase();
    if (isDamaged) await disk.setAside(files);
    if (existsSync(dirname(files.path))) await disk.removeDatabase(files);
    this.#health.end('unusable', 'damaged', 'held', 'reopened');
    return setting;
  }

  /** Called when the replica has left the node. */
  async empty(): Promise<void> {
    const { files } = await this.remove();
    await disk.removeFile(files, disk.asidePath(files));
    this.lastHeader = undefined;
    this.#instance.home?.stores.delete(this);
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.#failure ??= closedError();
    const files = this.#setting?.files;
    await this.#closeDatabase();
    if (files?.isKept === false) await disk.removeDatabase(files);
  }

  #checkOpen(): void {
    if (this.#isClosed) throw closedError();
  }

  #ensureSetting(): open.Setting {
    const { home } = this.#instance;
    if (this.#setting !== undefined) return this.#setting;
    home?.stores.add(this);
    this.#setting = {
      versions: this.#versions,
      files: disk.filesOf(this.#instance),
      logId: home?.logIds[0] ?? '',
      previousLogIds: home?.logIds ?? [],
      yieldTurn: () => nextTurn(this.#clock).then(() => this.check()),
    };
    return this.#setting;
  }

  #use(
    database: open.OpenDatabase,
    { upkeep, transaction }: Pick<Opened, 'upkeep' | 'transaction'>,
  ): Opened {
    const tables = watchedTables(database, (error) => this.noted(database.connection, error));
    this.#database = { ...database, tables, upkeep, transaction };
    return this.#database;
  }

  /**
   * Prepares another attempt after a full disk or a lock. @returns whether it was a lock
   * @throws any other error, after reporting damage
   */
  #prepareRetry(error: unknown): boolean {
    const { files } = this.#ensureSetting();
    const database = this.#database;
    const cause = database?.connection.failure ?? error;
    if (this.#isClosed) throw error;
    const isLock = isLocked(cause);
    if (!isLock && !isFull(cause, files)) {
      // Damage in a snapshot, or in the other side of a merge, says nothing about this database.
      if (database?.connection.failure !== undefined && isDamage(cause))
        this.#health.begin('unusable', files, cause);
      throw error;
    }
    if (!isLock) this.#health.begin('full', files, cause);
    // If opening the file was what failed, the next attempt opens it again.
    if (this.#failure !== undefined) this.#hasLookedForFile = false;
    this.#failure = undefined;
    if (database?.connection.failure === undefined) return isLock;
    try {
      database.transaction.resume(this.#use(rolledBack(database), database));
    } catch (failure) {
      throw abandonTransaction(database.connection, failure);
    }
    this.#instance.outcomes = noOutcomes();
    // The disk is full, but after a checkpoint, commits can reuse the space that the write-ahead
    // log already has.
    if (!isLock) void database.checkpoints.run();
    return isLock;
  }

  #beginWalRepair(): void {
    const database = this.#database;
    if (database === undefined || this.#walRepair !== undefined) return;
    const { connection, files, log, upkeep } = database;
    const reopen = (): void => {
      upkeep.close();
      this.lastHeader = database.own.summary.header;
      this.#database = undefined;
      this.#hasLookedForFile = false;
      this.found();
    };
    const reason = 'another program has deleted its write-ahead log';
    this.#health.begin('reopened', files, reason);
    this.#walRepair = log
      .detach(reopen)
      .catch((error: unknown) => {
        if (isTransientError(error, files)) return;
        connection.fail(error);
        this.noteFailure(connection);
      })
      .finally(() => {
        this.#walRepair = undefined;
      });
  }

  async #closeDatabase(): Promise<void> {
    const database = this.#database;
    database?.transaction.close();
    this.lastHeader = database?.own.summary.header ?? this.lastHeader;
    this.#database = undefined;
    database?.upkeep.close();
    await database?.log.close();
  }
}
