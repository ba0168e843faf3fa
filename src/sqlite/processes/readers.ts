// The pool of readers: child processes that read databases for slow queries and for administrators'
// SQL. Callers wait for a reader in queues, one for each query of a service (by its name) and one
// for all administrators. The queues take turns, so that no query can starve the others. All nodes
// of a process share the pool, because they share its processors.

import { KommanderError } from '../../base/errors.ts';
import type { Timer } from '../../ports/clock.ts';
import { systemClock } from '../../time/system-clock.ts';
import { readerProgram } from '../generated/programs.ts';
import { SqlProcess } from './sql-process.ts';

export const readerLimits = {
  countMax: 4,
  residentBytesMax: 1_073_741_824,
  /** How many callers of one query may wait. */
  waitingCountMax: 10_000,
  /**
   * A query whose last call has kept its reader longer than this never gets the last free reader.
   */
  briefMs: 250,
  /** For so long a process waits for further work. */
  idleMs: 30_000,
};

/** The callers that share a queue and its name: those of one query, or all administrators. */
interface CallerQueue {
  /** The oldest first. Each function gives its caller a reader. */
  readonly waiting: Set<() => void>;
  runningCount: number;
  isSlow: boolean;
}

class Readers {
  /**
   * In the order of their next turns. The names come from the code, so there are few, and none is
   * removed.
   */
  readonly #queues = new Map<string, CallerQueue>();
  /** The most recently used reader is at the end. */
  readonly #idleReaders: { readonly reader: SqlProcess; readonly timer: Timer }[] = [];
  #runningCount = 0;

  /** The readers that are lent. */
  get runningCount(): number {
    return this.#runningCount;
  }

  /** The callers of a name that have a reader, or wait for one. */
  countOf(name: string): number {
    const queue = this.#queues.get(name);
    return queue === undefined ? 0 : queue.runningCount + queue.waiting.size;
  }

  /** Whether the last caller of a name has kept its reader for long. */
  isSlow(name: string): boolean {
    return this.#queues.get(name)?.isSlow ?? false;
  }

  /**
   * Lends a reader to `use`, which must close the reader's database, or end the reader.
   * @throws QUEUE_FULL, ProcessFailure, the reason of the signal, and what `use` throws
   */
  async withReader<Result>(
    name: string,
    signal: AbortSignal,
    use: (reader: SqlProcess) => Promise<Result>,
  ): Promise<Result> {
    const queue = this.#queues.get(name) ?? { waiting: new Set(), runningCount: 0, isSlow: false };
    this.#queues.set(name, queue);
    await this.#awaitTurn(queue, signal);
    const beganMs = systemClock.monotonicMs();
    let reader: SqlProcess | undefined;
    try {
      signal.throwIfAborted();
      reader = this.#take();
      return await use(reader);
    } finally {
      const isSlow = systemClock.monotonicMs() - beganMs > readerLimits.briefMs;
      // An aborted call may have been quick only because it was aborted, so it keeps the flag.
      queue.isSlow = isSlow || (queue.isSlow && signal.aborted);
      if (reader?.isAlive === true) this.#addIdle(reader);
      else await reader?.end();
      queue.runningCount -= 1;
      this.#runningCount -= 1;
      this.#assignReaders();
    }
  }

  #awaitTurn({ waiting }: CallerQueue, signal: AbortSignal): Promise<void> {
    signal.throwIfAborted();
    const { waitingCountMax: callsMax } = readerLimits;
    if (waiting.size >= callsMax)
      throw new KommanderError(`${callsMax} such calls wait for a reader; try again later`, {
        code: 'QUEUE_FULL',
        details: { callsMax },
      });
    return new Promise((resolve, reject) => {
      const grantReader = (): void => {
        signal.removeEventListener('abort', leaveQueue);
        resolve();
      };
      const leaveQueue = (): void => {
        waiting.delete(grantReader);
        reject(signal.reason as Error);
      };
      signal.addEventListener('abort', leaveQueue);
      waiting.add(grantReader);
      this.#assignReaders();
    });
  }

  /**
   * Gives free readers to the queues, round-robin. The last reader is reserved for a quick query
   * that has no reader yet, so that such a query never waits behind slow ones.
   */
  #assignReaders(): void {
    while (this.#runningCount < readerLimits.countMax) {
      const isLast = this.#runningCount > 0 && this.#runningCount === readerLimits.countMax - 1;
      const [name, queue] =
        [...this.#queues].find(
          ([, { waiting, runningCount, isSlow }]) =>
            waiting.size > 0 && !(isLast && (isSlow || runningCount > 0)),
        ) ?? [];
      const [grantReader] = queue?.waiting ?? [];
      if (name === undefined || queue === undefined || grantReader === undefined) return;
      queue.waiting.delete(grantReader);
      queue.runningCount += 1;
      this.#runningCount += 1;
      this.#queues.delete(name);
      this.#queues.set(name, queue);
      grantReader();
    }
  }

  #take(): SqlProcess {
    for (let idle = this.#idleReaders.pop(); idle !== undefined; idle = this.#idleReaders.pop()) {
      idle.timer.cancel();
      if (idle.reader.isAlive) return idle.reader;
    }
    return new SqlProcess(readerProgram, readerLimits.residentBytesMax);
  }

  #addIdle(reader: SqlProcess): void {
    const timer = systemClock.setTimer(readerLimits.idleMs, () => {
      this.#idleReaders.splice(this.#idleReaders.indexOf(idle), 1);
      void reader.end();
    });
    const idle = { reader, timer };
    this.#idleReaders.push(idle);
  }

  /** Ends the processes that have no work. */
  async endIdle(): Promise<void> {
    const all = this.#idleReaders.splice(0);
    for (const { timer } of all) timer.cancel();
    await Promise.all(all.map(({ reader }) => reader.end()));
  }
}

/** The readers of this process. */
export const readers: Readers = new Readers();

/** How often `withPeriodicCheck` calls its `check`. */
const checkMs = 100;

/**
 * Runs `work` with a signal that fires with whatever `check` throws. `check` returns the
 * milliseconds that are left. It is called every `checkMs`, and when that time has run out.
 */
export async function withPeriodicCheck<Result>(
  check: () => number,
  work: (signal: AbortSignal) => Promise<Result>,
  outer?: AbortSignal,
): Promise<Result> {
  const stop = new AbortController();
  let timer: Timer | undefined;
  const runCheck = (): void => {
    timer?.cancel();
    try {
      outer?.throwIfAborted();
      timer = systemClock.setTimer(Math.max(0, Math.min(checkMs, check())), runCheck);
    } catch (error) {
      stop.abort(error);
    }
  };
  outer?.addEventListener('abort', runCheck);
  runCheck();
  try {
    return await work(stop.signal);
  } finally {
    timer?.cancel();
    outer?.removeEventListener('abort', runCheck);
  }
}
