// Runs the queries of one replica so that a slow one delays only its caller. Each is first tried on
// the event loop. If its guard stops it, it begins again on a later state, with a reader process
// for its slow statements (docs/internals/state-machines.md#slow-queries).

import { isKommanderError } from '../../base/errors.ts';
import { sleep } from '../../base/sleep.ts';
import { thresholds } from '../../base/thresholds.ts';
import { sizeText } from '../../base/wording.ts';
import type { Clock } from '../../ports/clock.ts';
import { reasonOf } from '../../typed/commands/thrown.ts';
import type { Instance } from '../../typed/instance.ts';
import {
  briefMs,
  queryGivenUp,
  queryNotBrief,
  queryQueueFull,
  queryTimedOut,
} from '../../typed/service/query-errors.ts';
import type { QueryJob, QueryRun } from '../../typed/service/store.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import type { Connection, Scope } from '../connection.ts';
import type { DatabaseFile } from '../database-file.ts';
import { isDamage, isFull } from '../health.ts';
import type { OpenDatabase } from '../open-database.ts';
import { describedStatement } from '../plans.ts';
import { readers, watched } from '../processes/readers.ts';
import { ProcessFailure, processObstacle, type SqlProcess } from '../processes/sql-process.ts';
import { Guard, guardLimits } from './guard.ts';
import { Replay, type Wanted } from './replay.ts';
import { awaitGap, Session } from './session.ts';
import { Trust } from './trust.ts';

export const queryLimits = {
  /**
   * How often one call may run its query. It needs one more run for each slow statement, and for
   * each slice of quick ones.
   */
  runCountMax: 10_000,
  /** The rows that one call keeps for its later runs. */
  bytesMax: 268_435_456,
  /** How many slow statements may run in vain, because the next run gives them other values. */
  wastedCountMax: 2,
  /** After this time, a query is reported as slow although it has not ended. */
  runningMs: 1_000,
};

/** What the queries need of their store. */
export interface Host {
  readonly instance: Instance<object>;
  readonly file: DatabaseFile;
  readonly clock: Clock;
  /** Runs the application's code on a connection. */
  readonly within: <Result>(connection: Connection, scope: Scope, run: () => Result) => Result;
}

/** One call that has left the event loop. */
interface Call<Result> {
  readonly job: QueryJob<Result>;
  /** The statement at which it was stopped on the event loop. */
  readonly slowSql: string | undefined;
  /** Present while it has a reader. */
  progress?: Progress | undefined;
}

interface Progress {
  readonly session: Session;
  readonly guard: Guard;
  readonly replay: Replay;
  readonly beganMs: number;
  /** The statement that the reader runs, and since when. */
  running: { readonly sql: string; readonly sinceMs: number } | undefined;
  heldMs: number;
  isNamed: boolean;
}

/** The queries of one replica, under a real clock and not that of a test. */
export class Queries {
  readonly #host: Host;
  readonly #hasProcesses = processObstacle() === undefined;
  #guard: Guard | undefined;
  /** The version of the service for which the guard's `Trust` holds. */
  #version = 0;
  #sessionCount = 0;

  constructor(host: Host) {
    this.#host = host;
  }

  /** As `ServiceStore.querying`. */
  run<Result>(database: OpenDatabase, job: QueryJob<Result>): Result | Promise<Result> {
    if (!this.#hasProcesses) return this.#runToTheEnd(database, job);
    // The more calls of this query are in reader processes, the sooner the next one joins them.
    const budgetMs = guardLimits.sliceMs / (1 + readers.countOf(job.name));
    const guard = this.#guardOf(database);
    guard.beginRun(budgetMs, true);
    const result = this.#runOn(guard, job.prepare());
    if (guard.stop === undefined) return result;
    return this.#runApart({ job, slowSql: guard.stop.select?.sql });
  }

  /** Without a process, the guard can only end the query when its caller's time is over. */
  #runToTheEnd<Result>(database: OpenDatabase, job: QueryJob<Result>): Result {
    const { deadlineMs, isBrief = false } = job.limits;
    const restMs = deadlineMs - this.#host.clock.monotonicMs();
    const guard = this.#guardOf(database);
    guard.beginRun(isBrief ? Math.min(restMs, briefMs) : restMs, false);
    const result = this.#runOn(guard, job.prepare());
    if (guard.stop === undefined) return result;
    throw isBrief && restMs > briefMs ? queryNotBrief(job) : queryTimedOut(job);
  }

  #runOn<Result>(guard: Guard, { timeMs, read }: QueryRun<Result>): Result {
    const scope: Scope = { role: 'query', sources: { timeMs }, runner: guard };
    return this.#host.within(guard.connection, scope, read);
  }

  #guardOf({ connection, own }: OpenDatabase): Guard {
    const { version } = own.summary.header;
    if (this.#guard?.connection !== connection)
      this.#guard = new Guard(connection, new Trust(connection), this.#host.clock);
    else if (version !== this.#version) this.#guard.trust = new Trust(connection);
    this.#version = version;
    return this.#guard;
  }

  async #runApart<Result>(call: Call<Result>): Promise<Result> {
    const { job } = call;
    const { clock, file } = this.#host;
    let database: OpenDatabase | undefined;
    let lent: SqlProcess | undefined;
    const checkedRestMs = (): number => {
      file.check();
      // A database that is being closed refuses its connection, and then waits for its readers.
      database?.connection.check();
      if (call.progress !== undefined) this.#nameIfRunning(job, call.progress);
      const restMs = job.limits.deadlineMs - clock.monotonicMs();
      if (restMs <= 0) throw queryTimedOut(job);
      return restMs;
    };
    const withReader = async (reader: SqlProcess, signal: AbortSignal): Promise<Result> => {
      lent = reader;
      const attached = await file.attached();
      if (attached === undefined) throw new Replaced();
      database = attached;
      const others = { isRead: () => this.#sessionCount > 0, isSlow: readers.isSlow(job.name) };
      await awaitGap(attached, others, signal);
      return await this.#inSession(attached, call, { reader, signal });
    };
    try {
      return await watched(
        checkedRestMs,
        (signal) => readers.lend(job.name, signal, (reader) => withReader(reader, signal)),
        job.limits.signal,
      );
    } catch (error) {
      const isReplaced = database !== undefined && database.connection !== file.found()?.connection;
      if (error instanceof Replaced || isReplaced) return await job.again();
      const present = file.found();
      if (error instanceof ProcessFailure && lent?.hasAnswered !== true && present !== undefined)
        return this.#runToTheEnd(present, job);
      throw this.#errorFor(job, error);
    }
  }

  async #inSession<Result>(
    database: OpenDatabase,
    call: Call<Result>,
    { reader, signal }: { readonly reader: SqlProcess; readonly signal: AbortSignal },
  ): Promise<Result> {
    const { clock, instance } = this.#host;
    const { job } = call;
    if (!database.log.isAttached()) throw new Replaced();
    return await database.log.reading(async () => {
      const session = new Session(database, reader, signal);
      this.#sessionCount += 1;
      try {
        const [run, { trust }] = await session.begin(() =>
          instance.restoring ? undefined : ([job.prepare(), this.#guardOf(database)] as const),
        );
        const guard = new Guard(session.connection, trust, clock);
        const replay = new Replay(guard, clock, call.slowSql);
        const beganMs = clock.monotonicMs();
        const start = { beganMs, running: undefined, heldMs: 0, isNamed: false };
        call.progress = { session, guard, replay, ...start };
        return await this.#runUntilDone(job, run, { progress: call.progress, signal });
      } finally {
        if (call.progress !== undefined) this.#name(job, call.progress, false);
        call.progress = undefined;
        await session.end();
        this.#sessionCount -= 1;
      }
    });
  }

  async #runUntilDone<Result>(
    job: QueryJob<Result>,
    run: QueryRun<Result>,
    { progress, signal }: { readonly progress: Progress; readonly signal: AbortSignal },
  ): Promise<Result> {
    const { clock, within } = this.#host;
    const { session, replay } = progress;
    const { timeMs, read } = run;
    for (let count = 0; count < queryLimits.runCountMax; count++) {
      const beganMs = clock.monotonicMs();
      replay.beginRun();
      const scope: Scope = { role: 'query', sources: { timeMs }, runner: replay };
      const result = within(session.connection, scope, read);
      const heldMs = clock.monotonicMs() - beganMs;
      progress.heldMs = Math.max(progress.heldMs, heldMs);
      if (replay.stop === undefined) return result;
      if (replay.byteCount > queryLimits.bytesMax) throw tooManyRows(job);
      if (replay.wastedCount >= queryLimits.wastedCountMax)
        throw queryGivenUp(
          job,
          'runs',
          'a slow statement gets other values each time that the query runs; take random values from the input, or from random() in SQL',
        );
      // All slow queries together get at most half of the event loop's time.
      const pausing =
        heldMs < 1 ? undefined : sleep(clock, heldMs * (2 * readers.runningCount - 1));
      const { wanted } = replay.stop;
      if (wanted !== undefined) await this.#fetch(job, progress, { wanted, timeMs });
      await (pausing ?? (wanted === undefined ? sleep(clock, 0) : undefined));
      signal.throwIfAborted();
    }
    throw queryGivenUp(
      job,
      'runs',
      `it has more than ${queryLimits.runCountMax} slow statements; join them, or add an index`,
    );
  }

  async #fetch(
    job: QueryJob<unknown>,
    progress: Progress,
    { wanted, timeMs }: { readonly wanted: Wanted; readonly timeMs: number },
  ): Promise<void> {
    const { session, replay } = progress;
    progress.running = { sql: wanted.sql, sinceMs: this.#host.clock.monotonicMs() };
    const fetched = await session.select(wanted, timeMs, queryLimits.bytesMax - replay.byteCount);
    if (fetched === undefined) throw tooManyRows(job);
    progress.running = undefined;
    replay.add(wanted, fetched);
    if ('rows' in fetched) progress.guard.noteTime(wanted, fetched.cpuMs);
  }

  #nameIfRunning(job: QueryJob<unknown>, progress: Progress): void {
    const elapsedMs = this.#host.clock.monotonicMs() - progress.beganMs;
    if (!progress.isNamed && elapsedMs >= queryLimits.runningMs) this.#name(job, progress, true);
  }

  #name({ partitionId, name }: QueryJob<unknown>, progress: Progress, isRunning: boolean): void {
    const { clock, instance } = this.#host;
    const { session, replay, running, heldMs } = progress;
    const nowMs = clock.monotonicMs();
    const elapsedMs = nowMs - progress.beganMs;
    if (elapsedMs < thresholds.slowMs) return;
    progress.isNamed = true;
    const unfinished = running && { sql: running.sql, elapsedMs: nowMs - running.sinceMs };
    const [slowest] = [unfinished, replay.slowest, session.connection.slowest]
      .filter((each) => each !== undefined)
      .sort((one, other) => other.elapsedMs - one.elapsedMs);
    const described = slowest && describedStatement(session.connection.raw, slowest.sql);
    const work = { partitionId, name, elapsedMs, heldMs, isRunning, ...described };
    instance.onIncident?.({ kind: 'query', ...work });
  }

  /** Damage fails the replica, as it would have on its own connection. */
  #errorFor(job: QueryJob<unknown>, error: unknown): unknown {
    const { file } = this.#host;
    const database = file.found();
    if (isKommanderError(error, 'QUEUE_FULL')) return queryQueueFull(job, error);
    if (error instanceof ProcessFailure) return queryGivenUp(job, 'reader', error.message);
    if (database === undefined || database.connection.failure !== undefined) return error;
    const cause = isKommanderError(error, 'APPLY_FAILED') ? error.cause : error;
    if (sqliteCodeOf(cause) === undefined) return error;
    if (isDamage(cause) && !isFull(cause, database.files))
      return file.noted(database.connection, cause);
    return queryGivenUp(job, 'reader', reasonOf(cause));
  }
}

/** The database was closed to be restored or mended. */
class Replaced extends Error {}

function tooManyRows(job: QueryJob<unknown>): Error {
  const advice = 'select fewer columns, use LIMIT, or let SQL do the sums';
  return queryGivenUp(
    job,
    'rows',
    `it reads more than ${sizeText(queryLimits.bytesMax)}; ${advice}`,
  );
}
