// Many subscriptions on one node may follow the same events, and each would read every page of the
// journal (a partition's stored events) itself. This file lets those that stand at the same
// position (`place`) share one read of each page.
//
// A `SharedReader` is registered under the name of its position, and moves to the next name with
// every page. For each page, a subscriber looks up the reader at its own position, or creates one.
// So a subscriber that falls behind continues alone, and shares reads again when it reaches the
// position of others.

import type { Spans } from '../../base/hash-spans.ts';
import { partOf } from '../../base/parts.ts';
import type { Wait } from '../../node/shared/index.ts';
import { aborted, waited } from '../../node/shared/index.ts';
import type { JournalRecord } from '../../services/service/store.ts';
import type { ServiceAccess } from '../calls/service-access.ts';
import { contentOf } from './items.ts';
import type { SubscriptionSettings } from './subscribe-options.ts';

/** Where a subscription stands. */
export interface SubscriptionPosition {
  /** Equal for subscriptions that will get the same items, and the same errors. */
  readonly name: string;
  readonly cursor: string;
  /** 1 for the hashes that begin at the oldest record and have not been read yet. */
  readonly unbound: Spans;
}

/** A record for a subscriber, and the cursor that includes it. */
export interface PlacedRecord {
  readonly record: JournalRecord;
  readonly id: string;
  readonly cursor: string;
}

/** The records of one page, and the place after them. */
export interface Step {
  readonly records: readonly PlacedRecord[];
  readonly place: SubscriptionPosition;
}

/**
 * Reads page after page from a place on. While it waits for new records, it gives `onWait` a
 * function that tells how far the cursor has moved meanwhile, and `undefined` when the wait has
 * ended.
 */
export type Steps = (
  place: SubscriptionPosition,
  signal: AbortSignal,
  onWait: (cursorNow: (() => string) | undefined) => void,
) => AsyncGenerator<Step, never>;

/** The shared readers of one service on one node, by the names of their places. */
const newReaders = (): Map<string, SharedReader> => new Map();

export async function* sharedItems(
  access: ServiceAccess,
  { limits: { signal }, onBegun }: Pick<SubscriptionSettings, 'limits' | 'onBegun'>,
  first: SubscriptionPosition,
  steps: Steps,
): AsyncGenerator<object, never> {
  const readers = partOf(access, newReaders);
  let [place, cursor] = [first, first.cursor];
  let currentReader: SharedReader | undefined;
  let isWaiting = false;
  const cursorWhileWaiting = (): string | undefined =>
    isWaiting && currentReader?.name === place.name ? currentReader.cursorNow?.() : undefined;
  onBegun?.(() => cursorWhileWaiting() ?? cursor);
  try {
    for (;;) {
      const existingReader = readers.get(place.name);
      const nextReader = existingReader ?? new SharedReader(readers, place, steps);
      // A reader that nobody was waiting for may hold an error whose cause is long gone. A reader
      // that fails is unregistered, so the subscriber then tries again with another one.
      const mayHaveStaleError =
        existingReader !== undefined && existingReader !== currentReader && !existingReader.isAsked;
      nextReader.retain();
      currentReader?.release();
      currentReader = nextReader;
      let step: Step;
      try {
        isWaiting = true;
        step = await nextReader.next(signal);
      } catch (error) {
        if (mayHaveStaleError && !signal?.aborted) continue;
        throw error;
      }
      isWaiting = false;
      for (const placed of step.records) {
        if (signal?.aborted) throw aborted(signal, false);
        cursor = placed.cursor;
        yield Object.assign(contentOf(placed.record, placed.id), { cursor });
      }
      place = step.place;
      cursor = place.cursor;
    }
  } finally {
    currentReader?.release();
  }
}

/** Reads the next page when a subscriber asks, and gives it to all who have asked by then. */
class SharedReader {
  /** The name of this reader's position, under which subscribers find it. */
  name: string;
  /** Whether the next page is being read. */
  isAsked = false;
  cursorNow: (() => string) | undefined;
  readonly #readers: Map<string, SharedReader>;
  readonly #steps: AsyncGenerator<Step, unknown>;
  readonly #stopController = new AbortController();
  readonly #waits = new Set<Wait<Step>>();
  #subscriberCount = 0;

  constructor(readers: Map<string, SharedReader>, place: SubscriptionPosition, steps: Steps) {
    this.name = place.name;
    this.#readers = readers.set(place.name, this);
    this.#steps = steps(place, this.#stopController.signal, (cursorNow) => {
      this.cursorNow = cursorNow;
    });
  }

  /** Counts a subscriber. The reader ends when the last one has called `release`. */
  retain(): void {
    this.#subscriberCount += 1;
  }

  release(): void {
    if (--this.#subscriberCount > 0) return;
    this.#unregister();
    this.#stopController.abort();
    void this.#steps.return(undefined);
  }

  /** @throws ABORTED, and what the reading throws */
  async next(signal: AbortSignal | undefined): Promise<Step> {
    let callerWait: Wait<Step> | undefined;
    try {
      return await waited<Step>({ deadlineMs: Number.POSITIVE_INFINITY, signal }, (wait) => {
        callerWait = wait;
        this.#waits.add(wait);
        if (!this.isAsked) void this.#read();
      });
    } finally {
      if (callerWait !== undefined) this.#waits.delete(callerWait);
    }
  }

  /** Never rejects. */
  async #read(): Promise<void> {
    this.isAsked = true;
    try {
      let step: Step;
      do step = (await this.#steps.next()).value as Step;
      while (step.records.length === 0 && step.place.name === this.name);
      this.#unregister();
      this.name = step.place.name;
      const shouldRegister = this.#subscriberCount > 0 && !this.#readers.has(this.name);
      if (shouldRegister) this.#readers.set(this.name, this);
      for (const wait of this.#waits) wait.succeed(step);
    } catch (error) {
      this.#unregister();
      for (const wait of this.#waits) wait.fail(error as Error);
    }
    this.isAsked = false;
  }

  #unregister(): void {
    if (this.#readers.get(this.name) === this) this.#readers.delete(this.name);
  }
}
