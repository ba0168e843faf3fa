// Runs the statements of operators in processes of their own. A thread would not do: node:sqlite
// cannot interrupt a statement, and a thread cannot be ended within one.

import { type ChildProcess, spawn } from 'node:child_process';
import { sizeText } from '../../base/wording.ts';
import type { Timer } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import type { Selection, SqlRows } from '../../typed/service/tables.ts';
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

/** It ends the process, even within a statement, if the node is gone or the memory is spent. */
const watchdog = `
  const { workerData: [parent, bytesMax] } = require('node:worker_threads');
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (process.ppid === parent && process.memoryUsage.rss() <= bytesMax) Atomics.wait(cell, 0, 0, 50);
  process.kill(process.pid, 'SIGKILL');`;

/** The program is a text, so that it needs no file of its own in a bundle. */
const program = `
  const { DatabaseSync } = require('node:sqlite');
  const { Worker } = require('node:worker_threads');
  const workerData = process.argv.slice(1).map(Number);
  new Worker(${JSON.stringify(watchdog)}, { eval: true, execArgv: [], workerData });
  process.on('disconnect', () => process.kill(process.pid, 'SIGKILL'));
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
  process.on('message', (job) => {
    let database, answer;
    try {
      database = new DatabaseSync(job.path ?? ':memory:', { readOnly: job.path !== undefined });
      answer = run(database, job);
    } catch (error) {
      answer = { problem: String(error.message) };
    }
    database?.close();
    process.send(answer);
  });`;

type Answer = SqlRows | { readonly problem: string } | { readonly isTooLong: true };

let idle: { readonly child: ChildProcess; readonly timer: Timer } | undefined;
let runningCount = 0;

/**
 * @param check is called now and then, and ends the job by throwing
 * @throws REQUEST_REFUSED
 */
export async function runJob(job: Job, check: () => void): Promise<SqlRows> {
  if (job.timeoutMs <= 0) throw tooLate();
  if (runningCount >= processLimits.countMax)
    throw refusal(`a node runs ${processLimits.countMax} statements already; try again later`);
  const child = takeProcess();
  runningCount += 1;
  let answer: Answer;
  try {
    answer = await answerOf(child, job, check);
  } catch (error) {
    child.kill('SIGKILL');
    throw error;
  } finally {
    runningCount -= 1;
  }
  keepProcess(child);
  if ('lines' in answer) return answer;
  throw refusal(
    'problem' in answer
      ? answer.problem
      : 'the answer, or the rows that it needs from all partitions, have too many bytes. Narrow the statement with WHERE or LIMIT, or ask each partition',
  );
}

function answerOf(child: ChildProcess, job: Job, check: () => void): Promise<Answer> {
  const { promise, resolve, reject } = Promise.withResolvers<Answer>();
  const deadlineMs = systemClock.monotonicMs() + job.timeoutMs;
  const watch = (): void => {
    timer = systemClock.setTimer(checkMs, watch);
    try {
      check();
      if (systemClock.monotonicMs() >= deadlineMs) throw tooLate();
    } catch (error) {
      reject(error);
    }
  };
  let timer = systemClock.setTimer(checkMs, watch);
  const ended = (): void =>
    reject(
      refusal(
        `the statement's process has ended, most likely because it needed more than ${sizeText(processLimits.residentBytesMax)} of memory`,
      ),
    );
  const failed = ({ message }: Error): void =>
    reject(refusal(`the node cannot run a process for the statement: ${message}`));
  child.once('message', resolve).once('exit', ended).once('error', failed);
  // If the process could not be started, the error follows.
  if (child.connected) child.send(job, () => {});
  return promise.finally(() => {
    timer.cancel();
    child.off('message', resolve).off('exit', ended).off('error', failed);
  });
}

function takeProcess(): ChildProcess {
  const waiting = idle;
  idle = undefined;
  waiting?.timer.cancel();
  if (waiting?.child.connected) {
    waiting.child.channel?.ref();
    return waiting.child;
  }
  // In these, the path would start something else, such as the application itself.
  const { bun, deno } = process.versions;
  if ((bun ?? deno) !== undefined || process.getBuiltinModule('node:sea').isSea())
    throw refusal('only a node that the program `node` runs can answer SQL');
  const limits = [process.pid, processLimits.residentBytesMax].map(String);
  const child = spawn(process.execPath, ['--eval', program, ...limits], {
    // It gets neither the secrets of the node, nor the options that load its tools.
    env: { LD_LIBRARY_PATH: process.env.LD_LIBRARY_PATH, ELECTRON_RUN_AS_NODE: '1' },
    stdio: ['ignore', 'ignore', 'ignore', 'ipc'],
    serialization: 'advanced',
    windowsHide: true,
  });
  child.on('error', () => {}).unref();
  return child;
}

function keepProcess(child: ChildProcess): void {
  if (idle !== undefined) return void child.kill('SIGKILL');
  child.channel?.unref();
  const timer = systemClock.setTimer(processLimits.idleMs, () => {
    idle = undefined;
    child.kill('SIGKILL');
  });
  idle = { child, timer };
}
