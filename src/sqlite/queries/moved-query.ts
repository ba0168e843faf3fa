// Drives one call of a query that was too slow for the event loop, and has therefore "moved": its
// slow SQL statements now go to a reader, a child process. The query's own function still runs
// here.
//
// That function is synchronous, and cannot wait for the reader. So a run of it is stopped at the
// first slow statement, the reader fetches that statement's rows, and the function runs again from
// its beginning. `Replay` keeps the rows of all earlier statements and returns them at once, so
// each run gets further. `Guard` times the statements that stay on the event loop, and a `Session`
// makes both processes read the same state of the database.
//
// The runs end with the answer, or with `CannotMove` if this method does not work for the query.
// Meanwhile, the query is reported to the node as slow.

import { assert, must } from '../../base/assert.ts';
import { sleep } from '../../base/sleep.ts';
import { thresholds } from '../../base/thresholds.ts';
import { waitAtMost } from '../../base/wait-unless.ts';
import type { Clock } from '../../ports/clock.ts';
import type { Unmovable } from '../../services/incidents.ts';
import type { Instance } from '../../services/instance.ts';
import { queryBlocks, queryTooLarge } from '../../services/service/query-errors.ts';
import type { QueryJob, QueryRun } from '../../services/service/store.ts';
import type { Connection, Scope } from '../connection.ts';
import { describedStatement } from '../plans.ts';
import { readers } from '../processes/readers.ts';
import { Guard, guardLimits } from './guard.ts';
import type { Trust } from './known-quick-statements.ts';
import { type CheckHeap, memoryLimits, memoryShortageOf } from './memory.ts';
import { type Fetched, Replay, type RowRequest, type Stop } from './replay.ts';
import type { Session } from './session.ts';

export const queryLimits = {
  /**
   * How often one call may run its query. It needs one more run for each slow statement, and for
   * each time slice that it spends on quick ones.
   */
  runCountMax: 10_000,
  /**
   * A query that passes the present time to a statement asks for other rows in each run, and so
   * cannot move. To notice that without waiting for the reader, the query runs once more when a
   * statement has taken this long. The time has changed by then, even if it is in whole seconds.
   */
  recheckMs: 1_000,
  /** After this time, a query is reported as slow although it has not ended. */
  runningMs: 1_000,
  /** The time between its further reports, which keep it listed as a problem. */
  reportMs: 60_000,
};

/** What a moved query needs of its store. */
export interface Runner {
  readonly instance: Instance<object>;
  readonly clock: Clock;
  readonly checkHeap: CheckHeap;
  /** Runs the application's code on a connection. */
  readonly runInScope: <Result>(connection: Connection, scope: Scope, run: () => Result) => Result;
}

/** One call of a query, with the session that pins the database state which it reads. */
export interface Start<Result> {
  readonly job: QueryJob<Result>;
  readonly run: QueryRun<Result>;
  readonly session: Session;
  /** The statements that are known to be quick. */
  readonly trust: Trust;
  /** The statement at which the query was stopped on the event loop. */
  readonly slowSql: string | undefined;
}

interface Run<Result> {
  readonly result: Result;
  readonly stop: Stop | undefined;
}

/** Ends the runs of a query that has to stay on the event loop. */
export class CannotMove extends Error {
  readonly reason: Unmovable;

  constructor(reason: Unmovable) {
    super('the query cannot move to a reader');
    this.reason = reason;
    // Until an error's stack is read or replaced, V8 retains its frames' objects, and so the kept
    // rows.
    this.stack = this.message;
  }
}

export class MovedQuery<Result> {
  readonly #runner: Runner;
  readonly #start: Start<Result>;
  readonly #guard: Guard;
  readonly #replay: Replay;
  readonly #beganMs: number;
  #reportAtMs: number;
  /** The statement that the reader runs, and since when. */
  #running: { readonly sql: string; readonly sinceMs: number } | undefined;
  /** The longest time for which one run has blocked the event loop. */
  #longestRunMs = 0;

  constructor(runner: Runner, start: Start<Result>) {
    const { clock, checkHeap } = runner;
    this.#runner = runner;
    this.#start = start;
    this.#guard = new Guard(start.session.connection, start.trust, clock, checkHeap);
    this.#replay = new Replay(this.#guard, clock, start.slowSql);
    this.#beganMs = clock.monotonicMs();
    this.#reportAtMs = this.#beganMs + queryLimits.runningMs;
  }

  /** @throws CannotMove, MEMORY_FULL, what the session throws, and the reason of the signal */
  async answer(signal: AbortSignal): Promise<Result> {
    const { clock } = this.#runner;
    for (let count = 0; count < queryLimits.runCountMax; count++) {
      const beganMs = clock.monotonicMs();
      const { result, stop } = this.#runOnce();
      if (stop === undefined) return result;
      const runMs = clock.monotonicMs() - beganMs;
      // All slow queries together may take half of the event loop's time. With n of them, each gets
      // 1 / 2n of the time, and so pauses for 2n - 1 times the length of its run.
      assert(readers.runningCount > 0, 'a moved query has a reader');
      const pausing = runMs < 1 ? undefined : sleep(clock, runMs * (2 * readers.runningCount - 1));
      // `request` is the statement for the reader. Without one, the query only has to run again.
      if (stop.request === undefined) await (pausing ?? sleep(clock, 0));
      else {
        const fetching = this.#fetch(stop.request);
        const isSoon = await waitAtMost(clock, queryLimits.recheckMs, fetching);
        const recheck = isSoon ? undefined : await this.#recheck(fetching);
        if (recheck !== undefined && recheck.stop === undefined) return recheck.result;
        this.#addFetched(stop, await fetching);
        await pausing;
      }
      signal.throwIfAborted();
    }
    throw new CannotMove('statements');
  }

  /**
   * Runs the query's function from its beginning. `result` is valid only if `stop` is undefined.
   * @throws CannotMove the run has stopped at another statement or other values than an earlier run
   * had there (`isNondeterministic`), or the rows are too large to keep
   */
  #runOnce(): Run<Result> {
    const { clock, runInScope } = this.#runner;
    const { session, run } = this.#start;
    const replay = this.#replay;
    const beganMs = clock.monotonicMs();
    replay.beginRun();
    const scope: Scope = { role: 'query', sources: { timeMs: run.timeMs }, runner: replay };
    const result = runInScope(session.connection, scope, run.read);
    this.#longestRunMs = Math.max(this.#longestRunMs, clock.monotonicMs() - beganMs);
    const { stop } = replay;
    if (stop?.isNondeterministic === true) throw new CannotMove('values');
    if (stop !== undefined && !this.#canCacheRows(replay.byteCount)) throw new CannotMove('rows');
    return { result, stop };
  }

  #canCacheRows(byteCount: number): boolean {
    if (byteCount > memoryLimits.keptBytesMax) return false;
    if (byteCount < memoryLimits.pieceBytes) return true;
    return memoryShortageOf(this.#runner.checkHeap, byteCount) === undefined;
  }

  /**
   * Runs a statement in the reader. Its rows arrive in pieces, and the callback checks before each
   * piece that there is memory for it.
   */
  #fetch(wanted: RowRequest): Promise<Fetched> {
    const { clock, checkHeap } = this.#runner;
    const { job, session, run } = this.#start;
    this.#running = { sql: wanted.sql, sinceMs: clock.monotonicMs() };
    return session.select(wanted, run.timeMs, (pieceBytes, earlierBytes) => {
      const keptBytes = this.#replay.byteCount;
      const statementBytes = earlierBytes + pieceBytes;
      // If the rows of an iterator are too large to keep, the query falls back to the event loop,
      // where an iterator holds only one row at a time.
      const isIterated = wanted.rowCountMax > 1 && wanted.rowCountMax < Infinity;
      if (isIterated && !this.#canCacheRows(keptBytes + statementBytes + pieceBytes))
        throw new CannotMove('rows');
      if (isIterated || statementBytes < memoryLimits.pieceBytes) return;
      // If this statement's rows do not fit even without the rows kept for replay, they would not
      // fit on the event loop either, so the query fails. If only the kept rows are in the way, it
      // falls back to the event loop.
      const shortage = memoryShortageOf(
        checkHeap,
        Math.max(0, pieceBytes + statementBytes - keptBytes),
      );
      if (shortage !== undefined) throw queryTooLarge(job, shortage);
      if (keptBytes < memoryLimits.pieceBytes) return;
      if (memoryShortageOf(checkHeap, pieceBytes + statementBytes + keptBytes))
        throw new CannotMove('rows');
    });
  }

  /**
   * Runs the query while the reader is at work. If it cannot move, the reader first shows whether
   * the statement is quick enough for the event loop, where it may be impossible to stop.
   * @throws as `#runOnce`; READ_TIMEOUT
   */
  async #recheck(fetching: Promise<Fetched>): Promise<Run<Result>> {
    const { job } = this.#start;
    try {
      return this.#runOnce();
    } catch (error) {
      if (!(error instanceof CannotMove) || job.limits.isUntimed !== true) throw error;
      const restMs = Math.max(0, guardLimits.blockingMs - queryLimits.recheckMs);
      if (await waitAtMost(this.#runner.clock, restMs, fetching)) throw error;
      job.unmovable = error.reason;
      throw queryBlocks(job, error.reason);
    }
  }

  #addFetched(stop: Stop, fetched: Fetched): void {
    this.#running = undefined;
    this.#replay.add(stop, fetched);
    if ('rows' in fetched)
      this.#guard.noteTime(must(stop.request, 'rows belong to a statement'), fetched.cpuMs);
  }

  /** Called now and then while the query runs. */
  reportIfDue(): void {
    const nowMs = this.#runner.clock.monotonicMs();
    if (nowMs < this.#reportAtMs) return;
    this.#reportAtMs = nowMs + queryLimits.reportMs;
    this.report(true);
  }

  /** Names the query and its slowest statement, if it is slow. */
  report(isRunning: boolean): void {
    const { clock, instance } = this.#runner;
    const { job, session } = this.#start;
    const nowMs = clock.monotonicMs();
    const elapsedMs = nowMs - this.#beganMs;
    if (elapsedMs < thresholds.slowMs) return;
    const running = this.#running;
    const unfinished = running && { sql: running.sql, elapsedMs: nowMs - running.sinceMs };
    const [slowest] = [
      unfinished,
      this.#replay.slowestStatement,
      session.connection.slowestStatement,
    ]
      .filter((each) => each !== undefined)
      .sort((one, other) => other.elapsedMs - one.elapsedMs);
    const described = slowest && describedStatement(session.connection.raw, slowest.sql);
    const { partitionId, name } = job;
    const work = {
      partitionId,
      name,
      elapsedMs,
      heldMs: this.#longestRunMs,
      isRunning,
      ...(job.unmovable && { unmovable: job.unmovable }),
      ...described,
    };
    instance.onIncident?.({ kind: 'query', ...work });
  }
}
