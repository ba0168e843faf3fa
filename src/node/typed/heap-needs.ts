// Estimates the heap that a state may need at once beyond what it holds: for a snapshot, and for the next growth of its
// largest collection. It looks at a bounded sample of the state, and corrects that by what the last whole pass has found.

import { types } from 'node:util';
import { firstCountMax } from './row-numbers.ts';
import { batchLength, isObject, keysOf, wideKeyCounts } from './rows.ts';

/** What a snapshot, digest or restore has found. */
export interface Measure {
  readonly objectCount: number;
  /** The objects that a sample promised at that time. */
  readonly sampledCount: number;
  /** The share of the objects that a snapshot must remember, 0 … 1. */
  readonly rememberedShare: number;
  /** A sample may miss it. */
  readonly largest: WeakRef<object> | undefined;
}

/** The heap of a snapshot: for each object in its queue, and for each that it remembers, in Maps that are 3/4 full. */
const queuedBytes = 8;
const rememberedBytes = 40;
/** The objects that one sample looks at, and the values that it takes from one collection. */
const sampledObjectsMax = 128;
const sampledValuesMax = 8;

/** Notes the findings of a whole pass. A restore does not know `rememberedCount`. */
export function measureOf(
  state: object,
  found: {
    readonly objectCount: number;
    readonly rememberedCount?: number;
    readonly largest: object | undefined;
  },
): Measure {
  const { objectCount, rememberedCount = objectCount, largest } = found;
  return {
    objectCount,
    sampledCount: objectCount > firstCountMax ? sampleOf(state).objectCount : objectCount,
    rememberedShare: rememberedCount / Math.max(1, objectCount),
    largest: largest && new WeakRef(largest),
  };
}

/** In bytes. It takes bounded time. */
export function spareHeapOf(state: object, measure: Measure | undefined): number {
  const sample = sampleOf(state);
  const missedCount = measure === undefined ? 0 : measure.objectCount - measure.sampledCount;
  const objectCount = Math.max(1, sample.objectCount + missedCount);
  const objectBytes = queuedBytes + rememberedBytes * (measure?.rememberedShare ?? 1);
  const largest = measure?.largest?.deref();
  const growthBytes = Math.max(sample.growthBytes, largest ? growthBytesOf(largest) : 0);
  return Math.ceil(objectCount * objectBytes + growthBytes);
}

/** Goes breadth first. A value that was taken from a collection stands for its share of the others. */
function sampleOf(state: object): { objectCount: number; growthBytes: number } {
  const weights = new Map([[state, 1]]);
  let objectCount = 0;
  let growthBytes = 0;
  let lookedCount = 0;
  for (const [object, weight] of weights) {
    objectCount += weight;
    if (lookedCount++ >= sampledObjectsMax) continue;
    const { values, count } = valuesOf(object);
    growthBytes = Math.max(growthBytes, growthBytesOf(object));
    for (const value of values) {
      if (typeof value === 'string' && value.length > 1_048_576)
        // V8 joins the parts of a string when it is first read.
        growthBytes = Math.max(growthBytes, 2 * value.length);
      else if (isObject(value) && !weights.has(value) && weights.size < 8 * sampledObjectsMax)
        weights.set(value, (weight * count) / values.length);
    }
  }
  return { objectCount, growthBytes };
}

/** Some values of an object, and how many it has. */
function valuesOf(object: object): { values: readonly unknown[]; count: number } {
  if (Array.isArray(object))
    return { values: object.slice(-sampledValuesMax), count: object.length };
  if (types.isMap(object) || types.isSet(object)) {
    const values: unknown[] = [];
    for (const value of object.values()) if (values.push(value) === sampledValuesMax) break;
    return { values, count: object.size };
  }
  if (ArrayBuffer.isView(object) || wideKeyCounts.has(object)) return { values: [], count: 0 };
  const keys = keysOf(object, new Map());
  // A getter is the application's code, and is not run here.
  const values = keys
    .slice(0, batchLength / 16)
    .map((key): unknown => Object.getOwnPropertyDescriptor(object, key)?.value);
  return { values, count: keys.length };
}

/** The room that V8 allocates when the object outgrows what it has, while it still holds the old room. */
function growthBytesOf(object: object): number {
  const doubled = (count: number): number => 2 * 2 ** Math.ceil(Math.log2(Math.max(1, count)));
  if (types.isMap(object)) return 28 * doubled(object.size);
  if (types.isSet(object)) return 20 * doubled(object.size);
  if (!Array.isArray(object)) return 24 * doubled(1.5 * (wideKeyCounts.get(object) ?? 0));
  // V8 keeps no room for the holes of an array that has mostly holes.
  const hasItems = [0.25, 0.5, 0.75].some((share) => Math.floor(share * object.length) in object);
  return hasItems ? 12 * object.length : 0;
}
