// Lets a slow query read one unchanging state of a database while writes continue. Such a session
// has two read transactions: one in a reader (a child process), for the query's slow statements,
// and one in this process, for its quick ones.
//
// Both must see the same commit, but they begin at different moments. So each reads the database's
// summary row, which includes the applied index, and they begin again until the two rows are equal.

import { statSync } from 'node:fs';
import process from 'node:process';
import { deserialize } from 'node:v8';
import { assert } from '../../base/assert.ts';
import { sleep } from '../../base/sleep.ts';
import { systemClock } from '../../time/system-clock.ts';
import { Connection } from '../connection.ts';
import { walLimits } from '../log-limits.ts';
import type { OpenDatabase } from '../open-database.ts';
import { errorOf, stateSql, type Thrown } from '../processes/protocol.ts';
import type { SqlProcess } from '../processes/sql-process.ts';
import { temporaryDirectoryOf } from '../temporary-files.ts';
import { memoryLimits } from './memory.ts';
import type { Fetched, RowRequest } from './replay.ts';

const sessionLimits = {
  /**
   * The longest time for which applying log entries is paused while the reader begins its
   * transaction.
   */
  holdMs: 20,
  /** How long a query that is usually brief waits in `awaitGap`. */
  briefGapMs: 100,
  /** How long even a slow query waits there for the checkpoint. */
  checkpointMs: 1_000,
  /** A process that needs longer to close the database is ended. */
  closeMs: 1_000,
};

/** The interval for polling a condition that has no event. */
const pauseMs = 5;

/** A chunk of a statement's rows. They stay serialized until the heap is known to have space. */
type RowChunk = Pick<Fetched, 'elapsedMs' | 'cpuMs'> &
  (
    | { readonly serialized: Uint8Array; readonly byteCount: number; readonly isLast: boolean }
    | { readonly thrown: Thrown }
  );

/** Keeps the files of a database open while it lives, and so must end before they are closed. */
export class Session {
  readonly connection: Connection;
  readonly #reader: SqlProcess;
  readonly #signal: AbortSignal;
  #isSelecting = false;

  constructor(path: string, reader: SqlProcess, signal: AbortSignal) {
    this.#reader = reader;
    this.#signal = signal;
    this.connection = new Connection(path);
    this.connection.raw.exec('PRAGMA busy_timeout = 1000; PRAGMA query_only = ON');
  }

  /** Opens the file in the reader. @returns the summary row that it sees */
  open(): Promise<unknown> {
    const { path } = this.connection;
    const temporaryDirectory = temporaryDirectoryOf(path) ?? process.env.SQLITE_TMPDIR;
    return this.#summaryAfter({ step: 'open', path, temporaryDirectory });
  }

  /**
   * As `open`, for a database that is being written: begins both transactions at the same commit.
   * It tries until it succeeds or the signal fires.
   *
   * @param choose is called while the replica is in the state of that commit, so that the caller
   *   can pick what must match that state, such as the version of the query's code. Its result is
   *   returned. It returns undefined if that state must not be read
   */
  async begin<Chosen>(database: OpenDatabase, choose: () => Chosen | undefined): Promise<Chosen> {
    const { connection: writer, files, log } = database;
    assert(files.path === this.connection.path, 'a session reads one file');
    let readerSummary = await this.open();
    for (;;) {
      // Commits the open transaction in which the replica applies log entries.
      log.commitEntries();
      // Outside a transaction, what the replica keeps in memory is what the file has.
      const chosen = writer.raw.isTransaction ? undefined : choose();
      if (chosen !== undefined) {
        const localSummary = this.#beginLocally();
        assert(typeof localSummary === 'string', 'every commit has a summary');
        if (localSummary !== readerSummary) readerSummary = await this.#beginInReader(database);
        if (localSummary === readerSummary) return chosen;
      }
      await sleep(systemClock, pauseMs);
      this.#signal.throwIfAborted();
    }
  }

  /**
   * Runs a statement in the reader.
   * @param admit is called before each piece of the rows enters the heap, with the bytes of that
   *   piece and of those before it. It may throw
   */
  async select(
    wanted: RowRequest,
    timeMs: number,
    admit: (pieceBytes: number, earlierBytes: number) => void,
  ): Promise<Fetched> {
    assert(!this.#isSelecting, 'a session runs one statement at a time');
    const { pieceBytes } = memoryLimits;
    const rows: unknown[][] = [];
    const times = { elapsedMs: 0, cpuMs: 0 };
    let request: object = { ...wanted, step: 'select', timeMs, pieceBytes };
    for (let byteCount = 0; ; request = { step: 'more' }) {
      this.#isSelecting = true;
      const piece = await this.#reader.ask<RowChunk>(request, this.#signal);
      this.#isSelecting = false;
      times.elapsedMs += piece.elapsedMs;
      times.cpuMs += piece.cpuMs;
      if ('thrown' in piece) return { thrown: piece.thrown, ...times };
      admit(piece.byteCount, byteCount);
      byteCount += piece.byteCount;
      for (const cells of deserialize(piece.serialized) as unknown[][]) rows.push(cells);
      if (piece.isLast) return { rows, ...times };
      assert(piece.byteCount >= pieceBytes, 'only the last piece is short');
    }
  }

  /** Never rejects. */
  async end(): Promise<void> {
    this.connection.close();
    const reader = this.#reader;
    // A running statement can be interrupted only by killing its process.
    if (this.#isSelecting) return await reader.end();
    const timer = systemClock.setTimer(sessionLimits.closeMs, () => void reader.end());
    await reader.ask({ step: 'close' }).catch(() => reader.end());
    timer.cancel();
  }

  #beginLocally(): unknown {
    const { connection } = this;
    if (connection.raw.isTransaction) connection.step('COMMIT');
    connection.step('BEGIN');
    return connection.prepareInternal(stateSql).get()?.json;
  }

  async #beginInReader({ log }: OpenDatabase): Promise<unknown> {
    const { promise, resolve } = Promise.withResolvers<void>();
    // Pause the applying of entries, so that no commit comes in between. Do not extend an existing
    // pause: overlapping pauses might never end.
    if (log.writePause === undefined) log.pauseWritesUntil(promise);
    const timer = systemClock.setTimer(sessionLimits.holdMs, resolve);
    try {
      return await this.#summaryAfter({ step: 'begin' });
    } finally {
      timer.cancel();
      resolve();
    }
  }

  async #summaryAfter(request: object): Promise<unknown> {
    const answer = await this.#reader.ask<{ state?: string; thrown?: Thrown }>(
      request,
      this.#signal,
    );
    if (answer.thrown !== undefined) throw errorOf(answer.thrown);
    return answer.state;
  }
}

/**
 * Prevents checkpoint starvation. SQLite can reset the write-ahead log only while nobody reads an
 * older state, so overlapping sessions would let it grow without bound. Once it is long, a new
 * session therefore waits for the others to end, and then for a checkpoint. `isRead` tells whether
 * other sessions are open, and `isSlow` whether this query was slow the last time; if it was not,
 * it waits only briefly.
 */
export async function awaitGap(
  { files, checkpoints }: OpenDatabase,
  { isRead, isSlow }: { readonly isRead: () => boolean; readonly isSlow: boolean },
  signal: AbortSignal,
): Promise<void> {
  const bytes = (): number => statSync(`${files.path}-wal`, { throwIfNoEntry: false })?.size ?? 0;
  const endMs = systemClock.monotonicMs() + (isSlow ? Infinity : sessionLimits.briefGapMs);
  const mayWait = (): boolean => bytes() > walLimits.heldBytes && systemClock.monotonicMs() < endMs;
  while (isRead() && mayWait()) {
    await sleep(systemClock, pauseMs);
    signal.throwIfAborted();
  }
  if (!mayWait()) return;
  const waitMs = isSlow ? sessionLimits.checkpointMs : sessionLimits.briefGapMs;
  await Promise.race([checkpoints.run(), sleep(systemClock, waitMs)]);
}
