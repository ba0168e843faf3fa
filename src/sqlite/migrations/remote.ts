// Runs a migration in a child process, one statement after the other, and keeps the pool of these
// processes. A process has no logic of its own: it is a connection whose statements do not block
// the event loop. A migration comes as stages (`migration-stages.ts`), each with its SQL (`step`)
// and the checks that must pass after it.

import { failedAfter, noteFile, prefixWithFile } from '../../base/migration-files.ts';
import type { Timer } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { sqliteCodeOf } from '../../wal/directory/node-sqlite.ts';
import { migrationProgram } from '../generated/programs.ts';
import { type Check, type CheckedRow, type Stage, statementFailed } from '../migration-stages.ts';
import { errorOf, type Thrown } from '../processes/protocol.ts';
import { ProcessFailure, SqlProcess } from '../processes/sql-process.ts';
import { corruptVirtualTableCode } from '../result-codes.ts';
import { checkAllowed, lastRowid, shownSql, statementsOf } from '../sql.ts';
import { temporaryDirectoryOf } from '../temporary-files.ts';

export const remoteLimits = {
  /** The most processes at a time. Further migrations wait, at most two for each replica. */
  countMax: 4,
  /** SQLite sorts in files, so only huge values need more than the cache. */
  residentBytesMax: 4_294_967_296,
  cacheKib: 65_536,
  /** A batch of rows ends with the one that reaches this length. */
  batchCharsMax: 65_536,
  /**
   * How long an idle process waits for the next migration, which is usually that of the next
   * partition.
   */
  idleMs: 2_000,
};

/** What determines `'now'` and `random()` in a migration. */
export interface MigrationSeed {
  /** See `seedOf`. */
  readonly seed: string;
  readonly timeMs: number;
}

export type Values = readonly (string | number)[];

/** A connection in a process. Its methods throw what SQLite throws, or a `ProcessFailure`. */
export class RemoteConnection {
  readonly #process: SqlProcess;
  readonly #signal: AbortSignal;
  #hasAnswered = false;

  constructor(process: SqlProcess, signal: AbortSignal) {
    this.#process = process;
    this.#signal = signal;
  }

  /** Whether the process has been seen to work. */
  get hasAnswered(): boolean {
    return this.#hasAnswered;
  }

  /** Foreign keys are off, so that a table can be rebuilt. */
  async open(path: string, { seed, timeMs }: MigrationSeed, readOnly = false): Promise<void> {
    await this.#ask({ kind: 'open', path, readOnly, timeMs, seed });
    const directory = temporaryDirectoryOf(path) ?? process.env.SQLITE_TMPDIR ?? '';
    await this.exec([
      'PRAGMA busy_timeout = 1000',
      `PRAGMA temp_store_directory = '${directory.replaceAll("'", "''")}'`,
      `PRAGMA cache_size = -${remoteLimits.cacheKib}`,
      'PRAGMA foreign_keys = OFF',
    ]);
  }

  /** For a database that is thrown away: after a failure or a rollback, it is damaged. */
  async turnJournalOff(): Promise<void> {
    await this.#ask({ kind: 'turnJournalOff' });
  }

  /** Rolls back an open transaction. */
  async close(): Promise<void> {
    await this.#ask({ kind: 'close' });
  }

  /** Kills the process. It resolves when the locks of the process are gone. */
  end(): Promise<void> {
    return this.#process.end();
  }

  async exec(statements: readonly string[]): Promise<void> {
    await this.#ask({ kind: 'exec', sql: statements.join(';') });
  }

  /** Runs a statement once for each list of values. */
  async run(sql: string, runs: readonly Values[] = [[]]): Promise<void> {
    await this.#ask({ kind: 'run', sql, runs });
  }

  /**
   * Runs the statements and then the checks of each stage, as `runStages` does on the event loop.
   * Every step must be SQL, not a function.
   * @param onStep is told in a few words what runs next
   */
  async runStages(
    stages: readonly Stage[],
    onStep: (step: string, sql?: string) => void,
  ): Promise<void> {
    const lists = stages.map(({ step }) =>
      statementsOf(step as string).filter(({ effect }) => effect !== 'none'),
    );
    const count = lists.flat().length;
    let number = 0;
    for (const [at, stage] of stages.entries()) {
      if (stage.precheck !== undefined) await this.#check(stage.precheck);
      for (const statement of lists[at] ?? []) {
        const { sql, tokens } = statement;
        try {
          checkAllowed(statement, 'migration');
          stage.changes.recordStatement(statement);
          onStep(
            `statement ${++number} of ${count}: ${shownSql(withoutComments(sql))}`,
            withoutComments(sql),
          );
          await this.run(sql).catch(failedIn(sql));
          if (tokens.some(({ value }) => value.toLowerCase() === 'sqlite_sequence'))
            await this.#checkSequences();
        } catch (error) {
          // Do not annotate an abort reason: that error object belongs to whoever aborted.
          if (!this.#signal.aborted) noteFile(error, stage.step as string, tokens[0]?.end ?? 0);
          throw prefixWithFile(error);
        }
      }
      for (const check of stage.checks()) {
        onStep(`checking ${check.subject}`, check.sql);
        await this.#check(check, stage);
      }
    }
  }

  async #check({ sql, visit, problemOf }: Omit<Check, 'subject'>, stage?: Stage): Promise<void> {
    const reading = visit === undefined ? this.#ask({ kind: 'all', sql }) : this.#visit(sql, visit);
    const problem = problemOf(await reading.catch(failedIn(sql)));
    if (problem !== undefined) throw failedAfter(stage?.step, problem);
  }

  /** Fetches the rows in batches, so that neither the heap nor a turn has to take them all. */
  async #visit(sql: string, visit: (text: string) => void): Promise<readonly CheckedRow[]> {
    await this.#ask({ kind: 'iterate', sql });
    for (;;) {
      const rows = await this.#ask({ kind: 'next', charsMax: remoteLimits.batchCharsMax });
      if (rows.length === 0) return [];
      for (const { text } of rows) visit(text as string);
    }
  }

  /**
   * Refuses a sequence at the highest rowid. AUTOINCREMENT would then fail with the error of a full
   * disk, although there is space.
   */
  async #checkSequences(): Promise<void> {
    const sql = "SELECT 1 FROM sqlite_schema WHERE name = 'sqlite_sequence'";
    if ((await this.#ask({ kind: 'all', sql })).length === 0) return;
    await this.#check({
      sql: `SELECT name FROM sqlite_sequence WHERE CAST(seq AS INTEGER) = ${lastRowid}`,
      problemOf: ([spent]) =>
        spent && `the sequence of "${String(spent.name)}" must be below ${lastRowid}`,
    });
  }

  async #ask(request: object): Promise<readonly CheckedRow[]> {
    const { rows = [], thrown } = await this.#process.ask<{ rows?: CheckedRow[]; thrown?: Thrown }>(
      request,
      this.#signal,
    );
    this.#hasAnswered = true;
    if (thrown !== undefined) throw errorOf(thrown);
    return rows;
  }
}

function withoutComments(sql: string): string {
  return sql.replace(/^(?:\s*--.*\n)+\s*/, '');
}

function failedIn(sql: string): (error: unknown) => never {
  return (error) => {
    if (error instanceof ProcessFailure) throw error;
    const failure = statementFailed(sql, error);
    // SQLITE_CORRUPT_VTAB means that the application has let a full-text index get out of sync.
    // Drop the error's cause, so that it is not treated as damage to the file.
    throw sqliteCodeOf(error) === corruptVirtualTableCode ? new Error(failure.message) : failure;
  };
}

/** The processes are shared by all nodes of this thread, as the host's memory is. */
const pool = {
  usedCount: 0,
  waiting: new Set<() => void>(),
  idle: undefined as { readonly process: SqlProcess; readonly timer: Timer } | undefined,
};

/**
 * Lends `use` a process. If `use` returns, it must have closed the connection or ended the process.
 * If it throws, the process is gone before this function ends.
 *
 * @param signal ends the process, even within a statement
 * @throws ProcessFailure, the reason of the signal, and what `use` throws
 */
export async function withRemote(
  signal: AbortSignal,
  use: (remote: RemoteConnection) => Promise<void>,
): Promise<void> {
  while (pool.usedCount >= remoteLimits.countMax) await nextChange(signal);
  pool.usedCount += 1;
  let process: SqlProcess | undefined;
  try {
    process = takeProcess();
    await use(new RemoteConnection(process, signal));
    keepProcess(process);
  } catch (error) {
    await process?.end();
    throw error;
  } finally {
    pool.usedCount -= 1;
    for (const wake of [...pool.waiting]) wake();
  }
}

async function nextChange(signal: AbortSignal): Promise<void> {
  signal.throwIfAborted();
  const { promise, resolve } = Promise.withResolvers<void>();
  const wake = (): void => resolve();
  pool.waiting.add(wake);
  signal.addEventListener('abort', wake);
  await promise;
  pool.waiting.delete(wake);
  signal.removeEventListener('abort', wake);
}

function takeProcess(): SqlProcess {
  const { idle } = pool;
  pool.idle = undefined;
  idle?.timer.cancel();
  if (idle?.process.isAlive) return idle.process;
  return new SqlProcess(migrationProgram, remoteLimits.residentBytesMax);
}

function keepProcess(process: SqlProcess): void {
  if (pool.idle !== undefined) return void process.end();
  const timer = systemClock.setTimer(remoteLimits.idleMs, () => {
    pool.idle = undefined;
    void process.end();
  });
  pool.idle = { process, timer };
}
