// The store of a service whose state is in SQLite, for one replica. The service calls it as a
// `ServiceStore`: `applyBatch` takes a batch of committed entries, `runCommand` runs one command of
// that batch, and `runQuery` or `runMovableQuery` runs a query. `methods` has what the node needs
// for snapshots, splits and merges. A command is one savepoint in the transaction of
// `transaction.ts`.
//
// The file is created only by the first entry or snapshot. `#file.found()` opens it if it exists,
// `created()` creates it if necessary, and `attached()` also waits for a repair if another program
// has deleted its write-ahead log. `insist()` retries work on a full disk or a lock.
//
// In an open database, `own` holds the library's own tables, such as the summary with the applied
// index, and `log` is SQLite's write-ahead log. A switch is the entry that upgrades the service's
// version. Version 0 means that the partition has no version yet; queries then read a "blank"
// database in memory.

import { UntypedKommanderError } from '../base/errors.ts';
import { type MigrationKind, serviceStepType } from '../ports/service-steps.ts';
import type { Codec, CommittedEntry, KeyRange, SnapshotData } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';
import type { CommandContext, QueryContext } from '../services/commands/operations.ts';
import { Failure, outcomeCodec } from '../services/commands/outcome.ts';
import { reasonOf } from '../services/commands/thrown.ts';
import type { Instance } from '../services/instance.ts';
import type { Header } from '../services/service/header.ts';
import type {
  JournalTable,
  OutcomeOf,
  QueryJob,
  ServiceStore,
  Sources,
  StoreMethods,
  TimerTable,
} from '../services/service/store.ts';
import type { RowChanges, SqlPage, SqlRequest } from '../services/service/tables.ts';
import { comparesReplicas, type Version, type Versions } from '../services/service/versions.ts';
import { decodeFocus } from '../services/state/outline.ts';
import { tableStore } from '../services/state/state-store.ts';
import { dataCodec } from '../services/table/data-codec.ts';
import { createPrivateFile } from '../wal/directory/private-files.ts';
import type { Database } from './api.ts';
import { type BlankDatabase, blankOf, sharedBlankOf } from './blank-database.ts';
import { abandonTransaction, type Connection, type Scope } from './connection.ts';
import { autoVacuumPragma } from './copies.ts';
import { databaseOf } from './database.ts';
import { DatabaseFile } from './database-file.ts';
import { tableHashes } from './digest.ts';
import { inlineDisk } from './disk.ts';
import { reportOtherKey, splitObstacleOf } from './earlier/other-keys.ts';
import * as disk from './files.ts';
import { isFull, isLocked } from './health.ts';
import { Migrator } from './migrations/migrator.ts';
import * as open from './open-database.ts';
import { changeRows } from './operators/row-changes.ts';
import type { OwnTables } from './own-tables.ts';
import { describedStatement } from './plans.ts';
import { Queries } from './queries/queries.ts';
import { checkStored, schemaOf } from './schema.ts';
import { ownStatementBytesMax } from './statement-memory.ts';
import type { EntryApplier } from './transaction.ts';

const hashEnd = 2 ** 32;

export class SqliteStore implements ServiceStore {
  readonly isAtomic = true;
  readonly state: Database = databaseOf(() => this.#activeConnection);
  readonly methods: StoreMethods;
  durableBytes: number | undefined;
  rowBytes: number | undefined;
  readonly #versions: Versions;
  readonly #instance: Instance<object>;
  readonly #outcomes: Codec<unknown>;
  readonly #file: DatabaseFile;
  readonly #migrator: Migrator;
  /** Made at the first query, unless the clock is that of a test. */
  #queries: Queries | undefined;
  /** The initial state for `#queries`, whose time limits need a connection of its own. */
  #blankForQueries: BlankDatabase | undefined;
  /** The connection on which the application's code runs. */
  #activeConnection: Connection | undefined;
  /**
   * No entry up to this index is given to `applyBatch` again, so their stored results are no longer
   * needed.
   */
  #settledIndex: LogIndex = 0;
  #areForeignKeysOff = false;
  /** Whether the entry that is being applied has run before, and was reported then. */
  #isRerun = false;
  #isStarting = true;

  constructor(versions: Versions, instance: Instance<object>, canSplit: boolean) {
    this.#versions = versions;
    this.#instance = instance;
    this.#file = new DatabaseFile(versions, instance);
    this.#migrator = new Migrator(versions, instance, this.#file);
    this.#outcomes = outcomeCodec(versions.newest.definition.resultCodec ?? dataCodec);
    const isCompared = comparesReplicas(versions);
    this.methods = {
      concurrentSnapshots: true,
      recallsResults: true,
      appliedIndex: (settledIndex) => this.#durableIndex(settledIndex),
      _prepareSnapshot: () => this.#file.prepareSnapshot(),
      snapshot: () => this.#snapshot(),
      restore: (data) => this.#restore(data),
      tryVersion: (...given) => this.#migrator.tryVersion(...given),
      _strandedRows: (range) => this.#migrator.strandedRows(range),
      // Without keys, the node calls this only to empty the replica.
      restoreRange: (...given) => this.#restoreRange(...given),
      ...(canSplit && { snapshotRange: (range) => this.#snapshotRange(range) }),
      ...(isCompared && {
        stateDigest: () => this.#digestOrOutline(undefined),
        stateOutline: (focus) => this.#digestOrOutline(focus),
      }),
    };
    instance.store = this.#file;
    instance.slowStatement = () => {
      const own = this.#file.found()?.connection;
      const isBlank = own?.slowestStatement === undefined && this.header.version === 0;
      const connection = isBlank ? this.#blankForQueries?.connection : own;
      return (
        connection?.slowestStatement &&
        describedStatement(connection.raw, connection.slowestStatement.sql)
      );
    };
  }

  get hasFailed(): boolean {
    return this.#file.found()?.connection.failure !== undefined;
  }

  get header(): Header {
    return (
      this.#file.found()?.own.summary.header ??
      this.#file.lastHeader ??
      this.#blankDatabase().own.summary.header
    );
  }

  get timers(): TimerTable {
    return (this.#file.found()?.tables ?? this.#blankDatabase().own).timers;
  }

  get journal(): JournalTable {
    return (this.#file.found()?.tables ?? this.#blankDatabase().own).journal;
  }

  get splitObstacle(): string | undefined {
    const database = this.#file.found();
    return database && splitObstacleOf(database.own.summary);
  }

  get isProvisional(): boolean {
    const { newest } = this.#versions;
    return (
      schemaOf(newest).isVarying && this.#instance.home !== undefined && this.header.version === 0
    );
  }

  get changeSum(): number {
    return this.#file.found()?.connection.changeSum ?? 0;
  }

  get fileBytes(): number | undefined {
    return this.#file.found()?.log.usedBytes();
  }

  get misfitCount(): number {
    return this.#file.found()?.connection.unpreparedCount ?? 0;
  }

  /** Under the clock of a test there is none, so that the log does not depend on the host. */
  get statementBytesMax(): number | undefined {
    const isLimited = this.#instance.home?.isRealTime === true && this.header.version > 0;
    return isLimited ? ownStatementBytesMax() : undefined;
  }

  limitStatements(term: number, bytes: number): void {
    this.#file.created().own.summary.statementLimit = bytes > 0 ? { term, bytes } : undefined;
  }

  get migrationStep(): string | undefined {
    return this.#migrator.step;
  }

  migrationKindOf(version: Version): MigrationKind {
    return this.#migrator.kindOf(version);
  }

  applyBatch(
    entries: readonly CommittedEntry[],
    outcomeOf: OutcomeOf,
  ): unknown[] | Promise<unknown[]> {
    const retry = (error: unknown): Promise<unknown[]> =>
      this.#file.retry(
        error,
        () => this.#applyInTurn(entries, outcomeOf),
        () => this.#instance.watch?.undone?.(),
      );
    try {
      const outcomes = this.#applyInTurn(entries, outcomeOf);
      return Array.isArray(outcomes) ? outcomes : outcomes.catch(retry);
    } catch (error) {
      return retry(error);
    }
  }

  #applyInTurn(
    entries: readonly CommittedEntry[],
    outcomeOf: OutcomeOf,
  ): unknown[] | Promise<unknown[]> {
    const database = this.#file.created();
    const { log, transaction } = database;
    // An error in a query may have rolled the open transaction back. If so, this restores it.
    transaction.redoIfRolledBack();
    // The batch must wait while writes are paused, as at the end of a checkpoint (`writePause`), or
    // while earlier entries wait for disk space for their commit (`diskFullWait`).
    const obstacle = log.writePause ?? transaction.diskFullWait;
    // After the wait, start over at `applyBatch`. It undoes a failed batch at once, before a query
    // can see its partial changes.
    if (obstacle !== undefined) return obstacle.then(() => this.applyBatch(entries, outcomeOf));
    // A service step is an entry of the leader that fires timers or switches the version. It goes
    // through the migrator, because a switch migrates the tables.
    if (entries[0]?.type !== serviceStepType) return this.#applyBatch(entries, outcomeOf);
    const batch = { entries, outcomeOf, apply: () => this.#applyBatch(entries, outcomeOf) };
    return this.#migrator.applyBatch(database, batch);
  }

  runCommand<Result>(sources: CommandContext, run: () => Result): Result {
    const database = this.#file.created();
    const { connection, own } = database;
    own.resetCounters();
    const limit = own.summary.statementLimit;
    const bytesMax = limit?.term === sources.entry.term ? limit.bytes : undefined;
    const { hasTransactions, checksCommands } = own.summary.header;
    const scope: Scope = { role: 'command', sources, bytesMax, hasTransactions, checksCommands };
    const result = connection.atomically(() => this.#runInScope(connection, scope, run));
    if (connection.otherKeyChange !== undefined)
      reportOtherKey(database, this.#isRerun ? undefined : this.#instance, sources.entry);
    return result;
  }

  runQuery<Result>({ timeMs }: QueryContext, read: () => Result): Result {
    const database = this.#file.found();
    database?.transaction.useTemporaryFiles();
    this.#check();
    const { connection } =
      database !== undefined && this.header.version > 0 ? database : this.#blankDatabase();
    return this.#readOn(connection, { role: 'query', sources: { timeMs } }, read);
  }

  /** Under the clock of a test, a query runs to its end, so that the test stays deterministic. */
  runMovableQuery<Result>(job: QueryJob<Result>): Result | Promise<Result> {
    const { home } = this.#instance;
    if (home?.isRealTime !== true) {
      const run = job.prepare();
      return this.runQuery(run, run.read);
    }
    const database = this.#file.found();
    this.#check();
    this.#queries ??= new Queries({
      instance: this.#instance,
      file: this.#file,
      clock: home.clock,
      checkHeap: (byteCount) => this.#instance.checkHeap?.(byteCount),
      runInScope: (connection, scope, read) => this.#readOn(connection, scope, read),
    });
    if (database !== undefined && this.header.version > 0) {
      this.#blankForQueries = undefined;
      return this.#queries.run(database, job);
    }
    // A slow query must end with its node, even if there is no file yet.
    home.stores.add(this.#file);
    this.#blankForQueries ??= blankOf(this.#versions);
    return this.#queries.run(this.#blankForQueries, job);
  }

  #readOn<Result>(connection: Connection, scope: Scope, read: () => Result): Result {
    try {
      return this.#runInScope(connection, scope, read);
    } catch (error) {
      this.#file.noteFailure(connection);
      throw error;
    }
  }

  /**
   * Runs many queries in one read transaction, so that the file is locked once and not for each.
   */
  readingAll(run: () => void): void {
    const database = this.#file.found();
    if (database === undefined || database.transaction.isOpen) return run();
    const { connection } = database;
    const isIdle = connection.failure === undefined && !connection.raw.isTransaction;
    if (isIdle) this.#tryStep(connection, 'BEGIN');
    run();
    // SQLite ends the transaction itself after some errors, and after others refuses to commit it.
    // So ROLLBACK is used, which loses nothing, since queries only read.
    if (isIdle && connection.failure === undefined && connection.raw.isTransaction)
      this.#tryStep(connection, 'ROLLBACK');
  }

  /** A failure stays with the connection, where the next query or entry gets it. */
  #tryStep(connection: Connection, sql: string): void {
    try {
      connection.step(sql);
    } catch {
      this.#file.noteFailure(connection);
    }
  }

  async select(request: SqlRequest): Promise<SqlPage> {
    const { pageOf } = await import('./operators/pages.ts');
    const database = await this.#file.attached();
    if (database === undefined) throw new Error('the replica has no database; try again');
    return await pageOf(database, request);
  }

  changeRows(changes: RowChanges, sources: Sources): void {
    changeRows(this.#file.created(), changes, sources);
  }

  canMigrationFail(version: Version): boolean {
    return this.#migrator.canFail(version);
  }

  switchTo(version: Version, sources: Sources): void {
    if (this.#migrator.migrationStub !== undefined) return this.#migrator.migrationStub(sources);
    const database = this.#file.created();
    // The first version is chosen by a command, which runs in the same entry and needs foreign keys
    // on.
    this.#areForeignKeysOff = this.header.version > 0;
    const isHistory = this.header.version === 0 && schemaOf(version).isHistory;
    if (this.#areForeignKeysOff || isHistory) open.setForeignKeys(database, 'OFF');
    open.switchVersion(database, version.number, sources);
    if (isHistory) open.setForeignKeys(database, 'ON');
  }

  #applyBatch(entries: readonly CommittedEntry[], outcomeOf: OutcomeOf): unknown[] {
    const { own, files, connection, transaction } = this.#file.created();
    const run: EntryApplier = (database, entry, isRepeated) =>
      this.#applyEntry(database, entry, outcomeOf, isRepeated);
    // A durable (`isKept`) file may already have some of these entries, as after a restart. They
    // are not run again; their stored results are returned.
    const lastIndex = files.isKept ? own.summary.index : 0;
    if ((entries[0]?.index ?? 0) > lastIndex) return transaction.apply(entries, run);
    const appliedEntries = entries.filter(({ index }) => index <= lastIndex);
    let storedOutcomes: unknown[];
    try {
      storedOutcomes = this.#storedOutcomes(own, appliedEntries);
    } catch (error) {
      throw abandonTransaction(connection, error);
    }
    if (appliedEntries.length === entries.length) return storedOutcomes;
    return storedOutcomes.concat(transaction.apply(entries.slice(appliedEntries.length), run));
  }

  #applyEntry(
    database: open.OpenDatabase,
    entry: CommittedEntry,
    outcomeOf: OutcomeOf,
    isRepeated: boolean,
  ): unknown {
    const { own, files, connection } = database;
    const { index } = entry;
    this.#isRerun = isRepeated;
    this.#areForeignKeysOff = false;
    own.settledIndex = this.#settledIndex;
    const { hasTransactions, keepsFailedTimers } = own.summary.header;
    // During a switch by another process, a commit here would overwrite the summary of that.
    if (keepsFailedTimers && !this.#migrator.migrationStub) open.indexFailures(database);
    const outcome = outcomeOf(entry, isRepeated);
    // After an error, SQLite may have ended the transaction. A further write would then autocommit.
    connection.check();
    own.summary.index = index;
    if (own.summary.header.hasTransactions !== hasTransactions) open.beginWatchingRowids(database);
    if (files.isKept && outcome !== undefined) {
      // A number or boolean is immutable, so it can be encoded at the commit, which is quicker in
      // bulk.
      const isEncodedLater = typeof outcome === 'number' || typeof outcome === 'boolean';
      const encoded = (): Uint8Array => this.#encodeOutcome(index, outcome);
      own.keepResult(index, isEncodedLater ? encoded : encoded());
    }
    if (this.#areForeignKeysOff) open.setForeignKeys(database, 'ON');
    return outcome;
  }

  #runInScope<Result>(connection: Connection, scope: Scope, run: () => Result): Result {
    const outer = this.#activeConnection;
    this.#activeConnection = connection;
    try {
      return connection.runInScope(scope, run);
    } finally {
      this.#activeConnection = outer;
    }
  }

  /** Called before a read. */
  #check(): void {
    this.#file.check();
    this.#file.found()?.transaction.checkCurrent();
  }

  #blankDatabase(): BlankDatabase {
    return sharedBlankOf(this.#versions);
  }

  /** Commits and syncs the database. @returns the index of the last entry that survives a crash */
  async #durableIndex(settledIndex: LogIndex = 0): Promise<LogIndex> {
    this.#settledIndex = settledIndex;
    // Rewriting a large database blocks entries for long, so it is allowed only at startup.
    if (this.#isStarting) await this.#file.found()?.upkeep.shrink(Number.POSITIVE_INFINITY);
    if (this.#isStarting) await this.#prepareTally();
    this.#isStarting = false;
    for (;;) {
      const database = await this.#file.insist(() => this.#file.attached());
      if (database === undefined) return 0;
      const { own, transaction } = database;
      let index: LogIndex;
      try {
        // On a full disk, the node's log must keep the entries that the file lacks.
        index = transaction.tryCommit() ? own.summary.index : own.storedIndex();
        this.durableBytes = database.log.usedBytes();
        this.rowBytes = Math.max(0, this.durableBytes - own.overheadBytes());
        await database.log.sync();
      } catch (error) {
        if (database !== this.#file.found()) continue;
        this.#file.noteFailure(database.connection);
        throw error;
      }
      // If the write-ahead log was deleted meanwhile, its sync has made nothing durable, so retry.
      if (database.log.isAttached()) return index;
    }
  }

  /** @throws DISK_FULL, which like damage fails only this snapshot */
  async *#snapshot(): AsyncGenerator<Uint8Array> {
    const { log, snapshots, files } = (await this.#file.attached()) ?? this.#file.created();
    try {
      yield* snapshots.read();
    } catch (cause) {
      const isRefused = isFull(cause, files);
      if (isRefused || isLocked(cause) || !log.isAttached()) {
        const reason = isRefused
          ? 'its disk is full; free some space'
          : 'another program has disturbed it';
        const message = `the database ${files.path} gave no snapshot: ${reason}, and try again`;
        throw new UntypedKommanderError(message, {
          code: isRefused ? 'DISK_FULL' : 'PARTITION_BUSY',
          cause,
        });
      }
      this.#file.noteIfDamage(cause);
      throw cause;
    }
  }

  #storedOutcomes(own: OwnTables, entries: readonly CommittedEntry[]): unknown[] {
    const [first, last] = [entries[0], entries.at(-1)];
    if (first === undefined || last === undefined) return [];
    const stored = own.results(first.index, last.index);
    return entries.map(({ partitionId, index }) => {
      if (index <= own.summary.forgottenIndex) return lostResult(partitionId, index);
      const bytes = stored.get(index);
      return bytes && this.#outcomes.decode(bytes);
    });
  }

  /** The command has taken effect, so the replica continues even if its result cannot be kept. */
  #encodeOutcome(index: LogIndex, outcome: unknown): Uint8Array {
    try {
      return this.#outcomes.encode(outcome);
    } catch {
      return this.#outcomes.encode(lostResult(this.#instance.partitionId ?? 0, index));
    }
  }

  /**
   * Removes the old state first, so that the disk need not hold both. That is safe, because the
   * snapshot is already durable.
   */
  async #restore(data: SnapshotData): Promise<void> {
    const insist: disk.Insisting = (step) => this.#file.insist(step);
    const setting = await insist(() => this.#file.remove());
    const { files, logId } = setting;
    try {
      await disk.receive(files, data, insist);
      await insist(() =>
        open.withScratch(setting, (connection, { summary }) => {
          checkStored(connection, this.#versions, summary.header.version);
          summary.logId = logId;
        }),
      );
      await disk.install(files, () => this.#file.check());
    } catch (cause) {
      if (!reasonOf(cause).includes('file is not a database')) throw cause;
      throw new UntypedKommanderError(
        'the snapshot is not a database. If the service has kept its state in memory so far, put that definition back, or give the new one another name in the option machines; while you develop, delete the data directory',
        { code: 'APPLY_FAILED', cause },
      );
    } finally {
      await disk.removeScratch(files);
    }
    await insist(() => this.#file.created().connection.check());
    await this.#prepareTally();
  }

  async #prepareTally(): Promise<void> {
    const database = this.#file.found();
    await database?.own.journal.prepareTally(database.yieldTurn);
  }

  async *#snapshotRange(range: KeyRange): AsyncGenerator<Uint8Array> {
    const { files } = await this.#file.insist(() => this.#file.created());
    try {
      await this.#file.insist(async () => {
        await disk.removeScratch(files);
        createPrivateFile(files.scratchPath);
        await inlineDisk.run(files.scratchPath, ['PRAGMA synchronous = OFF', autoVacuumPragma]);
        // The part is read through a connection of its own.
        const database = (await this.#file.attached()) ?? this.#file.created();
        await database.log
          .runRead(() => open.writePart(database, range))
          .catch((error: unknown) => {
            throw isFull(error, files) ? error : this.#file.noted(database.connection, error);
          });
      });
      yield* disk.piecesAt(files, files.scratchPath);
    } finally {
      await disk.removeScratch(files);
    }
  }

  async #restoreRange(
    ...[range, data, sourceIndex = 0, index, timestamp]: Parameters<
      Required<StoreMethods>['restoreRange']
    >
  ): Promise<void> {
    const insist: disk.Insisting = (step) => this.#file.insist(step);
    if (data === undefined && range.fromHash === 0 && range.endHash >= hashEnd)
      return insist(() => this.#file.empty());
    const { files } = this.#file.found() ?? (await insist(() => this.#file.created()));
    const change = { range, sourceIndex: data && sourceIndex, index, timestamp };
    try {
      if (data !== undefined) await disk.receive(files, data, insist);
      // Queries wait, because they would see a part of the change.
      this.#instance.restoring = insist(() => this.#changeRange(change)).then(() => {
        this.#instance.restoring = undefined;
      });
      await this.#instance.restoring;
    } finally {
      await disk.removeScratch(files);
    }
  }

  async #changeRange(change: open.RangeChange): Promise<void> {
    for (let isDone = false; !isDone;) {
      const database = this.#file.created();
      isDone = await database.log.runExclusive(async () => {
        // The database was opened again while this change waited for its turn.
        if (database !== this.#file.found()) return false;
        database.transaction.commit();
        const lostCount = await open.changeRange(database, change).catch((error: unknown) => {
          throw abandonTransaction(database.connection, error);
        });
        this.#migrator.noteRangeChange(lostCount);
        void database.upkeep.shrink();
        return true;
      });
    }
  }

  /**
   * For comparing replicas: hashes each table, and yields the digest of those hashes or, with
   * `focus`, an outline of them.
   */
  *#digestOrOutline(focus: Uint8Array | undefined): Generator<Uint8Array> {
    const { connection, own } = this.#file.found() ?? this.#blankDatabase();
    this.#check();
    connection.check();
    let hashes: [string, string][];
    try {
      hashes = yield* tableHashes(connection, open.tablesOf(this.#versions, own.summary));
    } catch (error) {
      this.#file.noteIfDamage(error);
      throw error;
    }
    // The transaction may have been undone between two tables.
    this.#check();
    const described = { ...Object.fromEntries(hashes), _kommander_summary: own.summary.header };
    const states = tableStore<object>(true);
    yield* focus === undefined
      ? (states.digest(described) ?? [])
      : states.outline(described, decodeFocus(focus));
  }
}

function lostResult(partitionId: number, index: LogIndex): Failure {
  const message = `the command was applied as entry ${index} of partition ${partitionId}, but its result, which may have been a refusal, is no longer stored; read the state instead`;
  return new Failure({ code: 'RESULT_UNAVAILABLE', message, details: { partitionId, index } });
}
