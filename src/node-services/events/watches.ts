// Wakes live queries, and subscriptions of one key, when a command may have affected them. Each of
// them registers an `Interest` in its key, or in all keys. On each node they share one `Watch` for
// each partition, so a write costs nothing for the interests in other keys
// (docs/internals/sessions-and-feeds.md#live-queries).
//
// A replica keeps a short list of the keys of its latest commands, which the watch polls. A replica
// in the same thread also reports each command directly. Some commands concern many interests at
// once, such as all queries without a key. Waking such a whole set is a "sweep", and sweeps are
// rate-limited.

import { KommanderError } from '../../base/errors.ts';
import { partOf } from '../../base/parts.ts';
import { onRejection } from '../../base/thenables.ts';
import type { WaitOptions } from '../../node/shared/index.ts';
import type { Timer } from '../../ports/clock.ts';
import type { LogIndex } from '../../raft/types.ts';
import type { ChangeListener } from '../../services/instance.ts';
import { instanceOf } from '../../services/machine.ts';
import type { Changes } from '../../services/service/changes.ts';
import { CallTime } from '../calls/call-time.ts';
import type { MachineRange } from '../calls/machine-keys.ts';
import type { ServiceAccess } from '../calls/service-access.ts';
import { Alarms } from './alarms.ts';
import { Journals } from './journals.ts';

export const watchTimes = {
  /**
   * The pause between two polls of this node's replica, which also reports each command directly.
   */
  localPauseMs: 250,
  /** The pause between two polls of another node. */
  remotePauseMs: 20,
  /**
   * An idle partition is polled this often, because a replica can come under suspicion of
   * divergence without any new entry.
   */
  idleMs: 5_000,
  /**
   * A sweep wakes a whole set of queries. This is the pause after it, per woken query, so that
   * sweeps take a few percent of the time.
   */
  sweepPauseMs: 2,
  /** A sweep of at most this many queries needs no pause. */
  freeCount: 16,
  /**
   * A query with a key may still read other keys, by a loop or in SQL, and a command that is no
   * transaction may change them. Such a live query would stay out of date. As a safety net, the
   * queries of all keys are swept this long after any command, plus five sweep pauses for each
   * query.
   */
  distrustMs: 30_000,
} as const;

/**
 * A listener that is called once, at the first change after the watch has begun. The call may also
 * come although nothing has changed.
 */
export interface Interest {
  /** Undefined for a query that may read any key. */
  readonly key: string | undefined;
  /** Only the key's own commands count, as for its records in the journal. */
  readonly isExact: boolean;
  /** Called while a command is applied, so it must not read the state. */
  readonly onChange: () => void;
}

export interface Watching {
  /**
   * Waits until the watches have begun. A linearizable read after that sees every change that they
   * will not report.
   *
   * @throws the errors of a read
   */
  readonly whenStarted: (limits: WaitOptions) => Promise<unknown> | undefined;
  readonly watches: readonly Watch[];
  readonly cancel: () => void;
}

/** Wakes a whole set of queries at once, and pauses in between for longer the larger the set is. */
interface Sweep {
  readonly interests: Set<Interest>;
  quietUntilMs: number;
  timer: Timer | undefined;
}

/** The watches of one service on one node, by partition and version of its range. */
const newWatches = (): Map<string, Watch> => new Map();
let logCount = 0;

/** The machine's partitions must exist. */
export function watchFor(access: ServiceAccess, { key, isExact, onChange }: Interest): Watching {
  const openWatches = partOf(access, newWatches);
  const hash = key === undefined ? undefined : access.keys.hashOf(key);
  const watches = access.keys
    .ranges()
    .filter(({ fromHash, endHash }) => hash === undefined || (fromHash <= hash && hash < endHash))
    .map((range) => {
      const name = `${range.partitionId} ${range.rangeVersion}`;
      const watch =
        openWatches.get(name) ?? new Watch(access, range, () => openWatches.delete(name));
      openWatches.set(name, watch);
      return watch;
    });
  const interest: Interest = {
    key,
    isExact,
    onChange() {
      for (const watch of watches) watch.delete(interest);
      onChange();
    },
  };
  for (const watch of watches) watch.add(interest);
  return {
    whenStarted(limits) {
      if (watches.every(({ hasBegun }) => hasBegun)) return undefined;
      const all = Promise.all(watches.map(({ begun }) => begun));
      return new CallTime(access.owner.timing, limits).waitFor(all, () => noAnswer(watches));
    },
    watches,
    cancel() {
      for (const watch of watches) if (watch.delete(interest)) watch.endIfUnused();
    },
  };
}

/**
 * Follows the commands of one range. Whenever it cannot tell what has changed, it wakes everybody
 * and ends: after a split, a merge, a restore or a failure, or when another replica answers.
 */
export class Watch implements ChangeListener {
  readonly begun: Promise<void>;
  hasBegun = false;
  readonly range: MachineRange;
  /** The changes that were reported are at or below this index. */
  index: LogIndex = 0;
  /**
   * A position in the partition's journal of events. The commands that have emitted the events up
   * to there were reported.
   */
  position = 0;
  /**
   * As `position`, but including what this node's replica has reported directly. Valid only while
   * the range is the same.
   */
  localPosition = 0;
  readonly #access: ServiceAccess;
  readonly #onEnd: () => void;
  readonly #stopController = new AbortController();
  readonly #byKey = new Map<string, Set<Interest>>();
  /** The queries without a key, which any command concerns. */
  readonly #keylessQueries = newSweep(new Set());
  /** The queries with a key, for a command that may change any key. */
  readonly #keyedQueries = newSweep(new Set());
  /** The same queries, long after any other command: see `distrustMs`. */
  readonly #safetySweep = newSweep(this.#keyedQueries.interests);
  #wokenAtMs = -Infinity;

  constructor(access: ServiceAccess, range: MachineRange, onEnd: () => void) {
    this.range = range;
    this.#access = access;
    this.#onEnd = onEnd;
    const { promise, resolve, reject } = Promise.withResolvers<void>();
    this.begun = promise;
    onRejection(promise, () => {});
    // After an error, the woken queries read for themselves, and so hit the error if it lasts.
    void this.#pollChanges(resolve)
      .then(resolve, (error: unknown) =>
        this.#stopController.signal.aborted ? resolve() : reject(error),
      )
      .then(() => this.onLoss());
  }

  add(interest: Interest): void {
    const { key, isExact } = interest;
    if (key === undefined) this.#keylessQueries.interests.add(interest);
    else this.#byKey.set(key, (this.#byKey.get(key) ?? new Set()).add(interest));
    if (key !== undefined && !isExact) this.#keyedQueries.interests.add(interest);
  }

  /** @returns whether the watch had this interest */
  delete(interest: Interest): boolean {
    const { key } = interest;
    if (key === undefined) return this.#keylessQueries.interests.delete(interest);
    const ofKey = this.#byKey.get(key);
    if (!ofKey?.delete(interest)) return false;
    if (ofKey.size === 0) this.#byKey.delete(key);
    this.#keyedQueries.interests.delete(interest);
    return true;
  }

  endIfUnused(): void {
    if (this.#byKey.size + this.#keylessQueries.interests.size === 0) this.onLoss();
  }

  onProgress(index: LogIndex, position: number): void {
    this.index = Math.max(this.index, index);
    this.localPosition = Math.max(this.localPosition, position);
  }

  /** @param isWide other keys than `key` may have changed too */
  onChange(key: string, isWide: boolean): void {
    const ofKey = this.#byKey.get(key);
    if (ofKey !== undefined) this.#wake(ofKey);
    this.#sweep(this.#keylessQueries, 0);
    if (isWide) this.#sweep(this.#keyedQueries, 0);
    else {
      const { distrustMs, sweepPauseMs } = watchTimes;
      this.#sweep(
        this.#safetySweep,
        distrustMs + 5 * sweepPauseMs * this.#keyedQueries.interests.size,
      );
    }
  }

  /** Ends the watch and wakes all its listeners, because further changes will not be reported. */
  onLoss(): void {
    if (this.#stopController.signal.aborted) return;
    this.#stopController.abort();
    this.#onEnd();
    for (const { timer } of [this.#keylessQueries, this.#keyedQueries, this.#safetySweep])
      timer?.cancel();
    for (const interests of [this.#keylessQueries.interests, ...this.#byKey.values()])
      this.#wake(interests);
  }

  #wake(interests: Set<Interest>): void {
    this.#wokenAtMs = this.#access.owner.timing.clock.monotonicMs();
    for (const { onChange } of interests) onChange();
  }

  #sweep(sweep: Sweep, delayMs: number): void {
    if (sweep.timer !== undefined || sweep.interests.size === 0) return;
    const { clock } = this.#access.owner.timing;
    const run = (): void => {
      const count = Math.max(0, sweep.interests.size - watchTimes.freeCount);
      sweep.timer = undefined;
      sweep.quietUntilMs = clock.monotonicMs() + count * watchTimes.sweepPauseMs;
      this.#wake(sweep.interests);
    };
    const waitMs = Math.max(delayMs, Math.ceil(sweep.quietUntilMs - clock.monotonicMs()));
    if (waitMs > 0) sweep.timer = clock.setTimer(waitMs, run);
    else run();
  }

  /**
   * Polls the built-in query `_changes` for the keys of new commands, and returns as soon as it may
   * have missed one. Each replica has its own list of keys, so two answers fit together only if the
   * list has the same `id`. The request proposes an id, in case the replica has no list yet.
   *
   * A replica in this thread (`instance`) also calls this watch directly, as its listener. If the
   * list is that replica's (`isLocal`), the poll asks for no keys, and only checks that the list is
   * still the same.
   */
  async #pollChanges(onBegun: () => void): Promise<void> {
    const { range } = this;
    const { owner } = this.#access;
    const { signal } = this.#stopController;
    const timeoutMs = owner.timing.attemptMs;
    const journals = new Journals(this.#access, { timeoutMs, signal });
    const instance = instanceOf(owner.machineOf(range.partitionId));
    const alarms = new Alarms(journals, timeoutMs, false);
    const ask = (after: number | undefined, consistency: 'local' | 'linearizable') => {
      const id = `${owner.node.nodeId} ${owner.timeMs()} ${++logCount}`;
      const query = { name: '_changes', input: { id, after } };
      return journals.read<Changes | undefined>(range, query, consistency);
    };
    if (instance !== undefined) instance.listener = this;
    try {
      // Linearizable, or a replica that is cut off would look like a partition without writes.
      let last = await ask(undefined, 'linearizable');
      while (last !== undefined) {
        const { value: previousChanges, index } = last;
        const isLocal =
          previousChanges !== undefined && instance?.changes?.id === previousChanges.id;
        this.position = Math.max(this.position, previousChanges?.position ?? 0);
        this.onProgress(index, this.position);
        this.hasBegun = true;
        onBegun();
        await journals.pause(isLocal ? watchTimes.localPauseMs : watchTimes.remotePauseMs);
        // Waits until the partition has another entry, or for `idleMs`.
        alarms.markDueAfter(range, index);
        alarms.markDueIn(range, watchTimes.idleMs);
        await alarms.next(signal);
        // A query that was woken returns soon, and a new watch would cost it a round trip.
        if (owner.timing.clock.monotonicMs() - this.#wokenAtMs >= watchTimes.idleMs)
          this.endIfUnused();
        last = await ask(isLocal ? undefined : previousChanges?.count, 'local');
        const changes = last?.value;
        if (changes?.keys === undefined || changes.id !== previousChanges?.id) return;
        this.index = Math.max(this.index, last?.index ?? 0);
        for (const key of changes.keys) this.onChange(key, changes.isWide);
      }
    } finally {
      alarms.close();
      if (instance?.listener === this) instance.listener = undefined;
    }
  }
}

function noAnswer(watches: readonly Watch[]): KommanderError {
  const partitionId = watches.find(({ hasBegun }) => !hasBegun)?.range.partitionId ?? 0;
  return new KommanderError(
    `this node cannot confirm the present state of partition ${partitionId}; continue later, or on another node`,
    { code: 'READ_TIMEOUT', details: { partitionId } },
  );
}

function newSweep(interests: Set<Interest>): Sweep {
  return { interests, quietUntilMs: 0, timer: undefined };
}
