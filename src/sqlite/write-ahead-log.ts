// SQLite's write-ahead log of an open database. Commits only append to it. Its syncs, and the
// checkpoints that copy it into the database's file, run off the event loop. While there is no
// checkpoint, that file does not change, so a snapshot reads it beside the writes.

import { closeSync, fstatSync, openSync } from 'node:fs';
import type { DatabaseSync } from 'node:sqlite';
import { loadSqlite } from '../wal/directory/node-sqlite.ts';
import type { Connection } from './connection.ts';
import { type Files, piecesOf, removeScratch, scratchPieces, syncNames } from './files.ts';

export const walLimits = {
  /** A checkpoint begins when the log has grown by this much. */
  usualBytes: 8_388_608,
  /** Beyond this, entries wait for the checkpoint, and so for a snapshot that delays it. */
  bytesMax: 1_073_741_824,
};

/** The passes of a checkpoint that run beside the writes, until one has copied few pages. */
const passesMax = 8;
const fewPages = 512;

/** The settings of every connection that writes to the log. */
export function walSettings({ isKept }: Files): string[] {
  return [
    'PRAGMA busy_timeout = 1000',
    // In this mode SQLite syncs only in checkpoints, and when the log begins anew.
    `PRAGMA synchronous = ${isKept ? 'NORMAL' : 'OFF'}`,
    `PRAGMA journal_size_limit = ${walLimits.usualBytes}`,
    'PRAGMA wal_autocheckpoint = 0',
  ];
}

export class WriteAheadLog {
  /** Set while the connection must not write. It never rejects. */
  hold: Promise<unknown> | undefined;
  readonly #files: Files;
  readonly #connection: Connection;
  /** Stays open with the connection: closing it would end this process's locks on the file. */
  readonly #file: number;
  readonly #log: number;
  /** Its transaction keeps SQLite from going past the present end of the log. */
  #reader: DatabaseSync | undefined;
  #lastTurn: Promise<unknown> = Promise.resolve();
  #checkpointing: Promise<unknown> | undefined;
  #dueBytes: number = walLimits.usualBytes;
  #commitCount = 0;
  #areNamesSynced = false;
  readonly #running = new Set<Promise<unknown>>();

  constructor(files: Files, connection: Connection) {
    this.#files = files;
    this.#connection = connection;
    this.#log = openSync(`${files.path}-wal`, 'r+');
    this.#file = openSync(files.path, 'r+');
  }

  /** Begins a checkpoint if one is due. */
  noteCommit(): void {
    this.#commitCount += 1;
    const { size } = fstatSync(this.#log);
    if (size <= this.#dueBytes) return;
    this.#checkpointing ??= this.exclusively(() => this.#checkpoint())
      .catch((error: unknown) => this.#connection.fail(error))
      .finally(() => {
        this.#checkpointing = undefined;
        this.hold = undefined;
      });
    if (size > walLimits.bytesMax) this.hold = this.#checkpointing;
  }

  /** Makes all commits so far durable. A failed sync is never tried again. */
  async sync(): Promise<void> {
    try {
      await this.#track(() => this.#files.disk.sync(this.#log));
      if (!this.#areNamesSynced) await this.#track(() => syncNames(this.#files));
      this.#areNamesSynced = true;
    } catch (error) {
      throw this.#connection.fail(error);
    }
  }

  /** Runs `work` when no checkpoint or snapshot does. */
  async exclusively<Result>(work: () => Promise<Result>): Promise<Result> {
    const end = await this.#turn();
    return work().finally(end);
  }

  /** The database as a file. The connection must not write before the first piece is there. */
  async *snapshot(): AsyncGenerator<Uint8Array> {
    const end = await this.#turn();
    const { disk, scratchPath } = this.#files;
    let isWhole = true;
    try {
      isWhole = await this.#finishCheckpoint();
      const reader = this.#pin();
      const read: typeof disk.read = (...given) => this.#track(() => disk.read(...given));
      if (isWhole) {
        yield* piecesOf({ read }, this.#file);
        return;
      }
      // Another program reads an older state, which the file must keep. The reader has ours.
      yield new Uint8Array();
      await this.#track(() => loadSqlite().backup(reader, scratchPath));
      yield* scratchPieces(this.#files);
    } finally {
      this.#unpin();
      await (isWhole ? Promise.resolve() : removeScratch(this.#files)).finally(end);
    }
  }

  /** Closes the connection too. */
  async close(): Promise<void> {
    this.#connection.refuse();
    await Promise.allSettled(this.#running);
    this.#reader?.close();
    this.#reader = undefined;
    this.#connection.close();
    closeSync(this.#log);
    closeSync(this.#file);
  }

  async #checkpoint(): Promise<void> {
    let copiedPages = 0;
    for (let pass = 0; pass < passesMax; pass++) {
      const commitCount = this.#commitCount;
      // Without the reader, the next commit could begin the log anew, and sync on the event loop.
      this.#pin();
      const { checkpointed } = await this.#copy([]);
      // SQLite syncs the file only in the pass that reaches the end of the log.
      await this.#track(() => this.#files.disk.sync(this.#file));
      this.#unpin();
      if (commitCount === this.#commitCount || checkpointed - copiedPages <= fewPages) break;
      copiedPages = checkpointed;
    }
    await this.#finishCheckpoint();
  }

  /** Copies the rest while the writes wait. @returns whether the file has all commits */
  async #finishCheckpoint(): Promise<boolean> {
    const { promise: hold, resolve } = Promise.withResolvers<void>();
    try {
      // This write changes nothing, but begins the log anew.
      const { busy, log, checkpointed } = await this.#copy(['PRAGMA user_version = 0'], () => {
        this.hold ??= hold;
      });
      const { size } = fstatSync(this.#log);
      this.#dueBytes = walLimits.usualBytes + (size > walLimits.usualBytes ? size : 0);
      return busy === 0 && log === checkpointed;
    } finally {
      if (this.hold === hold) this.hold = undefined;
      resolve();
    }
  }

  async #copy(
    then: readonly string[],
    onTurn?: () => void,
  ): Promise<Record<'busy' | 'log' | 'checkpointed', number>> {
    const { disk, path } = this.#files;
    const settings = walSettings(this.#files);
    const statements = [...settings, 'PRAGMA wal_checkpoint(PASSIVE)', ...then];
    const rows = await this.#track(() => disk.run(path, statements, onTurn));
    return rows[settings.length] as never;
  }

  #pin(): DatabaseSync {
    this.#connection.check();
    this.#reader ??= new (loadSqlite().DatabaseSync)(this.#files.path);
    this.#reader.exec('PRAGMA busy_timeout = 1000; BEGIN; PRAGMA user_version');
    return this.#reader;
  }

  #unpin(): void {
    if (this.#reader?.isTransaction === true) this.#reader.exec('COMMIT');
  }

  /** @returns the function that ends the turn */
  async #turn(): Promise<() => void> {
    const before = this.#lastTurn;
    const { promise, resolve } = Promise.withResolvers<void>();
    this.#lastTurn = promise;
    await before;
    return resolve;
  }

  /** Keeps the files open until `begin` has settled. */
  async #track<Result>(begin: () => Promise<Result>): Promise<Result> {
    this.#connection.check();
    const work = begin();
    this.#running.add(work);
    const result = await work.finally(() => this.#running.delete(work));
    this.#connection.check();
    return result;
  }
}
