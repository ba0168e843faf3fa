// Runs the queries of one replica so that a slow one delays only its caller. A query is a
// synchronous function of the application that runs SQL statements, and would otherwise block the
// whole node (docs/internals/state-machines.md#slow-queries). A call has up to three stages:
//
// 1. It is tried on the event loop, where `Guard` stops it when a short time budget is used up.
// 2. It then "moves": it begins again, and its slow statements run in a reader, a child process.
//    Writes continue meanwhile, so the call gets a `Session`, which keeps reading one state of the
//    database. That may be a later state than in stage 1.
// 3. If it proves unable to use a reader, it begins once more, and runs to its end on the event
//    loop after all.

import { mkdtempSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { assert } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { removePath } from '../../ports/file-system.ts';
import { reasonOf } from '../../services/commands/thrown.ts';
import {
  briefMs,
  queryBlocks,
  queryGivenUp,
  queryNotBrief,
  queryQueueFull,
  queryTimedOut,
  queryTooLarge,
} from '../../services/service/query-errors.ts';
import type { QueryJob, QueryRun } from '../../services/service/store.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import type { Connection, Scope } from '../connection.ts';
import type { DatabaseFile } from '../database-file.ts';
import { isDamage, isFull } from '../health.ts';
import type { OpenDatabase } from '../open-database.ts';
import { readers, withPeriodicCheck } from '../processes/readers.ts';
import { ProcessFailure, processObstacle, type SqlProcess } from '../processes/sql-process.ts';
import { Guard, guardLimits } from './guard.ts';
import { Trust } from './known-quick-statements.ts';
import { CannotMove, MovedQuery, type Runner, type Start } from './moved-query.ts';
import { awaitGap, Session } from './session.ts';

/** What the queries need of their store. */
export interface Host extends Runner {
  readonly file: DatabaseFile;
}

/**
 * The replica's database, or until its first command the initial state in memory. `own` holds the
 * library's own tables, such as the summary with the service's version.
 */
type QueriedDatabase = Pick<OpenDatabase, 'connection' | 'own'>;

/** One call that has left the event loop. */
interface Call<Result> extends Pick<Start<Result>, 'job' | 'slowSql'> {
  readonly source: QueriedDatabase;
  /** The replica's database, once the call reads it. */
  database?: OpenDatabase;
  /** Present while it has a `Session`, which pins one state of the database. */
  movedQuery?: MovedQuery<Result> | undefined;
}

/** A reader from the pool, and the signal that aborts its work. */
interface BorrowedReader {
  readonly reader: SqlProcess;
  readonly signal: AbortSignal;
}

/** The queries of one replica, under a real clock and not that of a test. */
export class Queries {
  readonly #host: Host;
  readonly #hasProcesses = processObstacle() === undefined;
  #guard: Guard | undefined;
  /** The service version for which the guard's `Trust` (the statements known to be quick) holds. */
  #version = 0;
  /** The sessions on the replica's database. */
  #sessionCount = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  /**
   * Implements `ServiceStore.runMovableQuery`. Returns a promise if the query has left the event
   * loop. `job.unmovable` is set, to the reason, once the query is known to be unable to use a
   * reader.
   */
  run<Result>(source: QueriedDatabase, job: QueryJob<Result>): Result | Promise<Result> {
    if (!this.#hasProcesses) job.unmovable = 'process';
    const guard = this.#guardOf(source);
    if (job.unmovable !== undefined) return this.#runToTheEnd(guard, job);
    // The more calls of this query are in reader processes, the sooner the next one joins them.
    guard.beginRun(
      guardLimits.sliceMs / (1 + readers.countOf(job.name)),
      true,
      job.limits.isUntimed,
    );
    const result = this.#runOn(guard, job);
    if (guard.stop === undefined) return result;
    return this.#runWithReader({ job, source, slowSql: guard.stop.select?.sql });
  }

  /** On the event loop, the guard ends the query at its caller's timeout, or at `blockingMs`. */
  #runToTheEnd<Result>(guard: Guard, job: QueryJob<Result>): Result {
    const { deadlineMs, isBrief = false, isUntimed } = job.limits;
    const transaction = this.#host.file.found()?.transaction;
    transaction?.useTemporaryFiles();
    transaction?.checkCurrent();
    const remainingMs = deadlineMs - this.#host.clock.monotonicMs();
    guard.beginRun(isBrief ? Math.min(remainingMs, briefMs) : remainingMs, false, isUntimed);
    const result = this.#runOn(guard, job);
    if (guard.stop === undefined) return result;
    throw isBrief && remainingMs > briefMs ? queryNotBrief(job) : queryTimedOut(job);
  }

  /** @throws MEMORY_FULL, READ_TIMEOUT */
  #runOn<Result>(guard: Guard, job: QueryJob<Result>): Result {
    const { timeMs, read } = job.prepare();
    const scope: Scope = { role: 'query', sources: { timeMs }, runner: guard };
    const result = this.#host.runInScope(guard.connection, scope, read);
    if (guard.stop?.shortage !== undefined) throw queryTooLarge(job, guard.stop.shortage);
    if (guard.hasBlocked) throw queryBlocks(job, job.unmovable);
    return result;
  }

  #guardOf({ connection, own }: QueriedDatabase): Guard {
    const { clock, checkHeap } = this.#host;
    const { version } = own.summary.header;
    if (this.#guard?.connection !== connection)
      this.#guard = new Guard(connection, new Trust(connection), clock, checkHeap);
    else if (version !== this.#version) this.#guard.quickStatements = new Trust(connection);
    this.#version = version;
    return this.#guard;
  }

  async #runWithReader<Result>(call: Call<Result>): Promise<Result> {
    const { job } = call;
    assert(job.unmovable === undefined, 'a query that cannot move is not moved again');
    const { clock, file } = this.#host;
    let lentReader: SqlProcess | undefined;
    const checkedRemainingMs = (): number => {
      file.check();
      // Closing a database marks its connection as failed, and then waits for its readers. This
      // check ends the call, so that the closing can finish.
      call.database?.connection.check();
      call.movedQuery?.reportIfDue();
      const remainingMs = job.limits.deadlineMs - clock.monotonicMs();
      if (remainingMs <= 0) throw queryTimedOut(job);
      return remainingMs;
    };
    const withReader = (reader: SqlProcess, signal: AbortSignal): Promise<Result> => {
      lentReader = reader;
      // Version 0: no command has been applied yet.
      const isInitial = call.source.own.summary.header.version === 0;
      return isInitial
        ? this.#inInitialState(call, { reader, signal })
        : this.#inDatabase(call, { reader, signal });
    };
    try {
      return await withPeriodicCheck(
        checkedRemainingMs,
        (signal) => readers.withReader(job.name, signal, (reader) => withReader(reader, signal)),
        job.limits.signal,
      );
    } catch (error) {
      const { database } = call;
      const isReplaced = database !== undefined && database.connection !== file.found()?.connection;
      if (error instanceof CannotMove) job.unmovable = error.reason;
      else if (error instanceof ProcessFailure && lentReader?.hasAnswered !== true)
        job.unmovable = 'process';
      else if (!(error instanceof DatabaseReplaced || isReplaced)) throw this.#errorFor(job, error);
      // On the event loop, the query would not notice that its caller has given up.
      job.limits.signal?.throwIfAborted();
      // Restart the query: on the event loop if it is now unmovable, or else on the new database.
      return await job.again();
    }
  }

  async #inDatabase<Result>(
    call: Call<Result>,
    { reader, signal }: BorrowedReader,
  ): Promise<Result> {
    const { file, instance } = this.#host;
    const { job } = call;
    const database = await file.attached();
    if (database === undefined) throw new DatabaseReplaced();
    call.database = database;
    const others = { isRead: () => this.#sessionCount > 0, isSlow: readers.isSlow(job.name) };
    // Overlapping sessions would keep SQLite from ever resetting its write-ahead log (`log`). So
    // once that log is long, this waits for the other sessions to end, and for a checkpoint.
    await awaitGap(database, others, signal);
    // Another program may have deleted that log meanwhile, or the database was closed.
    if (!database.log.isAttached()) throw new DatabaseReplaced();
    return await database.log.runRead(async () => {
      const session = new Session(database.files.path, reader, signal);
      this.#sessionCount += 1;
      try {
        const [run, { quickStatements: trust }] = await session.begin(database, () =>
          instance.restoring ? undefined : ([job.prepare(), this.#guardOf(database)] as const),
        );
        return await this.#answer(call, { run, session, trust }, signal);
      } finally {
        await session.end();
        this.#sessionCount -= 1;
        assert(this.#sessionCount >= 0, 'a session ends once');
      }
    });
  }

  /** The initial state is only in memory, so the reader gets a copy in a file. */
  async #inInitialState<Result>(
    call: Call<Result>,
    { reader, signal }: BorrowedReader,
  ): Promise<Result> {
    const { file, instance } = this.#host;
    const { job, source } = call;
    if (instance.restoring || file.found()?.own.summary.header.version)
      throw new DatabaseReplaced();
    const run: QueryRun<Result> = job.prepare();
    const { quickStatements: trust } = this.#guardOf(source);
    let directory: string | undefined;
    let session: Session | undefined;
    try {
      try {
        directory = mkdtempSync(join(tmpdir(), 'kommander-initial-'));
        session = new Session(copyToFile(source.connection, directory), reader, signal);
      } catch (error) {
        // The errors of the file system and of SQLite have a code.
        throw 'code' in Object(error) ? new CannotMove('process') : error;
      }
      await session.open();
      return await this.#answer(call, { run, session, trust }, signal);
    } finally {
      await session?.end();
      if (directory !== undefined) await removePath(directory, { recursive: true });
    }
  }

  async #answer<Result>(
    call: Call<Result>,
    start: Pick<Start<Result>, 'run' | 'session' | 'trust'>,
    signal: AbortSignal,
  ): Promise<Result> {
    assert(call.movedQuery === undefined, 'a call has one session at a time');
    const moved = new MovedQuery(this.#host, { ...start, job: call.job, slowSql: call.slowSql });
    call.movedQuery = moved;
    let isMovable = true;
    try {
      return await moved.answer(signal);
    } catch (error) {
      isMovable = !(error instanceof CannotMove);
      throw error;
    } finally {
      call.movedQuery = undefined;
      // A query that cannot move runs again on the event loop, and that run is reported instead.
      if (isMovable) moved.report(false);
    }
  }

  /**
   * Maps an error from a reader to the caller's error. Damage also fails the replica, as it would
   * if the replica's own connection had found it.
   */
  #errorFor(job: QueryJob<unknown>, error: unknown): unknown {
    const { file } = this.#host;
    const database = file.found();
    if (isKommanderError(error, 'QUEUE_FULL')) return queryQueueFull(job, error);
    if (error instanceof ProcessFailure) return queryGivenUp(job, error.message);
    if (database === undefined || database.connection.failure !== undefined) return error;
    const cause = isKommanderError(error, 'APPLY_FAILED') ? error.cause : error;
    if (sqliteCodeOf(cause) === undefined) return error;
    if (isDamage(cause) && !isFull(cause, database.files))
      return file.noted(database.connection, cause);
    return queryGivenUp(job, reasonOf(cause));
  }
}

/** The database was closed to be restored or fixed, or has replaced the initial state. */
class DatabaseReplaced extends Error {}

/** Writes a database to a file in the directory. @returns its path */
function copyToFile({ raw }: Connection, directory: string): string {
  const path = join(directory, 'initial.sqlite');
  raw.prepare('VACUUM INTO ?').run(path);
  return path;
}
