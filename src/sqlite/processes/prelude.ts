// What every child process with SQLite runs before its own program. The program may use
// `DatabaseSync`, `replaceFunctions(database, sources)`, and `thrownOf(error)`, which makes an
// error fit for an answer. If its function `answer` throws, the process ends.

import { functionsProgram } from '../functions.ts';

/**
 * The code of a thread that ends the process, even within a statement, if the node is gone or the
 * memory is spent.
 */
const watchdog = `
  const { workerData: [parent, bytesMax] } = require('node:worker_threads');
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (process.ppid === parent && process.memoryUsage.rss() <= bytesMax) Atomics.wait(cell, 0, 0, 50);
  process.kill(process.pid, 'SIGKILL');`;

/** What `thrownOf` gives. The error itself would lose its codes when it is sent to the node. */
export interface Thrown {
  readonly name: string;
  readonly message: string;
  readonly code: string | undefined;
  readonly errcode: number | undefined;
}

/**
 * The text that precedes a program. The process's arguments are the node's process id, and the most
 * bytes of memory that it may use.
 */
export const prelude: string = `
  const { DatabaseSync } = require('node:sqlite');
  const { Worker } = require('node:worker_threads');
  const workerData = process.argv.slice(1).map(Number);
  new Worker(${JSON.stringify(watchdog)}, { eval: true, execArgv: [], workerData });
  for (const event of ['disconnect', 'uncaughtException'])
    process.on(event, () => process.kill(process.pid, 'SIGKILL'));
  // A terminal or a supervisor signals all processes of a node, which may still need this one.
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => {});
  process.on('message', (request) => process.send(answer(request) ?? {}));
  const thrownOf = ({ name, message, code, errcode }) => ({ name, message, code, errcode });
  ${functionsProgram}`;

/** The error that a process has described, as node:sqlite would have thrown it here. */
export function errorOf({ name, message, code, errcode }: Thrown): Error {
  const Kind = [TypeError, RangeError].find((each) => each.name === name) ?? Error;
  const codes = { ...(code !== undefined && { code }), ...(errcode !== undefined && { errcode }) };
  return Object.assign(new Kind(message), codes);
}
