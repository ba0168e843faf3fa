// Estimates how much free heap a state in memory needs, so that the node can refuse writes before
// it runs out. Three things need heap for a moment: a snapshot, a restore, and the next growth of
// the largest collection. The views that a scan keeps (`../views/`) come on top, because they stay.
// Walking the whole state would take too long. So the estimate comes from a bounded sample,
// corrected by a `Measure`: what the last complete walk has counted.
//
// To preserve shared references, a snapshot *remembers* objects in a Map: the first
// `firstCountMax`, and after them each *look-alike*, an object with the same fingerprint (shallow
// hash) as another (`look-alikes.ts`).

import { types } from 'node:util';
import { isObject } from '../../base/plain-object.ts';
import { growthBytesOf, imminentBytesOf, presentBytesOf } from '../data/growth.ts';
import { keysOf, wideKeyCounts } from '../data/rows.ts';
import { pause, type Steps, stepWork } from '../data/steps.ts';
import type { ReadTable } from '../table/builder.ts';
import { FingerprintCounts, Fingerprints } from '../table/fingerprints.ts';
import { firstCountMax } from '../table/row-numbers.ts';
import { viewBytesOf } from '../views/kinds.ts';
import { lookAlikeShareOf } from './look-alikes.ts';

/** What a snapshot, digest or restore has found. */
export interface Measure {
  readonly objectCount: number;
  /** The number of objects that a sample estimated at that time. */
  readonly sampledCount: number;
  /** The share, 0 … 1, of the objects beyond `firstCountMax` that a snapshot must remember. */
  readonly lookAlikeShare: number | undefined;
  /** The largest collection, which a sample may miss. */
  readonly largest: WeakRef<object> | undefined;
}

/** What a replica knows of the views that its calls have kept. */
export interface KeptViews {
  /**
   * The heap to reserve for the views of a scan.
   * @param allViewsBytes what the views of all objects take
   * @param otherBytes what a snapshot or a growth needs beside them
   */
  reserveFor(allViewsBytes: number, otherBytes: number): number;
}

/** A snapshot's heap per queued object, and per object remembered in a Map that is 2/3 full. */
const queuedBytes = 8;
const rememberedBytes = 42;
/** The heap of a restore, for each object and the reference to it. */
const restoredBytes = 16;
/** The limits of a sample: its objects, and its values per collection and per plain object. */
const sampledObjectsMax = 128;
const sampledItemsMax = 8;
const sampledPropertiesMax = 64;

/** The number of objects that a sample of the state estimates. */
export function sampledCountOf(state: object): number {
  return sampleOf(state).objectCount;
}

/** Records what a snapshot or digest has counted. `sampledCount` is the same state's estimate. */
export function measureOf(
  sampledCount: number,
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
    sampledCount,
    lookAlikeShare:
      laterCount > 0 ? Math.min(1, (rememberedCount - firstCountMax) / laterCount) : undefined,
    largest: largest && new WeakRef(largest),
  };
}

/** Measures a restored state as a snapshot would, so that a restart changes no memory limit. */
export function* restoredMeasureOf(state: object, table: ReadTable): Steps<Measure> {
  const { objects, repeatedCount, largest } = table;
  let rememberedCount = firstCountMax + repeatedCount;
  if (objects.length > firstCountMax) {
    const [fingerprints, counts] = [new Fingerprints(new Map()), new FingerprintCounts()];
    for (let at = firstCountMax, pausedAt = 0; at < objects.length; at++) {
      const object = objects.at(at);
      if (wideKeyCounts.has(object)) continue;
      const earlierCount = counts.add(fingerprints.fingerprintOf(object));
      // The second object with a fingerprint makes the first a look-alike too.
      if (earlierCount > 0) rememberedCount += earlierCount === 1 ? 2 : 1;
      if (fingerprints.workCount + counts.workCount < pausedAt + 4 * stepWork) continue;
      pausedAt = fingerprints.workCount + counts.workCount;
      yield pause;
    }
  }
  return measureOf(sampledCountOf(state), {
    objectCount: objects.length,
    rememberedCount,
    largest,
  });
}

/**
 * `spareHeapBytes` is the most that a snapshot in the default encoding, a restore or a collection's
 * growth may need after a scan. `imminentHeapBytes` is the part of it that the next entries will
 * allocate in one piece. Takes bounded time.
 *
 * @param commandCount the commands applied since the state was created or restored
 */
export function heapNeedsOf(
  state: object,
  measure: Measure | undefined,
  commandCount: number,
  views?: KeptViews,
): { readonly spareHeapBytes: number; readonly imminentHeapBytes: number } {
  const sample = sampleOf(state, commandCount);
  const { objectCount = 1, sampledCount = 1 } = measure ?? {};
  // Correct the sample's object count by the error that the last complete walk has revealed.
  const count =
    objectCount < sampledCount
      ? (sample.objectCount * objectCount) / sampledCount
      : sample.objectCount + objectCount - sampledCount;
  const firstCount = Math.min(count, firstCountMax);
  const lookAlikeShare =
    count > firstCount ? (measure?.lookAlikeShare ?? estimatedShare(state, count)) : 0;
  const rememberedCount = firstCount + lookAlikeShare * (count - firstCount);
  const largest = measure?.largest?.deref();
  const looked = largest === undefined ? sample.inspected : [...sample.inspected, largest];
  const growthBytes = Math.max(
    sample.growthBytes,
    largest ? growthBytesOf(largest, commandCount) : 0,
  );
  // Nothing grows during a snapshot, and a collection that has grown frees its old storage.
  const snapshotBytes = count * queuedBytes + rememberedCount * rememberedBytes + growthBytes / 2;
  // A restore fills collections of objects last, so they double while the rest is already there.
  const restoreBytes = count * restoredBytes + Math.max(...looked.map(presentBytesOf)) / 2;
  const otherBytes = Math.max(growthBytes, snapshotBytes);
  const bytesPerView = sample.viewBytes / sample.objectCount;
  const scanBytes = views?.reserveFor(count * bytesPerView, otherBytes) ?? 0;
  return {
    spareHeapBytes: Math.ceil(Math.max(restoreBytes, otherBytes + scanBytes)),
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

/** Like `heapNeedsOf`, but only for the growth of the state's collections. */
export function growthHeapOf(state: object, commandCount: number): number {
  return sampleOf(state, commandCount).growthBytes;
}

/** Estimates the number of objects from a breadth-first sample. An object's weight is how many
 * objects it stands for: each of 8 items taken from a list of 800 has the weight 100. `inspected`
 * lists the objects */
function sampleOf(
  state: object,
  commandCount = 0,
): { objectCount: number; growthBytes: number; viewBytes: number; inspected: object[] } {
  const weights = new Map([[state, 1]]);
  let objectCount = 0;
  let growthBytes = 0;
  let viewBytes = 0;
  const inspected: object[] = [];
  for (const [object, weight] of weights) {
    objectCount += weight;
    viewBytes += weight * viewBytesOf(object);
    if (inspected.length === sampledObjectsMax) continue;
    inspected.push(object);
    const { values, count } = valuesOf(object);
    // A large collection is not treated as typical of its siblings: the first customer may have
    // most of the orders.
    const valueWeight = ((count > sampledPropertiesMax ? 1 : weight) * count) / values.length;
    growthBytes = Math.max(growthBytes, growthBytesOf(object, commandCount));
    for (const value of values) {
      // V8 flattens a concatenated string when it is first read, which allocates all of it at once.
      if (typeof value === 'string' && value.length > 1_048_576)
        growthBytes = Math.max(growthBytes, 2 * value.length);
      else if (isObject(value) && !weights.has(value) && weights.size < 8 * sampledObjectsMax)
        weights.set(value, valueWeight);
    }
  }
  return { objectCount, growthBytes, viewBytes, inspected };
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
    // Frozen records may need no views, and are often the oldest.
    const isTypical = values.every((value) => !isObject(value) || Object.isExtensible(value));
    return { values: isTypical ? values : spreadValuesOf(object), count: object.size };
  }
  if (ArrayBuffer.isView(object) || wideKeyCounts.has(object)) return { values: [], count: 0 };
  const keys = keysOf(object, new Map());
  // A getter is the application's code, and is not run here.
  const values = keys
    .slice(0, sampledPropertiesMax)
    .map((key): unknown => Object.getOwnPropertyDescriptor(object, key)?.value);
  return { values, count: keys.length };
}

/** By collection: keys at even distances, and its size when they were picked. */
const spreadKeys = new WeakMap<object, { readonly keys: unknown[]; readonly size: number }>();

/** The most entries that are walked for them, which takes some milliseconds. */
const spreadCountMax = 1_048_576;

/** Only a walk finds such values, so their keys serve until the collection has changed enough. */
function spreadValuesOf(collection: Map<unknown, unknown> | Set<unknown>): unknown[] {
  const size = Math.min(collection.size, spreadCountMax);
  const gap = Math.max(1, size / sampledItemsMax);
  let spread = spreadKeys.get(collection);
  if (!spread?.keys.every((key) => collection.has(key)) || Math.abs(size - spread.size) > gap / 2) {
    const iterator = collection.keys();
    spread = { keys: [], size };
    for (let count = 1; spread.keys.length < Math.min(size, sampledItemsMax); count++) {
      const { value } = iterator.next();
      if (count > (spread.keys.length + 0.5) * gap) spread.keys.push(value);
    }
    spreadKeys.set(collection, spread);
  }
  return spread.keys.map((key) => (types.isMap(collection) ? collection.get(key) : key));
}
