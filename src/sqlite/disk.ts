// The work on files that may take long. Beside a real clock it is done off the event loop: by the
// thread pool, and by one worker thread that runs the checkpoints of all databases in turn. Under a
// simulated clock it is done at once, so that a test stays deterministic.

import { once } from 'node:events';
import * as fs from 'node:fs';
import { promisify } from 'node:util';
import { Worker } from 'node:worker_threads';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';

type Row = Readonly<Record<string, unknown>> | undefined;

export interface Disk {
  /**
   * Runs statements on a connection of their own.
   *
   * @param onTurn is called just before
   * @returns the first row of each
   */
  run(path: string, statements: readonly string[], onTurn?: () => void): Promise<Row[]>;
  sync(descriptor: number): Promise<void>;
  /** @returns the bytes that were read */
  read(descriptor: number, buffer: Uint8Array, position: number): Promise<number>;
  append(descriptor: number, bytes: Uint8Array): Promise<void>;
  remove(path: string): Promise<void>;
}

export const inlineDisk: Disk = {
  async run(path, statements, onTurn) {
    onTurn?.();
    const database = new (loadSqlite().DatabaseSync)(path);
    try {
      return statements.map((sql) => database.prepare(sql).get());
    } finally {
      database.close();
    }
  },
  sync: async (descriptor) => fs.fdatasyncSync(descriptor),
  read: async (descriptor, buffer, position) => fs.readSync(descriptor, buffer, { position }),
  append: async (descriptor, bytes) => fs.writeFileSync(descriptor, bytes),
  remove: async (path) => fs.rmSync(path, { force: true }),
};

export const backgroundDisk: Disk = {
  run(path, statements, onTurn) {
    const result = lastRun.then(() => {
      onTurn?.();
      return runInWorker(path, statements);
    });
    lastRun = Promise.allSettled([result]);
    return result;
  },
  sync: (descriptor) => promisify(fs.fdatasync)(descriptor),
  read: async (descriptor, buffer, position) =>
    (await promisify(fs.read)(descriptor, buffer, 0, buffer.byteLength, position)).bytesRead,
  append: (descriptor, bytes) => promisify(fs.writeFile)(descriptor, bytes),
  remove: (path) => fs.promises.rm(path, { force: true }),
};

/** The program is a text, so that it needs no file of its own in a bundle. */
const program = `
  process.emitWarning = () => {};
  const { parentPort } = require('node:worker_threads');
  const { DatabaseSync } = require('node:sqlite');
  parentPort.on('message', ({ path, statements }) => {
    let database, answer;
    try {
      database = new DatabaseSync(path);
      answer = { rows: statements.map((sql) => database.prepare(sql).get()) };
    } catch (error) {
      answer = { error };
    }
    database?.close();
    parentPort.postMessage(answer);
  });`;

let worker: Worker | undefined;
let lastRun: Promise<unknown> = Promise.resolve();

async function runInWorker(path: string, statements: readonly string[]): Promise<Row[]> {
  // Some flags of this process, such as `--input-type`, would prevent the worker from starting.
  worker ??= new Worker(program, { eval: true, execArgv: [], name: 'kommander sqlite' });
  const own = worker;
  own.ref();
  own.postMessage({ path, statements });
  const [answer] = await (once(own, 'message') as Promise<unknown[]>).catch((error: unknown) => {
    worker = undefined;
    throw error;
  });
  own.unref();
  const { rows, error } = answer as { readonly rows?: Row[]; readonly error?: Error };
  if (rows === undefined) throw error as Error;
  return rows;
}
