// Runs slow work on database files. Under a real clock it is done off the event loop: by the
// thread pool, and by one worker thread each for the checkpoints, the copies and the scans of all
// databases. Under a simulated clock it is done at once, so that a test stays deterministic.

import { once } from 'node:events';
import * as fs from 'node:fs';
import { promisify } from 'node:util';
import { Worker } from 'node:worker_threads';
import { removePath, removePathSync } from '../ports/file-system.ts';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import { diskProgram } from './generated/programs.ts';

type Row = Readonly<Record<string, unknown>> | undefined;

interface RunOptions {
  /** Called just before the statements run, after any wait for the thread. */
  readonly onTurn?: () => void;
  /**
   * The inode of the write-ahead log. A thread stops before a statement if that file was replaced.
   */
  readonly logInode?: bigint;
}

/** Runs statements on a connection of their own. @returns the first row of each */
type StatementRunner = (
  path: string,
  statements: readonly string[],
  options?: RunOptions,
) => Promise<Row[]>;

export interface Disk {
  /** Runs SQLite's WAL checkpoints, which can block the applying of entries. */
  readonly run: StatementRunner;
  /** These two take long, and hold up neither the checkpoints nor each other. */
  readonly copy: StatementRunner;
  readonly scan: StatementRunner;
  readonly sync: (descriptor: number) => Promise<void>;
  /** @returns the bytes that were read */
  read(descriptor: number, buffer: Uint8Array, position: number): Promise<number>;
  append(descriptor: number, bytes: Uint8Array): Promise<void>;
  remove(path: string): Promise<void>;
}

const runAtOnce: StatementRunner = async (path, statements, { onTurn } = {}) => {
  onTurn?.();
  const database = new (loadSqlite().DatabaseSync)(path);
  try {
    return statements.map((sql) => database.prepare(sql).get());
  } finally {
    database.close();
  }
};

export const inlineDisk: Disk = {
  run: runAtOnce,
  copy: runAtOnce,
  scan: runAtOnce,
  sync: async (descriptor) => fs.fdatasyncSync(descriptor),
  read: async (descriptor, buffer, position) => fs.readSync(descriptor, buffer, { position }),
  append: async (descriptor, bytes) => fs.writeFileSync(descriptor, bytes),
  remove: async (path) => removePathSync(path),
};

export const backgroundDisk: Disk = {
  run: inWorker(),
  copy: inWorker(),
  scan: inWorker(),
  sync: (descriptor) => promisify(fs.fdatasync)(descriptor),
  read: async (descriptor, buffer, position) =>
    (await promisify(fs.read)(descriptor, buffer, 0, buffer.byteLength, position)).bytesRead,
  append: (descriptor, bytes) => promisify(fs.writeFile)(descriptor, bytes),
  remove: (path) => removePath(path),
};

interface DiskThreadResponse {
  readonly rows?: Row[];
  readonly error: Error;
  /** Sent separately, because the structured clone of an error drops it. */
  readonly errcode?: number;
}

/** Runs one call after the other in a thread, which the first call starts. */
function inWorker(): StatementRunner {
  let worker: Worker | undefined;
  let lastRun: Promise<unknown> = Promise.resolve();
  const runNow: StatementRunner = async (path, statements, { onTurn, logInode } = {}) => {
    onTurn?.();
    // Some flags of this process, such as `--input-type`, would prevent the worker from starting.
    worker ??= new Worker(diskProgram, { eval: true, execArgv: [], name: 'kommander sqlite' });
    const currentWorker = worker;
    currentWorker.ref();
    currentWorker.postMessage({ path, statements, logInode });
    const [answer] = await (once(currentWorker, 'message') as Promise<unknown[]>).catch(
      (error: unknown) => {
        worker = undefined;
        throw error;
      },
    );
    currentWorker.unref();
    const { rows, error, errcode } = answer as DiskThreadResponse;
    if (rows === undefined) throw Object.assign(error, { errcode });
    return rows;
  };
  return (...given) => {
    const result = lastRun.then(() => runNow(...given));
    lastRun = Promise.allSettled([result]);
    return result;
  };
}
