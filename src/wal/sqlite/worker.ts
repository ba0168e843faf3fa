// The worker thread of one SQLite log store. It is needed because `node:sqlite` blocks its thread
// during a sync. Requests are handled one by one. A checkpoint runs after the write that made it
// necessary was answered, and the next request waits for it.

import { parentPort } from 'node:worker_threads';
import { must, unreachable } from '../../base/assert.ts';
import { isKommanderError } from '../../base/errors.ts';
import { unpackOperations } from './operations.ts';
import {
  errorOf,
  type OpenedSqliteStore,
  type PlainError,
  plainError,
  type SqliteReply,
  type SqliteRequest,
} from './protocol.ts';
import { checkNothingLost } from './recovery.ts';
import { readBatchMark, scanSqlite } from './scan.ts';
import {
  checkpoint,
  closeDatabase,
  isCheckpointDue,
  markUsed,
  openDatabase,
  readRuns,
  type SqliteStore,
  writeOperations,
} from './store.ts';

const port = must(parentPort ?? undefined, 'this file is the program of a worker thread');
let store: SqliteStore | undefined;
/**
 * Why the store can no longer be written. Later requests fail, even if they were sent before the
 * engine learned of the failure.
 */
let failure: PlainError | undefined;
/** The last request. The next one waits for it, because opening a store is asynchronous. */
let last: Promise<void> = Promise.resolve();

port.on('message', (request: SqliteRequest) => {
  last = last.then(() => answer(request));
});

async function answer(request: SqliteRequest): Promise<void> {
  try {
    await carryOut(request);
  } catch (error) {
    const plain = plainError(error);
    if (request.verb === 'write' && plain.code !== 'DISK_FULL') failure ??= plain;
    send({ error: plain });
  }
  if (request.verb === 'write' && failure === undefined) checkpointIfDue();
  if (request.verb === 'close') port.close();
}

async function carryOut(request: SqliteRequest): Promise<void> {
  switch (request.verb) {
    case 'open':
      send({ result: await open(request.path) });
      return;
    case 'write':
      if (failure !== undefined) throw errorOf(failure);
      writeOperations(opened(), unpackOperations(request.operations), request.sync);
      send({ result: undefined });
      return;
    case 'read': {
      const runs = readRuns(opened(), request);
      send({ result: runs }, buffersOf(runs));
      return;
    }
    case 'close':
      if (store !== undefined) closeDatabase(store);
      send({ result: undefined });
      return;
    default:
      unreachable(request);
  }
}

async function open(path: string): Promise<OpenedSqliteStore> {
  const database = await openDatabase(path);
  try {
    const mark = readBatchMark(database);
    // This check must come first: if any other check fails, the store is closed, and SQLite removes
    // the journal.
    await checkNothingLost(path, mark);
    const scanned = scanSqlite(database);
    // A killed process may have left unsynced data. From now on that data must survive a power
    // loss.
    checkpoint(database);
    markUsed(database);
    store = database;
    return { ...scanned, mark };
  } catch (error) {
    closeDatabase(database);
    throw error;
  }
}

function opened(): SqliteStore {
  return must(store, 'the store is opened first');
}

function checkpointIfDue(): void {
  try {
    if (store !== undefined && isCheckpointDue(store)) checkpoint(store);
  } catch (error) {
    // If there is no space, the checkpoint is tried again before the next batch, which is refused
    // if that attempt fails too.
    if (isKommanderError(error, 'DISK_FULL')) return;
    failure = plainError(error);
    send({ notice: failure });
  }
}

function send(reply: SqliteReply, transfer: ArrayBuffer[] = []): void {
  port.postMessage(reply, transfer);
}

function buffersOf(runs: readonly (Uint8Array | undefined)[]): ArrayBuffer[] {
  return runs.flatMap((run) => (run === undefined ? [] : [run.buffer as ArrayBuffer]));
}
