// Writes batches to an open RocksDB store from a worker thread. The binding has no asynchronous
// write, but a thread can use the store of another by its address.
//
// The worker must not outlive the store, because it has only that address. `close` waits for its
// end. If the process or the store's own thread ends first, Node.js waits for the worker before the
// binding frees the store.

import { Worker } from 'node:worker_threads';
import { assert } from '../../base/assert.ts';
import { connectThread, type ThreadConnection } from '../engine/thread-connection.ts';
import type { RocksDbOperation } from './binding.ts';
import { packagePath } from './machine.ts';

export interface WriterThread {
  /**
   * Writes one batch. The first call starts the thread.
   *
   * @returns false if no thread can be started, as without `--allow-worker`; nothing was written
   * @throws the error of RocksDB
   * @throws WAL_FAILED the thread died, and the batch may have been written
   */
  tryWrite(operations: readonly RocksDbOperation[], sync: boolean): Promise<boolean>;
  /** Resolves when the thread has ended, after the batches that it was given. */
  close(): Promise<void>;
}

type Request =
  { readonly operations: readonly RocksDbOperation[]; readonly sync: boolean } | 'start' | 'end';
/** Undefined, or the error as plain data. */
type Reply = { readonly message: string; readonly code: string | undefined } | undefined;
type Connection = ThreadConnection<Request, Reply>;

/** A text, because a bundle would lack a file. It never closes the store, which it does not own. */
const program = `
const { parentPort, workerData } = require('node:worker_threads');
const { RocksLevel } = require(workerData.path);
const options = { keyEncoding: 'buffer', valueEncoding: 'buffer', createIfMissing: false };
const store = new RocksLevel(workerData.address, options);

async function write({ operations, sync }) {
  const batch = store.batch();
  for (const { key, value } of operations) {
    if (value === undefined) batch.del(key);
    else batch.put(key, value);
  }
  await batch.write({ sync });
}

async function answer(request) {
  try {
    if (typeof request === 'object') await write(request);
    parentPort.postMessage(undefined);
  } catch (error) {
    const { message, code } = error.cause ?? error;
    parentPort.postMessage({ message, code });
  }
  if (request === 'end') parentPort.close();
}

let last = store.open();
parentPort.on('message', (request) => (last = last.then(() => answer(request))));`;

/** @param address of a store that stays open until `close` has resolved; without it, no thread */
export function writerThread(address: bigint | undefined): WriterThread {
  let starting: Promise<Connection | undefined> | undefined;
  let closing: Promise<void> | undefined;

  async function end(): Promise<void> {
    // The death of the thread has failed its batch, and is no reason to leave the store open.
    await Promise.allSettled([(await starting)?.close('end')]);
  }

  return {
    async tryWrite(operations, sync) {
      assert(closing === undefined, 'a closed store takes no batch');
      if (address === undefined) return false;
      starting ??= tryStart(address);
      const connection = await starting;
      if (connection === undefined) return false;
      const buffer = new ArrayBuffer(bytesOf(operations));
      const request = { operations: copiedInto(buffer, operations), sync };
      const failure = await connection.request(request, [buffer]);
      if (failure !== undefined) throw Object.assign(new Error(failure.message), failure);
      return true;
    },
    close() {
      closing ??= end();
      return closing;
    },
  };
}

/** The size of the keys and values. */
export function bytesOf(operations: readonly RocksDbOperation[]): number {
  let bytes = 0;
  for (const { key, value } of operations) bytes += key.byteLength + (value?.byteLength ?? 0);
  return bytes;
}

async function tryStart(address: bigint): Promise<Connection | undefined> {
  try {
    const workerData = { path: packagePath(), address };
    // Some flags of this process, such as `--input-type`, would prevent the worker from starting.
    const options = { eval: true, execArgv: [], name: 'kommander rocksdb', workerData };
    const connection: Connection = connectThread(new Worker(program, options));
    await connection.request('start');
    return connection;
  } catch {
    // Whatever the reason, the store still works on its own thread, which reports the blocked time.
    return undefined;
  }
}

/** A view is sent with its whole buffer, which may be far larger. So the bytes get a new one. */
function copiedInto(
  buffer: ArrayBuffer,
  operations: readonly RocksDbOperation[],
): RocksDbOperation[] {
  let at = 0;
  const copy = (bytes: Uint8Array): Uint8Array => {
    const view = new Uint8Array(buffer, at, bytes.byteLength);
    view.set(bytes);
    at += bytes.byteLength;
    return view;
  };
  return operations.map(({ key, value }) => ({ key: copy(key), value: value && copy(value) }));
}
