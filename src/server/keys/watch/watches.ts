// The open watches of a server, each a stream of the changes of keys to one HTTP client (its
// reader). This file limits their number, sends their keep-alives and ends them. `watcher.ts`
// produces the events of each, and one `ChangeSource` fetches the changes for all. The source and
// the timer exist only while a watch is open.

import { isKommanderError, KommanderError } from '../../../base/errors.ts';
import type { Clock, KommanderNode, Timer } from '../../../index.ts';
import { controlEvent, failureEvent } from './events.ts';
import { handoversMax } from './history.ts';
import { firstRevision, parseRevision, revisionGone } from './revision.ts';
import { ChangeSource } from './source.ts';
import { addRange, checkKept, eventsOf, idOf, skipToPresent, type Watcher } from './watcher.ts';

export const keepAliveMs = 5_000;

export interface WatchRequest {
  readonly prefix: string;
  /** The revision (the cursor of an earlier watch) to resume from. Undefined: the present. */
  readonly from: string | undefined;
  /** Begin with the present keys. Only without `from`. */
  readonly isListing: boolean;
  /** The address of the reader. At the limit, addresses get equal shares of the watches. */
  readonly address?: string;
  /** Fires when the reader is gone. */
  readonly signal: AbortSignal;
  /** Throws if the reader may no longer read. Called before every chunk of the stream. */
  readonly authorize: () => void | Promise<void>;
}

export class Watches {
  readonly #node: KommanderNode;
  readonly #clock: Clock;
  readonly #watchesMax: number;
  /** The open watchers with their addresses, the oldest first. */
  readonly #watchers = new Map<Watcher, string>();
  #source: ChangeSource | undefined;
  #timer: Timer | undefined;

  constructor(node: KommanderNode, clock: Clock, watchesMax: number) {
    this.#node = node;
    this.#clock = clock;
    this.#watchesMax = watchesMax;
  }

  /**
   * Begins a watch. Errors after that are its last event.
   *
   * @throws INVALID_ARGUMENT, REVISION_GONE, QUEUE_FULL, and as a read
   */
  async open(request: WatchRequest): Promise<AsyncGenerator<Uint8Array>> {
    const watcher = this.#add(request);
    const leave = (): void => {
      end(watcher, new KommanderError('the reader is gone', { code: 'ABORTED' }));
      this.#remove(watcher);
    };
    request.signal.addEventListener('abort', leave);
    if (request.signal.aborted) leave();
    try {
      await (request.from === undefined ? skipToPresent(watcher) : checkKept(watcher));
    } catch (error) {
      leave();
      throw error;
    }
    return this.#streamOf(watcher, request);
  }

  /** Ends the open watches with SERVER_CLOSING. */
  close(): void {
    const message = 'the server is shutting down; continue on another node';
    this.#endAll(new KommanderError(message, { code: 'SERVER_CLOSING' }));
  }

  #add({ prefix, from, address = '' }: WatchRequest): Watcher {
    const issuer = this.#node.status({ limit: 0 });
    const revision = from === undefined ? firstRevision() : parseRevision(from, issuer);
    // A revision is a list of ranges of key hashes, each with a version. The client supplies it,
    // and each range costs a query, so their number is bounded. In a genuine revision, a range ends
    // only where a partition ends now or did before a merge, and a node remembers only
    // `handoversMax` splits and merges.
    if (revision.length > 2 * this.#node.partitionIds().length + handoversMax)
      throw revisionGone('too many partitions were merged since');
    if (this.#watchers.size >= this.#watchesMax) this.#evictOne(address);
    this.#source ??= this.#start();
    const watcher: Watcher = {
      ...{ source: this.#source, issuer, prefix, revision, dueRanges: new Map() },
      ...{ isReady: false, isProgressDue: false, stopController: new AbortController(), wake() {} },
    };
    this.#watchers.set(watcher, address);
    return watcher;
  }

  /**
   * Ends the newest watch of the address that has the most watches, unless `address` has about as
   * many.
   * @throws QUEUE_FULL
   */
  #evictOne(address: string): void {
    const streamsMax = this.#watchesMax;
    const message = `${streamsMax} watches are open, the maximum; use another node`;
    const full = new KommanderError(message, { code: 'QUEUE_FULL', details: { streamsMax } });
    const byAddress = Map.groupBy(this.#watchers, ([, each]) => each);
    const most = [...byAddress.values()].reduce((a, b) => (a.length >= b.length ? a : b));
    const [newest] = most.at(-1) ?? [];
    if (newest === undefined || most.length <= (byAddress.get(address)?.length ?? 0) + 1)
      throw full;
    end(newest, full);
    this.#remove(newest);
  }

  #remove(watcher: Watcher): void {
    if (!this.#watchers.delete(watcher) || this.#watchers.size > 0) return;
    this.#timer?.cancel();
    this.#source?.close();
    this.#source = undefined;
  }

  #start(): ChangeSource {
    this.#keepAlive();
    return new ChangeSource({
      node: this.#node,
      clock: this.#clock,
      onChange: (range) => {
        for (const watcher of this.#watchers.keys()) {
          addRange(watcher.dueRanges, range);
          watcher.wake();
        }
      },
      onFailure: (error) => this.#endAll(error),
    });
  }

  #keepAlive(): void {
    for (const watcher of this.#watchers.keys()) {
      watcher.isProgressDue = true;
      watcher.wake();
    }
    this.#timer = this.#clock.setTimer(keepAliveMs, () => this.#keepAlive());
  }

  #endAll(reason: unknown): void {
    for (const watcher of this.#watchers.keys()) end(watcher, reason);
  }

  async *#streamOf(watcher: Watcher, request: WatchRequest): AsyncGenerator<Uint8Array> {
    // After an error, the stream ends with the watcher's revision, from which the reader resumes.
    // But the revision is already past a chunk when that chunk is authorized. If authorization
    // fails, the chunk is withheld, and the revision must be too, or the reader would skip those
    // changes.
    let isWithheld = false;
    try {
      for await (const text of eventsOf(watcher, request.isListing)) {
        isWithheld = text !== '';
        if (isWithheld || watcher.isProgressDue) await request.authorize();
        isWithheld = false;
        if (text !== '') yield Buffer.from(text);
        watcher.stopController.signal.throwIfAborted();
        if (!watcher.isProgressDue) continue;
        watcher.isProgressDue = false;
        yield Buffer.from(controlEvent('progress', idOf(watcher)));
      }
    } catch (error) {
      if (!isKommanderError(error)) throw error;
      const position = isWithheld ? '' : controlEvent('progress', idOf(watcher));
      yield Buffer.from(position + failureEvent(error));
    } finally {
      this.#remove(watcher);
    }
  }
}

function end(watcher: Watcher, reason: unknown): void {
  watcher.stopController.abort(reason);
  watcher.wake();
}
