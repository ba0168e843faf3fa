// What every child process with SQLite does besides its own work: it answers the node's requests,
// and ends with the node. The process's arguments are the node's process id, the most bytes of
// memory that it may use, and the most that the node and all its children may use together.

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
  const files = process.getBuiltinModule('node:fs');
  const [parent, bytesMax, familyBytesMax] = thread.workerData as [number, number, number];
  const cell = new Int32Array(new SharedArrayBuffer(4));
  // A process that has hardly grown would free too little.
  const blamedBytesMin = process.memoryUsage.rss() + 33_554_432;
  while (process.ppid === parent) {
    const ownBytes = process.memoryUsage.rss();
    if (ownBytes > bytesMax) break;
    let familyBytes = 0;
    try {
      const tasks = ownBytes > blamedBytesMin ? files.readdirSync(`/proc/${parent}/task`) : [];
      const lists = tasks.map((id) => files.readFileSync(`/proc/${parent}/task/${id}/children`));
      for (const id of tasks.length > 0 ? [parent, ...(lists.join().match(/\d+/g) ?? [])] : []) {
        // Pages of files do not count: they are shared, and the system can reclaim them.
        const status = files.readFileSync(`/proc/${id}/status`, 'latin1');
        familyBytes += 1_024 * Number(/^RssAnon:\s*(\d+)/m.exec(status)?.[1] ?? 0);
      }
    } catch {
      // Only Linux has these files, and a process may have ended meanwhile.
    }
    if (familyBytes > familyBytesMax) break;
    Atomics.wait(cell, 0, 0, 50);
  }
  process.kill(process.pid, 'SIGKILL');
}
