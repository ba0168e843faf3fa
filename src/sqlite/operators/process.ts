// Runs the statements of operators in processes of their own, which can be ended.

import type { Timer } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Selection, SqlRows } from '../../typed/service/tables.ts';
import { ProcessFailure, SqlProcess } from '../processes/sql-process.ts';
import { refusal, tooLate } from './statements.ts';

export const processLimits = {
  countMax: 4,
  residentBytesMax: 1_073_741_824,
  /** For so long a process waits for the next statement, which is mostly the next partition's. */
  idleMs: 2_000,
};

export interface Job extends Selection {
  /** A database, which is only read. Without it, the job has an empty one in memory. */
  readonly path?: string;
  readonly definitions?: readonly string[];
  /** Each statement is run for each row of its `lines`. */
  readonly inserts?: readonly { readonly sql: string; readonly lines: Uint8Array }[];
  readonly isOnlyPrepared?: boolean;
}

const checkMs = 100;

const program = `
  const bytesOf = (view) => Buffer.from(view.buffer, view.byteOffset, view.byteLength);
  const cellOf = (value) => {
    if (typeof value === 'bigint')
      return Number.isSafeInteger(Number(value)) ? Number(value) : { integer: String(value) };
    if (typeof value === 'number') return value % 1 ? value : { real: String(value) };
    return ArrayBuffer.isView(value) ? { blob: bytesOf(value).toString('base64') } : value;
  };
  const noBytes = new Uint8Array(new ArrayBuffer(1), 0, 0);
  const valueOf = (cell) => {
    if (typeof cell !== 'object' || cell === null) return Number.isInteger(cell) ? BigInt(cell) : cell;
    if ('blob' in cell) return cell.blob === '' ? noBytes : Buffer.from(cell.blob, 'base64');
    return 'integer' in cell ? BigInt(cell.integer) : Number(cell.real);
  };
  function run(database, { definitions = [], inserts = [], sql, bytesMax, lastCount, label, isOnlyPrepared }) {
    database.exec('PRAGMA busy_timeout = 1000; PRAGMA temp_store = MEMORY; BEGIN');
    for (const definition of definitions) database.exec(definition);
    for (const insert of inserts) {
      const [statement, lines] = [database.prepare(insert.sql), bytesOf(insert.lines)];
      for (let at = 0, end; (end = lines.indexOf(10, at)) >= 0; at = end + 1)
        statement.run(...JSON.parse(lines.toString('utf8', at, end)).map(valueOf));
    }
    const statement = database.prepare(sql);
    statement.setReadBigInts(true);
    statement.setReturnArrays(true);
    const lines = Buffer.allocUnsafeSlow(bytesMax);
    let end = 0;
    for (const row of isOnlyPrepared ? [] : statement.iterate()) {
      const cells = row.slice(row.length - (lastCount ?? row.length)).map(cellOf);
      const line = JSON.stringify(label === undefined ? cells : [label, ...cells]) + '\\n';
      if (end + Buffer.byteLength(line) > bytesMax) return { isTooLong: true };
      end += lines.write(line, end);
    }
    // This use of the statement keeps it from the garbage collector.
    return { columns: statement.columns().map(({ name }) => name), lines: lines.subarray(0, end) };
  }
  function answer(job) {
    let database;
    try {
      database = new DatabaseSync(job.path ?? ':memory:', { readOnly: job.path !== undefined });
      return run(database, job);
    } catch (error) {
      return { problem: String(error.message) };
    } finally {
      database?.close();
    }
  }`;

type Answer = SqlRows | { readonly problem: string } | { readonly isTooLong: true };

let idle: { readonly child: SqlProcess; readonly timer: Timer } | undefined;
let runningCount = 0;

/**
 * @param check is called now and then, and ends the job by throwing
 * @throws REQUEST_REFUSED
 */
export async function runJob(job: Job, check: () => void): Promise<SqlRows> {
  if (job.timeoutMs <= 0) throw tooLate();
  if (runningCount >= processLimits.countMax)
    throw refusal(`a node runs ${processLimits.countMax} statements already; try again later`);
  runningCount += 1;
  let answer: Answer;
  try {
    const child = takeProcess();
    answer = await answerOf(child, job, check);
    keepProcess(child);
  } catch (error) {
    throw error instanceof ProcessFailure
      ? refusal(`the statement has no answer: ${error.message}`)
      : error;
  } finally {
    runningCount -= 1;
  }
  if ('lines' in answer) return answer;
  throw refusal(
    'problem' in answer
      ? answer.problem
      : 'the answer, or the rows that it needs from all partitions, have too many bytes. Narrow the statement with WHERE or LIMIT, or ask each partition',
  );
}

function answerOf(child: SqlProcess, job: Job, check: () => void): Promise<Answer> {
  const stop = new AbortController();
  const deadlineMs = systemClock.monotonicMs() + job.timeoutMs;
  const watch = (): void => {
    timer = systemClock.setTimer(checkMs, watch);
    try {
      check();
      if (systemClock.monotonicMs() >= deadlineMs) throw tooLate();
    } catch (error) {
      stop.abort(error);
    }
  };
  let timer = systemClock.setTimer(checkMs, watch);
  return child.ask<Answer>(job, stop.signal).finally(() => timer.cancel());
}

function takeProcess(): SqlProcess {
  const waiting = idle;
  idle = undefined;
  waiting?.timer.cancel();
  if (waiting?.child.isAlive) return waiting.child;
  return new SqlProcess(program, processLimits.residentBytesMax);
}

function keepProcess(child: SqlProcess): void {
  if (idle !== undefined) return void child.end();
  const timer = systemClock.setTimer(processLimits.idleMs, () => {
    idle = undefined;
    void child.end();
  });
  idle = { child, timer };
}
