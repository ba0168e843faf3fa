// Measures the memory of this thread, for all its nodes, which refuse writes before memory runs
// out. The heap's size includes garbage, so the live data is known only right after a full garbage
// collection. Far from the limits, the gauge only watches V8's own collections. Near the limits it
// asks for more, because V8 by itself may let the heap grow by half of the remaining space between
// two collections.
//
// Fullness is the use of memory as a share of the level at which writes are refused, so they are
// refused from 1 on (`limits.ts`). A limit is exhausted (`exhaustedLimit`) at a higher level, when
// the process is about to run out of memory.
//
// A node that reads the gauge may say what it is doing, in `MemoryNeeds`:
//
// - `phase`: `writing`, `snapshotting`, `restoring` a state, or `refusing` writes until memory is
//   freed.
// - `spareHeapBytes`: the extra heap that its state machines may suddenly need, as for a snapshot.

import { constants, PerformanceObserver } from 'node:perf_hooks';
import process from 'node:process';
import { getHeapSpaceStatistics } from 'node:v8';
import { memoryShares } from '../../../base/thresholds.ts';
import { collectNow, collectSoon, tolerateFullHeap } from '../../../ports/collections.ts';
import type { MemoryGauge, MemoryNeeds, MemoryReading } from '../../../ports/memory-gauge.ts';
import {
  containerBytes,
  fileBackedBytes,
  heapUse,
  ownHeapLimit,
  residentLimit,
} from '../../../ports/process-limits.ts';
import { systemClock } from '../../../time/system-clock.ts';
import { exhaustedLimit, fullnessOf } from './limits.ts';

/** Up to this size a heap is collected at once, which takes a few ticks at most. */
const smallHeapBytes = 134_217_728;
/** After a requested collection, the gauge pauses for this many times the collection's duration. */
const pauseFactor = 10;
/**
 * The pause ends early at this fullness, garbage included, if the heap has grown by
 * `growthShareMin` since the last collection.
 */
const urgentFullness = 1.03;
const growthShareMin = 0.01;
/** The shortest pause while writes are refused. The application may free memory at any time. */
const refusingPauseMs = 1_000;
/** If a concurrent collection takes longer than this, a blocking collection replaces it. */
const collectionMsMax = 20_000;
/** A low estimate of V8's marking speed, to tell when a collection that V8 started itself began. */
const markedBytesPerMs = 262_144;
/**
 * The shares of the heap limit from which fragmentation counts as used heap (`withFragmentation`).
 */
const fragmentationShares = { heapMin: 0.86, pagesMin: 0.96 } as const;
/**
 * V8 aborts the process after several collections in a row that leave the heap mostly full. But a
 * full node may stay at such a level permanently. So while the live data is between these shares of
 * the heap limit, the gauge switches that abort off. It also does so for a large restore.
 */
const toleratedShares = { min: 0.75, max: 0.9 } as const;
/** The time between two readings of the system's files about memory. */
const systemPauseMs = 1_000;

let gauge: MemoryGauge | undefined;

export function processGauge(): MemoryGauge {
  gauge ??= new ProcessGauge();
  return gauge;
}

/** What the last full collection has shown. */
interface Collection {
  readonly heapBytes: number;
  /** The share of the heap's growth before the collection that has survived. */
  readonly survivingShare: number;
  /**
   * It was a blocking collection, and no snapshot was running. Other collections may keep what died
   * while they ran.
   */
  readonly isExact: boolean;
  /**
   * It found more live data than the previous collection, such as a large result that may be gone
   * by now.
   */
  readonly hasGrown: boolean;
  readonly endedAtMs: number;
  /** The duration of the last requested collection. */
  readonly durationMs: number;
}

class ProcessGauge implements MemoryGauge {
  readonly _isDefault = true;
  readonly #heapLimitBytes = ownHeapLimit();
  #rssBytes = 0;
  #system = {
    limitBytes: containerBytes(),
    fileBackedBytes: 0,
    readAtMs: Number.NEGATIVE_INFINITY,
  };
  #lastCollection: Collection | undefined;
  /** The most that the heap has held since the last collection, garbage included. */
  #peakBytes = 0;
  /** The temporary extra heap that the last snapshot used. */
  #snapshotHeap = { bytes: 0, isInUse: false, endedAtMs: Number.NEGATIVE_INFINITY };
  /** When a restore last ran with half of the heap in use, if that was recent. */
  #restoredAtMs: number | undefined;
  /** V8's abort on a nearly full heap is switched off (`tolerateFullHeap`). */
  #isFullHeapTolerated = false;
  /** When the running collection was requested. */
  #requestedAtMs: number | undefined;

  constructor() {
    new PerformanceObserver((list) => {
      for (const entry of list.getEntries()) {
        const { kind } = (entry as { readonly detail?: { readonly kind?: number } }).detail ?? {};
        // A blocking collection was already measured at its end, before new garbage arose.
        const isNew = entry.startTime > (this.#lastCollection?.endedAtMs ?? 0);
        if (kind === constants.NODE_PERFORMANCE_GC_MAJOR && isNew) this.#noteCollection();
      }
    }).observe({ type: 'gc' });
  }

  read(needs: MemoryNeeds | undefined): MemoryReading {
    const reading = this.#reading(needs);
    if (needs === undefined) return reading;
    const { spareHeapBytes: bytes, phase } = needs;
    const isInUse = phase === 'snapshotting';
    if (isInUse || this.#snapshotHeap.isInUse)
      this.#snapshotHeap = { bytes, isInUse, endedAtMs: systemClock.monotonicMs() };
    this.#noteRestore(phase, withGarbage(reading));
    // During a snapshot, a collection would not show how much memory stays in use.
    if (isInUse) return reading;
    if (this.#tryCollect(reading, needs))
      return phase === 'restoring' ? withFragmentation(this.#reading(needs)) : this.#reading(needs);
    // Nearly all that a restore allocates stays live, so assume that none of the heap is garbage.
    // But do not report an exhausted limit on that assumption alone.
    const worst = phase === 'restoring' ? withGarbage(reading) : reading;
    return exhaustedLimit(worst, bytes) === undefined ? worst : reading;
  }

  #noteRestore(phase: MemoryNeeds['phase'], { heapBytes, heapLimitBytes }: MemoryReading): void {
    const nowMs = systemClock.monotonicMs();
    if (phase === 'restoring' && heapBytes >= heapLimitBytes / 2) this.#restoredAtMs = nowMs;
    else if (nowMs - (this.#restoredAtMs ?? nowMs) >= collectionMsMax)
      this.#restoredAtMs = undefined;
    this.#switchV8Abort();
  }

  #switchV8Abort(): void {
    const share = (this.#lastCollection?.heapBytes ?? 0) / this.#heapLimitBytes;
    const isTolerated =
      this.#restoredAtMs !== undefined ||
      (share >= toleratedShares.min && share < toleratedShares.max);
    if (isTolerated !== this.#isFullHeapTolerated) tolerateFullHeap(isTolerated);
    this.#isFullHeapTolerated = isTolerated;
  }

  #reading(needs: MemoryNeeds | undefined): MemoryReading {
    const { usedBytes, pagesBytes } = heapUse();
    this.#readSystem();
    const rssBytes = this.#rssBytes;
    this.#peakBytes = Math.max(this.#peakBytes, usedBytes);
    const heapBytes = Math.round(Math.min(usedBytes, this.#liveBytes(usedBytes)));
    return {
      heapBytes,
      heapLimitBytes: this.#heapLimitBytes,
      residentBytes: Math.max(0, rssBytes - this.#system.fileBackedBytes - pagesBytes) + heapBytes,
      residentLimitBytes: Math.min(this.#system.limitBytes, needs?.residentLimitBytes ?? Infinity),
    };
  }

  #readSystem(): void {
    const readAtMs = systemClock.monotonicMs();
    try {
      this.#rssBytes = process.memoryUsage.rss();
      if (readAtMs - this.#system.readAtMs < systemPauseMs) return;
      const limitBytes = residentLimit(this.#rssBytes);
      this.#system = { limitBytes, fileBackedBytes: fileBackedBytes(), readAtMs };
    } catch {
      // On Linux each figure needs a free descriptor. All keep their last values, because without
      // one Node.js counts the system's caches as used, and writes would be refused.
    }
  }

  /** An estimate of the heap without garbage, from the last collection. */
  #liveBytes(usedBytes: number): number {
    // Nothing is known before the first collection, and garbage must not make a new process look
    // full. So count at most half of the limit.
    if (this.#lastCollection === undefined) return this.#heapLimitBytes / 2;
    const { heapBytes, survivingShare } = this.#lastCollection;
    if (this.#requestedAtMs === undefined) return heapBytes;
    // A large heap takes seconds to collect, and a growing state keeps growing meanwhile.
    const expectedBytes = heapBytes + survivingShare * (usedBytes - heapBytes);
    return Math.max(
      heapBytes,
      Math.min(expectedBytes, memoryShares.heapFull * this.#heapLimitBytes),
    );
  }

  /**
   * Starts a collection if garbage may decide whether memory counts as full: a blocking one for a
   * small heap or at the limit, otherwise a concurrent one. @returns whether a collection has just
   * ended
   */
  #tryCollect(reading: MemoryReading, { spareHeapBytes, phase }: MemoryNeeds): boolean {
    const { heapBytes = 0, endedAtMs = -Infinity, durationMs = 0 } = this.#lastCollection ?? {};
    const imminentBytes = phase === 'restoring' ? spareHeapBytes : 0;
    const worstCaseReading = (): MemoryReading => withGarbage(reading);
    const fullness = (): number => {
      const { heap = 0, resident = 0 } = fullnessOf({
        process: worstCaseReading(),
        spareHeapBytes,
      });
      return Math.max(heap, resident);
    };
    const isUrgent = (): boolean =>
      phase === 'restoring'
        ? exhaustedLimit(withFragmentation(worstCaseReading()), imminentBytes) !== undefined
        : phase === 'writing' && fullness() >= urgentFullness;
    // Writes are about to be refused, and would resume only well below the limit. If the last
    // measurement may have included garbage, and a collection is cheap, measure exactly first.
    const isFull = (fullnessOf({ process: reading, spareHeapBytes }).heap ?? 0) >= 1;
    const mayBeGarbage = phase === 'writing' && isFull && this.#lastCollection?.isExact === false;
    if (mayBeGarbage && usedHeap() <= smallHeapBytes) return this.#collectNow();
    const hasGrown = (): boolean => usedHeap() - heapBytes >= growthShareMin * heapBytes;
    // When it is urgent, first try a collection of only the young generation. If that does not
    // help, a full one is due: a blocking one in a restore, or if memory may be about to run out.
    if (this.#requestedAtMs === undefined && isUrgent() && hasGrown()) collectNow('young');
    const isDue = isUrgent() && hasGrown();
    if (isDue && (phase === 'restoring' || exhaustedLimit(worstCaseReading(), 0) !== undefined))
      return this.#collectNow();
    const nowMs = systemClock.monotonicMs();
    // The last measurement may include a large result that was refused and is garbage by now.
    // Collect again, or the next result would be refused too.
    const isOutdated =
      this.#lastCollection?.hasGrown || nowMs - endedAtMs >= pauseFactor * durationMs;
    if (phase === 'restoring' && isOutdated && exhaustedLimit(reading, imminentBytes) !== undefined)
      return this.#collectNow();
    if (this.#requestedAtMs !== undefined)
      return nowMs - this.#requestedAtMs >= collectionMsMax && this.#collectNow();
    // Unless it is due, a collection is wanted only while memory may be full, and after a pause.
    const isWanted = phase === 'refusing' || (phase === 'writing' && fullness() >= 1);
    const pauseMs = Math.max(pauseFactor * durationMs, phase === 'refusing' ? refusingPauseMs : 0);
    if (!isDue && !(isWanted && nowMs - endedAtMs >= pauseMs)) return false;
    if (usedHeap() <= smallHeapBytes) return this.#collectNow();
    this.#requestedAtMs = nowMs;
    collectSoon();
    return false;
  }

  #collectNow(): true {
    this.#requestedAtMs = systemClock.monotonicMs();
    collectNow('all');
    this.#noteCollection(true);
    return true;
  }

  #noteCollection(isBlocking = false): void {
    const endedAtMs = systemClock.monotonicMs();
    const usedBytes = usedHeap();
    const { heapBytes: beforeBytes = 0, durationMs = 0 } = this.#lastCollection ?? {};
    const begunAtMs = this.#requestedAtMs ?? endedAtMs - usedBytes / markedBytesPerMs;
    // A collection that overlapped a snapshot has counted the snapshot's temporary heap as live.
    // Subtract that, or every large checkpoint would look like a full node.
    const isSpareHeld = this.#snapshotHeap.isInUse || begunAtMs < this.#snapshotHeap.endedAtMs;
    const lastingBytes = Math.max(beforeBytes, usedBytes - this.#snapshotHeap.bytes);
    const heapBytes = isSpareHeld ? Math.min(usedBytes, lastingBytes) : usedBytes;
    const grownBytes = Math.max(1, this.#peakBytes - beforeBytes);
    this.#lastCollection = {
      heapBytes,
      survivingShare: Math.max(0, Math.min(1, (heapBytes - beforeBytes) / grownBytes)),
      isExact: isBlocking && !isSpareHeld,
      hasGrown: heapBytes - beforeBytes >= growthShareMin * beforeBytes,
      endedAtMs,
      durationMs: this.#requestedAtMs === undefined ? durationMs : endedAtMs - this.#requestedAtMs,
    };
    this.#peakBytes = heapBytes;
    this.#requestedAtMs = undefined;
    this.#switchV8Abort();
  }
}

/** The reading if none of the present heap were garbage. */
function withGarbage(reading: MemoryReading): MemoryReading {
  const heapBytes = usedHeap();
  const residentBytes = reading.residentBytes + heapBytes - reading.heapBytes;
  return { ...reading, heapBytes, residentBytes };
}

/** V8's limit applies to whole pages. If they nearly reach it, fragmentation counts as used. */
function withFragmentation(reading: MemoryReading): MemoryReading {
  const { heapBytes, heapLimitBytes } = reading;
  if (heapBytes < fragmentationShares.heapMin * heapLimitBytes) return reading;
  const pagesBytes = getHeapSpaceStatistics()
    .filter(({ space_name: name }) => name !== 'new_space')
    .reduce((sum, { space_size: bytes }) => sum + bytes, 0);
  const arePagesNearLimit = pagesBytes >= fragmentationShares.pagesMin * heapLimitBytes;
  return arePagesNearLimit ? { ...reading, heapBytes: Math.max(heapBytes, pagesBytes) } : reading;
}

function usedHeap(): number {
  return heapUse().usedBytes;
}
