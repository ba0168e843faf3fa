// The store of a service whose state is in SQLite. A batch of entries is one transaction, and a
// command one savepoint. The file is created by the first entry or snapshot: a node also makes
// machines on trial, and for partitions of which it has no replica.

import { existsSync } from 'node:fs';
import { dirname } from 'node:path';
import { nextTurn } from '../base/sleep.ts';
import { asError } from '../base/thrown.ts';
import type { Codec, CommittedEntry, KeyRange, SnapshotData } from '../ports/state-machine.ts';
import type { LogIndex } from '../raft/types.ts';
import { systemClock } from '../time/system-clock.ts';
import type { CommandContext, QueryContext } from '../typed/commands/operations.ts';
import { Failure, outcomeCodec } from '../typed/commands/outcome.ts';
import type { Instance, OwnStore } from '../typed/instance.ts';
import type { Header } from '../typed/service/header.ts';
import type {
  JournalTable,
  ServiceStore,
  Sources,
  StoreMethods,
  TimerTable,
} from '../typed/service/store.ts';
import type { Version, Versions } from '../typed/service/versions.ts';
import { decodeFocus } from '../typed/state/outline.ts';
import { tableStore } from '../typed/state/state-store.ts';
import { dataCodec } from '../typed/table/data-codec.ts';
import { sqliteCodeOf } from '../wal/directory/node-sqlite.ts';
import type { Database } from './api.ts';
import { Connection, closedError, type Scope } from './connection.ts';
import { databaseOf } from './database.ts';
import { tableHashes } from './digest.ts';
import * as disk from './files.ts';
import * as open from './open-database.ts';
import { reportOtherKey, splitObstacleOf } from './other-keys.ts';
import { OwnTables, type StoredResult } from './own-tables.ts';
import { outlastingSearches } from './ranked-search.ts';
import { checkStored, migrate } from './schema.ts';

/** An empty database in memory, which answers queries until a partition has a version. */
interface Blank {
  readonly connection: Connection;
  readonly own: OwnTables;
}

const blanks = new WeakMap<Versions, Blank>();
const hashEnd = 2 ** 32;

export class SqliteStore implements ServiceStore, OwnStore {
  readonly isAtomic = true;
  readonly state: Database = databaseOf(() => this.#active);
  readonly methods: StoreMethods;
  readonly #versions: Versions;
  readonly #instance: Instance<object>;
  readonly #outcomes: Codec<unknown>;
  /** Set when the store has first looked for its file. */
  #setting: open.Setting | undefined;
  #database: open.OpenDatabase | undefined;
  /** The connection on which the application's code runs. */
  #active: Connection | undefined;
  /** The header of the former state during a restore, and of the last one after a failure. */
  #lastHeader: Header | undefined;
  /** Why the file could not be opened, or that the store is closed. */
  #failure: unknown;
  /** No entry up to this index is given to `applying` again. */
  #settledIndex: LogIndex = 0;
  #areForeignKeysOff = false;

  constructor(versions: Versions, instance: Instance<object>, canSplit: boolean) {
    this.#versions = versions;
    this.#instance = instance;
    this.#outcomes = outcomeCodec(versions.newest.definition.resultCodec ?? dataCodec);
    const isCompared = versions.all.every(({ definition }) => definition.compare !== false);
    this.methods = {
      concurrentSnapshots: true,
      recallsResults: true,
      appliedIndex: (settledIndex) => this.#durableIndex(settledIndex),
      snapshot: () => this.#created().log.snapshot(),
      restore: (data) => this.#restore(data),
      tryVersion: (number) => this.#tryVersion(number),
      // Without keys, the node calls this only to empty the replica.
      restoreRange: (...given) => this.#restoreRange(...given),
      ...(canSplit && { snapshotRange: (range) => this.#snapshotRange(range) }),
      ...(isCompared && {
        stateDigest: () => this.#described(undefined),
        stateOutline: (focus) => this.#described(focus),
      }),
    };
    instance.store = this;
  }

  get header(): Header {
    return (
      this.#found()?.own.summary.header ?? this.#lastHeader ?? this.#blank().own.summary.header
    );
  }

  get timers(): TimerTable {
    return (this.#found() ?? this.#blank()).own.timers;
  }

  get journal(): JournalTable {
    return (this.#found() ?? this.#blank()).own.journal;
  }

  get splitObstacle(): string | undefined {
    const database = this.#found();
    return database && splitObstacleOf(database.own.summary);
  }

  applying(
    entries: readonly CommittedEntry[],
    outcomeOf: (entry: CommittedEntry) => unknown,
  ): unknown[] | Promise<unknown[]> {
    const database = this.#created();
    const { own, log, files, connection } = database;
    if (log.hold !== undefined) return log.hold.then(() => this.applying(entries, outcomeOf));
    const known = files.isKept ? entries.filter(({ index }) => index <= own.summary.index) : [];
    const outcomes = this.#recalled(own, known);
    if (known.length === entries.length) return outcomes;
    const results: StoredResult[] = [];
    const apply = outlastingSearches(database, outcomeOf);
    try {
      open.begin(database);
      for (const entry of entries.slice(known.length)) {
        const outcome = apply(entry);
        outcomes.push(outcome);
        own.summary.index = entry.index;
        if (files.isKept && outcome !== undefined)
          results.push({ index: entry.index, bytes: this.#encoded(entry.index, outcome) });
        if (this.#areForeignKeysOff) open.setForeignKeys(database, 'ON');
        this.#areForeignKeysOff = false;
      }
      own.keepResults(results, this.#settledIndex);
      open.commit(database);
      return outcomes;
    } catch (error) {
      throw abandon(connection, error);
    }
  }

  running<Result>(sources: CommandContext, run: () => Result): Result {
    const database = this.#created();
    const { connection, own } = database;
    own.resetCounters();
    const scope: Scope = { role: 'command', sources };
    const result = connection.atomically(() => this.#within(connection, scope, run));
    reportOtherKey(database, this.#instance, sources.entry);
    return result;
  }

  reading<Result>({ timeMs }: QueryContext, read: () => Result): Result {
    const database = this.#found();
    this.#check();
    const { connection } =
      database !== undefined && this.header.version > 0 ? database : this.#blank();
    return this.#within(connection, { role: 'query', sources: { timeMs } }, read);
  }

  switchTo({ number }: Version, sources: Sources): void {
    const database = this.#created();
    // The first version is chosen by a command, which runs in the same entry and needs them.
    this.#areForeignKeysOff = this.header.version > 0;
    if (this.#areForeignKeysOff) open.setForeignKeys(database, 'OFF');
    open.switchVersion(database, number, sources);
  }

  async close(): Promise<void> {
    this.#failure ??= closedError();
    const files = this.#setting?.files;
    await this.#closeDatabase();
    if (files?.isKept === false) await disk.removeDatabase(files);
  }

  #within<Result>(connection: Connection, scope: Scope, run: () => Result): Result {
    const outer = this.#active;
    this.#active = connection;
    try {
      return connection.within(scope, run);
    } finally {
      this.#active = outer;
    }
  }

  #check(): void {
    if (this.#failure !== undefined) throw this.#failure as Error;
  }

  /**
   * The database, if there is a file. An error of opening it is kept for the methods that can fail.
   */
  #found(): open.OpenDatabase | undefined {
    if (this.#setting !== undefined || this.#failure !== undefined) return this.#database;
    const { home } = this.#instance;
    if (home?.directory === undefined || home.logIds.length === 0) return undefined;
    try {
      const { path, scratchPath } = this.#settled().files;
      if (existsSync(path)) this.#open();
      disk.removeAtOnce(scratchPath);
    } catch (error) {
      this.#failure = error;
    }
    return this.#database;
  }

  /** @throws APPLY_FAILED, NODE_CLOSED */
  #created(): open.OpenDatabase {
    const found = this.#found();
    this.#check();
    return found ?? this.#open();
  }

  #settled(): open.Setting {
    const { home } = this.#instance;
    if (this.#setting !== undefined) return this.#setting;
    home?.stores.add(this);
    this.#setting = {
      versions: this.#versions,
      files: disk.filesOf(this.#instance),
      logId: home?.logIds[0] ?? '',
      formerLogIds: home?.logIds ?? [],
      giveWay: () => nextTurn(home?.clock ?? systemClock).then(() => this.#check()),
    };
    return this.#setting;
  }

  #open(): open.OpenDatabase {
    const setting = this.#settled();
    disk.makeDirectory(setting.files);
    const database = open.openDatabase(setting);
    this.#database = database;
    this.#instance.home?.stores.add(this);
    try {
      open.prepare(database);
    } catch (error) {
      database.connection.failure = error as Error;
    }
    return database;
  }

  #blank(): Blank {
    let blank = blanks.get(this.#versions);
    if (blank === undefined) {
      const connection = new Connection(':memory:');
      blank = { connection, own: new OwnTables(connection, '') };
      const sources = { key: '', timeMs: 0, random: () => 0 };
      migrate(connection, this.#versions, { from: 0, to: this.#versions.newest.number, sources });
      blanks.set(this.#versions, blank);
    }
    return blank;
  }

  async #closeDatabase(): Promise<void> {
    const database = this.#database;
    this.#lastHeader = database?.own.summary.header ?? this.#lastHeader;
    this.#database = undefined;
    await database?.log.close();
  }

  async #durableIndex(settledIndex: LogIndex = 0): Promise<LogIndex> {
    const database = this.#found();
    this.#check();
    this.#settledIndex = settledIndex;
    const index = database?.own.summary.index ?? 0;
    await database?.log.sync();
    return index;
  }

  async #tryVersion(number: number): Promise<void> {
    const { version } = this.header;
    if (version === 0 || version >= number) return;
    const database = this.#created();
    while (database.log.hold !== undefined) await database.log.hold;
    open.tryVersion(database, number);
  }

  #recalled(own: OwnTables, entries: readonly CommittedEntry[]): unknown[] {
    const [first, last] = [entries[0], entries.at(-1)];
    if (first === undefined || last === undefined) return [];
    const stored = own.results(first.index, last.index);
    return entries.map(({ partitionId, index }) => {
      if (index <= own.summary.forgottenIndex) return lostResult(partitionId, index);
      const bytes = stored.get(index);
      return bytes && this.#outcomes.decode(bytes);
    });
  }

  /** The command has taken effect, so the replica goes on even if its result cannot be kept. */
  #encoded(index: LogIndex, outcome: unknown): Uint8Array {
    try {
      return this.#outcomes.encode(outcome);
    } catch {
      return this.#outcomes.encode(lostResult(this.#instance.partitionId ?? 0, index));
    }
  }

  /** Removes the files, unless they belong to another log. */
  async #remove(): Promise<open.Setting> {
    const setting = this.#settled();
    if (this.#database === undefined && existsSync(setting.files.path)) this.#open();
    this.#check();
    await this.#closeDatabase();
    if (existsSync(dirname(setting.files.path))) await disk.removeDatabase(setting.files);
    return setting;
  }

  /** The old state goes first, so that the disk need not hold both. The snapshot is durable. */
  async #restore(data: SnapshotData): Promise<void> {
    const setting = await this.#remove();
    const { files, logId } = setting;
    const check = (): void => this.#check();
    try {
      await disk.receive(files, data, check);
      await open.withScratch(setting, (connection, { summary }) => {
        checkStored(connection, this.#versions, summary.header.version);
        summary.logId = logId;
      });
      await disk.install(files, check);
    } finally {
      await disk.removeScratch(files);
    }
    check();
    this.#open().connection.check();
  }

  async *#snapshotRange(range: KeyRange): AsyncGenerator<Uint8Array> {
    const database = this.#created();
    database.connection.check();
    try {
      await disk.removeScratch(database.files);
      await open.writePart(database, range);
      yield* disk.scratchPieces(database.files);
    } finally {
      await disk.removeScratch(database.files);
    }
  }

  async #restoreRange(
    ...[range, data, sourceIndex = 0, index, timestamp]: Parameters<
      Required<StoreMethods>['restoreRange']
    >
  ): Promise<void> {
    if (data === undefined && range.fromHash === 0 && range.endHash >= hashEnd) {
      await this.#remove();
      this.#lastHeader = undefined;
      this.#instance.home?.stores.delete(this);
      return;
    }
    const database = this.#created();
    const { files, log, connection } = database;
    const change = { range, sourceIndex: data && sourceIndex, index, timestamp };
    try {
      if (data !== undefined) await disk.receive(files, data, () => this.#check());
      // Queries wait, because they would see a part of the change.
      this.#instance.restoring = log
        .exclusively(() => open.changeRange(database, change))
        .then(() => {
          this.#instance.restoring = undefined;
        });
      await this.#instance.restoring;
    } catch (error) {
      throw abandon(connection, error);
    } finally {
      await disk.removeScratch(files);
    }
  }

  /** The digest, or with `focus` an outline, of an object with the hash of each table. */
  *#described(focus: Uint8Array | undefined): Generator<Uint8Array> {
    const { connection, own } = this.#found() ?? this.#blank();
    this.#check();
    connection.check();
    const hashes = yield* tableHashes(connection, open.tablesOf(this.#versions, own.summary));
    const described = { ...Object.fromEntries(hashes), _kommander_summary: own.summary.header };
    const states = tableStore<object>(true);
    yield* focus === undefined
      ? (states.digest(described) ?? [])
      : states.outline(described, decodeFocus(focus));
  }
}

/** Undoes the open transaction. The summary in memory is ahead then, so the connection fails. */
function abandon(connection: Connection, error: unknown): unknown {
  const failure = sqliteCodeOf(error) === undefined ? error : connection.fail(error);
  connection.failure ??= asError(error);
  if (connection.raw.isOpen && connection.raw.isTransaction) connection.raw.exec('ROLLBACK');
  return failure;
}

function lostResult(partitionId: number, index: LogIndex): Failure {
  const message = `the command was applied as entry ${index} of partition ${partitionId}, but its result, which may have been a refusal, is no longer stored; read the state instead`;
  return new Failure({ code: 'RESULT_UNAVAILABLE', message, details: { partitionId, index } });
}
