// The program of a thread that runs checkpoints, copies or scans (see `inWorker` in `../disk.ts`).

import { statSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { parentPort } from 'node:worker_threads';

interface Request {
  readonly path: string;
  readonly statements: readonly string[];
  readonly logInode: bigint | undefined;
}

// Loading the module would warn that it is experimental.
process.emitWarning = () => {};
const sqlite = process.getBuiltinModule('node:sqlite');

parentPort?.on('message', (request: Request) => parentPort?.postMessage(answer(request)));

function answer({ path, statements, logInode }: Request): object {
  let database: DatabaseSync | undefined;
  const run = (sql: string): object | undefined => {
    if (logInode !== undefined && statSync(`${path}-wal`, { bigint: true }).ino !== logInode)
      throw new Error('its write-ahead log was deleted');
    return database?.prepare(sql).get();
  };
  try {
    database = new sqlite.DatabaseSync(path);
    return { rows: statements.map(run) };
  } catch (error) {
    return { error, errcode: (error as { readonly errcode?: number }).errcode };
  } finally {
    database?.close();
  }
}
