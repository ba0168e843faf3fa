// Estimates the heap that a state may need at once beyond what it holds: for a snapshot, and for the next growth of its
// largest collection. It looks at a bounded sample of the state, and corrects that by what the last whole pass has found.

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { growthBytesOf, imminentBytesOf, presentBytesOf } from '../data/growth.ts';
import { keysOf, wideKeyCounts } from '../data/rows.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';
import type { ReadTable } from '../table/builder.ts';
import { FingerprintCounts, Fingerprints } from '../table/fingerprints.ts';
import { firstCountMax } from '../table/row-numbers.ts';
import { lookAlikeShareOf } from './look-alikes.ts';

/** What a snapshot, digest or restore has found. */
export interface Measure {
  readonly objectCount: number;
  /** The objects that a sample promised at that time. */
  readonly sampledCount: number;
  /** The share of the objects after the first ones that a snapshot must remember, 0 … 1, if there were any. */
  readonly lookAlikeShare: number | undefined;
  /** A sample may miss it. */
  readonly largest: WeakRef<object> | undefined;
}

/** The heap of a snapshot: for each object in its queue, and for each that it remembers, in Maps that are 2/3 full. */
const queuedBytes = 8;
const rememberedBytes = 42;
/** The heap of a restore, for each object and the reference to it. */
const restoredBytes = 16;
/** The objects that one sample looks at, and the values that it takes from one collection and one plain object. */
const sampledObjectsMax = 128;
const sampledItemsMax = 8;
const sampledPropertiesMax = 64;

/** Notes the findings of a snapshot or digest. */
export function measureOf(
  state: object,
  found: {
    readonly objectCount: number;
    readonly rememberedCount: number;
    readonly largest: object | undefined;
  },
): Measure {
  const { objectCount, rememberedCount, largest } = found;
  const laterCount = objectCount - firstCountMax;
  return {
    objectCount,
    sampledCount: sampleOf(state).objectCount,
    lookAlikeShare:
      laterCount > 0 ? Math.min(1, (rememberedCount - firstCountMax) / laterCount) : undefined,
    largest: largest && new WeakRef(largest),
  };
}

/** Finds what a snapshot of a restored state would find, so that a restart does not change what a node admits. */
export function* restoredMeasureOf(state: object, table: ReadTable): Steps<Measure> {
  const { objects, repeatedCount, largest } = table;
  let rememberedCount = firstCountMax + repeatedCount;
  if (objects.length > firstCountMax) {
    const [fingerprints, counts] = [new Fingerprints(new Map()), new FingerprintCounts()];
    for (let at = firstCountMax, pausedAt = 0; at < objects.length; at++) {
      const object = objects.at(at);
      if (wideKeyCounts.has(object)) continue;
      const earlierCount = counts.add(fingerprints.of(object));
      // The second of a kind makes the first a look-alike too.
      if (earlierCount > 0) rememberedCount += earlierCount === 1 ? 2 : 1;
      if (fingerprints.work + counts.work < pausedAt + 4 * stepWork) continue;
      pausedAt = fingerprints.work + counts.work;
      yield pause;
    }
  }
  return measureOf(state, { objectCount: objects.length, rememberedCount, largest });
}

/**
 * For a snapshot as a table and for growth, in bytes. It takes bounded time.
 *
 * @param commandCount applied since the state was made or restored
 */
export function heapNeedsOf(
  state: object,
  measure: Measure | undefined,
  commandCount: number,
): { readonly spareHeapBytes: number; readonly imminentHeapBytes: number } {
  const sample = sampleOf(state, commandCount);
  const { objectCount = 1, sampledCount = 1 } = measure ?? {};
  const count =
    objectCount < sampledCount
      ? (sample.objectCount * objectCount) / sampledCount
      : sample.objectCount + objectCount - sampledCount;
  const firstCount = Math.min(count, firstCountMax);
  const lookAlikeShare =
    count > firstCount ? (measure?.lookAlikeShare ?? estimatedShare(state, count)) : 0;
  const rememberedCount = firstCount + lookAlikeShare * (count - firstCount);
  const largest = measure?.largest?.deref();
  const looked = largest === undefined ? sample.looked : [...sample.looked, largest];
  const growthBytes = Math.max(
    sample.growthBytes,
    largest ? growthBytesOf(largest, commandCount) : 0,
  );
  // Nothing grows during a snapshot, and a collection that has grown frees its old room.
  const snapshotBytes = count * queuedBytes + rememberedCount * rememberedBytes + growthBytes / 2;
  // A restore fills a collection of objects last, so the rest of the state is there when that doubles.
  const restoreBytes = count * restoredBytes + Math.max(...looked.map(presentBytesOf)) / 2;
  return {
    spareHeapBytes: Math.ceil(Math.max(growthBytes, snapshotBytes, restoreBytes)),
    imminentHeapBytes: Math.max(...looked.map(imminentBytesOf)),
  };
}

/** By state: the last estimate of its look-alikes, and its number of objects then. */
const estimates = new WeakMap<object, { readonly share: number; readonly count: number }>();

/** The estimate is renewed whenever the state has grown by a quarter. */
function estimatedShare(state: object, count: number): number {
  const known = estimates.get(state);
  if (known !== undefined && count < 1.25 * known.count) return known.share;
  const share = lookAlikeShareOf(state, count);
  estimates.set(state, { share, count });
  return share;
}

/** For growth alone, as `heapNeedsOf`. */
export function growthHeapOf(state: object, commandCount: number): number {
  return sampleOf(state, commandCount).growthBytes;
}

/** Goes breadth first. A value that was taken from a collection stands for its share of the others. */
function sampleOf(
  state: object,
  commandCount = 0,
): { objectCount: number; growthBytes: number; looked: object[] } {
  const weights = new Map([[state, 1]]);
  let objectCount = 0;
  let growthBytes = 0;
  const looked: object[] = [];
  for (const [object, weight] of weights) {
    objectCount += weight;
    if (looked.length === sampledObjectsMax) continue;
    looked.push(object);
    const { values, count } = valuesOf(object);
    // A large collection stands only for itself: the first customer may have most of the orders.
    const valueWeight = ((count > sampledPropertiesMax ? 1 : weight) * count) / values.length;
    growthBytes = Math.max(growthBytes, growthBytesOf(object, commandCount));
    for (const value of values) {
      // V8 joins the parts of a string when it is first read.
      if (typeof value === 'string' && value.length > 1_048_576)
        growthBytes = Math.max(growthBytes, 2 * value.length);
      else if (isObject(value) && !weights.has(value) && weights.size < 8 * sampledObjectsMax)
        weights.set(value, valueWeight);
    }
  }
  return { objectCount, growthBytes, looked };
}

/** Some values of an object, and how many it has. */
function valuesOf(object: object): { values: readonly unknown[]; count: number } {
  if (Array.isArray(object)) {
    const length = Math.min(object.length, sampledItemsMax);
    const itemAt = (at: number): unknown =>
      object[Math.floor(((at + 0.5) * object.length) / length)];
    return { values: Array.from({ length }, (_, at) => itemAt(at)), count: object.length };
  }
  if (types.isMap(object) || types.isSet(object)) {
    const values: unknown[] = [];
    for (const value of object.values()) if (values.push(value) === sampledItemsMax) break;
    return { values, count: object.size };
  }
  if (ArrayBuffer.isView(object) || wideKeyCounts.has(object)) return { values: [], count: 0 };
  const keys = keysOf(object, new Map());
  // A getter is the application's code, and is not run here.
  const values = keys
    .slice(0, sampledPropertiesMax)
    .map((key): unknown => Object.getOwnPropertyDescriptor(object, key)?.value);
  return { values, count: keys.length };
}
