// What every child process with SQLite does besides its own work: it answers the node's requests,
// and ends with the node. The process's arguments are the node's process id, and the most bytes of
// memory that it may use.

import { Worker } from 'node:worker_threads';

/** If `answer` throws, the process ends. */
export function serve<Request>(answer: (request: Request) => object): void {
  const workerData = process.argv.slice(1).map(Number);
  new Worker(`(${String(watch)})()`, { eval: true, execArgv: [], workerData });
  for (const event of ['disconnect', 'uncaughtException'])
    process.on(event, () => process.kill(process.pid, 'SIGKILL'));
  // A terminal or a supervisor signals all processes of a node, which may still need this one.
  for (const signal of ['SIGINT', 'SIGTERM']) process.on(signal, () => {});
  process.on('message', (request) => process.send?.(answer(request as Request)));
}

/**
 * Ends the process, even within a statement, if the node is gone or the memory is spent. A thread
 * runs the text of this function, so it can use nothing else of this file.
 */
function watch(): void {
  const thread = process.getBuiltinModule('node:worker_threads');
  const [parent, bytesMax] = thread.workerData as [number, number];
  const cell = new Int32Array(new SharedArrayBuffer(4));
  while (process.ppid === parent && process.memoryUsage.rss() <= bytesMax)
    Atomics.wait(cell, 0, 0, 50);
  process.kill(process.pid, 'SIGKILL');
}
