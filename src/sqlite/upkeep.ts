// Background maintenance of one open database: it checks the files, sizes the page cache, scans the
// tables for damage, and returns the space of deleted rows to the file system. `log` here is
// SQLite's write-ahead log, and not the Raft log.

import { nextTurn } from '../base/sleep.ts';
import type { Clock, Timer } from '../ports/clock.ts';
import type { StoreHome } from '../services/instance.ts';
import { checkPages, diskForFullRead } from './copies.ts';
import { type Health, isDamage, isFull } from './health.ts';
import type { OpenDatabase } from './open-database.ts';
import { cacheKibFor, cacheLimits } from './page-cache.ts';
import { rewriteFile } from './rewrite.ts';

export const upkeepLimits = {
  tickMs: 1_000,
  /**
   * The wait before the first scan of a database. One millisecond is added for every
   * `scanBytesPerMs` of its size.
   */
  firstScanMs: 5_000,
  scanBytesPerMs: 10_000,
  /** Between the end of a database's scan and its next one. */
  scanPauseMs: 60_000,
  /** After a scan, all scans of the node pause for this many times its duration. */
  scanRestFactor: 100,
  /**
   * Free pages are given back when they are at least this many, and an eighth of the file. A
   * database that must be rewritten for that waits until they are a quarter.
   */
  freePagesMin: 256,
  /** The free pages that one turn of the event loop gives back. */
  pagesPerTurn: 128,
  /**
   * A database without auto-vacuum can shrink only by a rewrite, during which its entries wait. If
   * its rows have more bytes than this, that is left to the next start.
   */
  rewriteBytesMax: 67_108_864,
  /** For how long a database is reported as reopened after its write-ahead log was deleted. */
  reopenedMs: 600_000,
};

/** What the databases of one node share. None of them begins a scan before `scanDueMs`. */
type Home = Pick<StoreHome, 'clock' | 'scanDueMs'> & Partial<Pick<StoreHome, 'stores'>>;

export class Upkeep {
  readonly #database: Pick<OpenDatabase, 'connection' | 'log' | 'checkpoints' | 'files'>;
  readonly #health: Health;
  readonly #home: Home;
  readonly #clock: Clock;
  readonly #openedMs: number;
  #timer: Timer | undefined;
  #scanDueMs: number;
  /** The tables that the present scan has yet to read. */
  #unscannedTables: string[] = [];
  #shrinking: Promise<void> | undefined;
  #shrinkDueMs = 0;

  /** A temporary database gets no timer. */
  constructor(database: OpenDatabase, health: Health, home: Home) {
    const { clock } = home;
    const { firstScanMs, scanBytesPerMs, tickMs } = upkeepLimits;
    this.#database = database;
    this.#health = health;
    this.#home = home;
    this.#clock = clock;
    this.#openedMs = clock.monotonicMs();
    this.#scanDueMs = this.#openedMs + firstScanMs + database.log.fileBytes() / scanBytesPerMs;
    // A database gets a larger cache only at a later timer tick, when the databases that were
    // opened with it are counted.
    database.connection.setCache(Math.min(cacheLimits.usualKib, this.#cacheKib()));
    if (database.files.isKept) this.#timer = clock.setTimer(tickMs, () => this.#tick());
  }

  close(): void {
    this.#timer?.cancel();
  }

  /**
   * Begins to give free pages back, if there are many.
   *
   * @param bytesMax the largest database that may be rewritten for that
   * @returns a promise, which never rejects, while a database is being rewritten
   */
  shrink(bytesMax: number = upkeepLimits.rewriteBytesMax): Promise<void> | undefined {
    const { connection, log, checkpoints } = this.#database;
    if (this.#shrinking !== undefined || connection.failure !== undefined) return undefined;
    const freeCount = log.pragma('freelist_count');
    if (freeCount < upkeepLimits.freePagesMin) return undefined;
    if (this.#health.isDamaged || this.#clock.monotonicMs() < this.#shrinkDueMs) return undefined;
    const freeShare = freeCount / log.pragma('page_count');
    const hasAutoVacuum = log.pragma('auto_vacuum') > 0;
    if (hasAutoVacuum ? freeShare < 1 / 8 : freeShare < 1 / 4 || log.usedBytes() > bytesMax)
      return undefined;
    this.#shrinking = (hasAutoVacuum ? this.#releaseFreePages() : rewriteFile(log))
      .then(
        () => void checkpoints.run(),
        (error: unknown) => {
          this.#shrinkDueMs = this.#clock.monotonicMs() + upkeepLimits.scanPauseMs;
          this.#noteError(error);
        },
      )
      .finally(() => {
        this.#shrinking = undefined;
      });
    return hasAutoVacuum ? undefined : this.#shrinking;
  }

  #cacheKib(): number {
    return cacheKibFor(Math.max(1, this.#home.stores?.size ?? 1));
  }

  #tick(): void {
    const { connection, log, checkpoints } = this.#database;
    if (connection.failure !== undefined) return;
    this.#timer = this.#clock.setTimer(upkeepLimits.tickMs, () => this.#tick());
    const nowMs = this.#clock.monotonicMs();
    // Checks that no other program has deleted the database's files.
    if (!log.isAttached(true)) return;
    if (nowMs - this.#openedMs >= upkeepLimits.reopenedMs) this.#health.end('reopened');
    try {
      if (!connection.isMovingRows) connection.setCache(this.#cacheKib());
    } catch (error) {
      this.#noteError(error);
    }
    checkpoints.runIfLong();
    const dueMs = Math.max(this.#scanDueMs, this.#home.scanDueMs ?? 0);
    if (nowMs >= dueMs && !this.#health.isDamaged) void this.#scan(nowMs);
  }

  /**
   * Checks the next tables for damage. It reads one table at a time, because no checkpoint of the
   * write-ahead log can end while a table is being read. It stops once its work has earned a rest
   * of `tickMs` (see `scanRestFactor`), and a later call continues with the remaining tables.
   */
  async #scan(sinceMs: number): Promise<void> {
    const { connection, log, files } = this.#database;
    const { scanRestFactor, scanPauseMs, tickMs } = upkeepLimits;
    const restMs = (): number => scanRestFactor * (this.#clock.monotonicMs() - sinceMs);
    this.#home.scanDueMs = Number.POSITIVE_INFINITY;
    try {
      if (this.#unscannedTables.length === 0) {
        const sql = "SELECT name FROM sqlite_schema WHERE type = 'table' AND rootpage > 0";
        const rows = connection.prepareInternal(sql).all();
        this.#unscannedTables = ['sqlite_schema', ...rows.map(({ name }) => name as string)];
      }
      do {
        const table = this.#unscannedTables.pop();
        await log.runRead(() => checkPages(diskForFullRead(files).scan, files.path, table));
      } while (this.#unscannedTables.length > 0 && restMs() < tickMs);
    } catch (error) {
      this.#noteError(error);
    }
    const nowMs = this.#clock.monotonicMs();
    this.#home.scanDueMs = nowMs + restMs();
    if (this.#unscannedTables.length === 0) this.#scanDueMs = nowMs + scanPauseMs;
  }

  async #releaseFreePages(): Promise<void> {
    const { connection, log, checkpoints } = this.#database;
    for (;;) {
      await nextTurn(this.#clock);
      // While the applying of entries is paused, this write must wait too.
      while (log.writePause !== undefined) await log.writePause;
      connection.check();
      log.commitEntries();
      // An open transaction is that of a split or merge, which calls `shrink` again when it ends.
      if (connection.raw.isTransaction || log.pragma('freelist_count') === 0) return;
      connection.raw.exec(`PRAGMA incremental_vacuum(${upkeepLimits.pagesPerTurn})`);
      checkpoints.noteCommit();
    }
  }

  /** Nothing depends on this work, so after any error but damage it is only tried again later. */
  #noteError(error: unknown): void {
    const { connection, files, log } = this.#database;
    if (connection.failure !== undefined || !log.isAttached()) return;
    if (!isFull(error, files) && isDamage(error)) this.#health.begin('damaged', files, error);
  }
}
