// Measures the memory of this thread, for all its nodes. Far from the limits it only watches V8's own collections. Near them it
// asks for more, because V8 may let the heap grow by half of the remaining room between two of its own.

import { constants, PerformanceObserver } from 'node:perf_hooks';
import process from 'node:process';
import { getHeapStatistics } from 'node:v8';
import type { MemoryGauge, MemoryNeeds, MemoryReading } from '../../ports/memory-gauge.ts';
import { systemClock } from '../../time/system-clock.ts';
import { collectNow, collectSoon } from './collections.ts';
import { exhaustedLimit, heapNeeded, memoryShares } from './limits.ts';
import { ownHeapLimit, residentLimit } from './process-limits.ts';

/** Up to this size a heap is collected at once, which takes less than a tick or two. */
const smallHeapBytes = 134_217_728;
/** A collection that was asked for is followed by a pause of so many times its duration. */
const pauseFactor = 10;
/** The shortest pause of a node that is short of memory: the application may free some at any time. */
const shortPauseMs = 1_000;
/** A collection beside the program that has not ended by then is done at once. */
const collectionMsMax = 20_000;
/** Between two looks at the limits of the container, which are in files. */
const limitPauseMs = 1_000;

let gauge: MemoryGauge | undefined;

export function processGauge(): MemoryGauge {
  gauge ??= new ProcessGauge();
  return gauge;
}

class ProcessGauge implements MemoryGauge {
  readonly #heapLimitBytes = ownHeapLimit();
  /** Until the first collection it is 0: garbage must not make a new node look full. */
  #heapBytes = 0;
  #limit = { bytes: 0, readAtMs: Number.NEGATIVE_INFINITY };
  /** When the collection that is under way was asked for. */
  #askedAtMs: number | undefined;
  #last = { endedAtMs: Number.NEGATIVE_INFINITY, durationMs: 0 };

  constructor() {
    new PerformanceObserver((list) => {
      for (const entry of list.getEntries()) {
        const { kind } = (entry as { readonly detail?: { readonly kind?: number } }).detail ?? {};
        // A collection at once was measured when it ended, without the garbage of later.
        const isNew = entry.startTime > this.#last.endedAtMs;
        if (kind === constants.NODE_PERFORMANCE_GC_MAJOR && isNew) this.#noteCollection();
      }
    }).observe({ type: 'gc' });
  }

  read(needs: MemoryNeeds | undefined): MemoryReading {
    const reading = this.#reading(needs);
    return needs !== undefined && this.#tryCollect(reading, needs) ? this.#reading(needs) : reading;
  }

  #reading(needs: MemoryNeeds | undefined): MemoryReading {
    const { used_heap_size: usedBytes, total_physical_size: pagesBytes } = getHeapStatistics();
    const rssBytes = process.memoryUsage.rss();
    const nowMs = systemClock.monotonicMs();
    if (nowMs - this.#limit.readAtMs >= limitPauseMs)
      this.#limit = { bytes: residentLimit(rssBytes), readAtMs: nowMs };
    this.#heapBytes = Math.min(this.#heapBytes, usedBytes);
    const heapBytes = this.#heapBytes || Math.min(usedBytes, Math.floor(this.#heapLimitBytes / 2));
    return {
      heapBytes,
      heapLimitBytes: this.#heapLimitBytes,
      residentBytes: Math.max(0, rssBytes - pagesBytes) + heapBytes,
      residentLimitBytes: Math.min(this.#limit.bytes, needs?.residentLimitBytes ?? Infinity),
    };
  }

  /** @returns whether a collection has just ended */
  #tryCollect(reading: MemoryReading, { spareHeapBytes, isShort }: MemoryNeeds): boolean {
    const isAtEdge = (): boolean => usedHeap() >= memoryShares.lastSafe * reading.heapLimitBytes;
    if (!isShort && exhaustedLimit(reading) === undefined && isAtEdge()) {
      collectNow('young');
      if (isAtEdge()) return this.#collectNow();
    }
    const nowMs = systemClock.monotonicMs();
    if (this.#askedAtMs !== undefined)
      return nowMs - this.#askedAtMs >= collectionMsMax && this.#collectNow();
    const usedBytes = usedHeap();
    const mayBeFull =
      heapNeeded(usedBytes, spareHeapBytes) >= reading.heapLimitBytes ||
      reading.residentBytes - reading.heapBytes + usedBytes >=
        memoryShares.residentFull * reading.residentLimitBytes;
    const pauseMs = Math.max(pauseFactor * this.#last.durationMs, isShort ? shortPauseMs : 0);
    if (!(mayBeFull || isShort) || nowMs - this.#last.endedAtMs < pauseMs) return false;
    if (usedBytes <= smallHeapBytes) return this.#collectNow();
    this.#askedAtMs = nowMs;
    collectSoon();
    return false;
  }

  #collectNow(): true {
    this.#askedAtMs = systemClock.monotonicMs();
    collectNow('all');
    this.#noteCollection();
    return true;
  }

  #noteCollection(): void {
    const endedAtMs = systemClock.monotonicMs();
    const durationMs = endedAtMs - (this.#askedAtMs ?? endedAtMs);
    this.#heapBytes = usedHeap();
    this.#last = { endedAtMs, durationMs: durationMs || this.#last.durationMs };
    this.#askedAtMs = undefined;
  }
}

function usedHeap(): number {
  return getHeapStatistics().used_heap_size;
}
