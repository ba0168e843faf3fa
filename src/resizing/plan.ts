// Decides when a partition is split automatically, and which ones are merged; pure functions. A
// partition is split when its size or its rate of writes exceeds a limit. It is measured again and
// again, and a period is the time between two measurements.
//
// One margin keeps splits and merges from undoing each other: each part of a split must have at
// least a quarter of the limit, and a merged partition must have less than that. The same rule
// prevents a useless split of a partition whose load or size is nearly all in one key.

import type { PartitionInfo } from '../node/shared/api/map.ts';
import type { PartitionId } from '../ports/wal.ts';

export const margin = 4;
/** Periods in a row in which a partition is too busy before it is split. */
const busyPeriods = 2;
/** Periods in a row in which two partitions are small and calm before they are merged. */
export const calmPeriods = 5;
/** The thresholds for merging if the corresponding split limit is not set. */
const smallBytes = 1_048_576;
const calmWritesPerSecond = 100;

export interface ResizeLimits {
  readonly splitBytes?: number | undefined;
  readonly splitWritesPerSecond?: number | undefined;
  /** Merges leave this many partitions with keys. */
  readonly partitionsMin: number;
}

export interface Measurement {
  readonly rangeVersion: number;
  readonly atMs: number;
  readonly bytes: number;
  /** Grows by one with every write. */
  readonly writeCount: number;
}

/**
 * The latest measurement of a range, and the last `calmPeriods` periods between its measurements,
 * oldest first.
 */
export interface Usage extends Measurement {
  readonly periods: readonly { readonly bytes: number; readonly writesPerSecond: number }[];
}

/** A limit that a partition is above. */
export interface Excess {
  readonly unit: 'bytes' | 'writes per second';
  readonly amount: number;
  readonly limit: number;
}

export interface PlannedMerge {
  readonly target: PartitionInfo;
  readonly source: PartitionInfo;
  readonly reason: string;
}

/** Adds a measurement. What was measured before a split or merge no longer counts. */
export function nextUsage(usage: Usage | undefined, now: Measurement): Usage {
  if (usage?.rangeVersion !== now.rangeVersion) return { ...now, periods: [] };
  const writeCount = Math.max(0, now.writeCount - usage.writeCount);
  const writesPerSecond = Math.round((1_000 * writeCount) / (now.atMs - usage.atMs));
  const periods = [...usage.periods, { bytes: now.bytes, writesPerSecond }];
  return { ...now, periods: periods.slice(-calmPeriods) };
}

/** Whether the partition had too many writes in each of its last periods. */
export function isBusy({ periods }: Usage, limits: ResizeLimits, periodCount: number): boolean {
  const { splitWritesPerSecond: limit = Number.POSITIVE_INFINITY } = limits;
  return (
    periods.slice(-periodCount).filter((each) => each.writesPerSecond > limit).length ===
    periodCount
  );
}

/** The reasons to split a partition. */
export function excessesOf(usage: Usage, limits: ResizeLimits): Excess[] {
  const { splitBytes, splitWritesPerSecond } = limits;
  const excesses: Excess[] = [];
  if (splitBytes !== undefined && usage.bytes > splitBytes)
    excesses.push({ unit: 'bytes', amount: usage.bytes, limit: splitBytes });
  if (splitWritesPerSecond !== undefined && isBusy(usage, limits, busyPeriods)) {
    const amount = usage.periods.at(-1)?.writesPerSecond ?? 0;
    excesses.push({ unit: 'writes per second', amount, limit: splitWritesPerSecond });
  }
  return excesses;
}

/**
 * The hash that divides the excess most evenly; undefined if one part would be too small to be
 * worth a partition.
 *
 * @param samples hashes, each of which stands for the same share of the amount
 */
export function medianHash(
  samples: readonly number[],
  { amount, limit }: Excess,
): number | undefined {
  const hashes = samples.toSorted((one, other) => one - other);
  const middle = hashes[hashes.length >>> 1];
  if (middle === undefined) return undefined;
  // The samples at the median cannot be divided, so they join the side that has fewer. The other
  // side alone must then be large enough.
  const belowCount = hashes.indexOf(middle);
  const aboveCount = hashes.length - 1 - hashes.lastIndexOf(middle);
  const smallerPart = (amount * Math.max(belowCount, aboveCount)) / hashes.length;
  if (smallerPart < limit / margin) return undefined;
  return belowCount >= aboveCount ? middle : middle + 1;
}

/** Pairs of neighbours to merge, no partition twice. The smaller one moves. */
export function planMerges(
  partitions: readonly PartitionInfo[],
  usages: ReadonlyMap<PartitionId, Usage>,
  limits: ResizeLimits,
): PlannedMerge[] {
  const { splitBytes, splitWritesPerSecond, partitionsMin } = limits;
  // Two neighbours are merged only if the sums of their peaks are below both of these.
  const bytesEnd = splitBytes === undefined ? smallBytes : splitBytes / margin;
  const rateEnd =
    splitWritesPerSecond === undefined ? calmWritesPerSecond : splitWritesPerSecond / margin;
  const peaks = partitions
    .flatMap((info) =>
      info.range ? { info, ...info.range, ...peakOf(info, usages.get(info.partitionId)) } : [],
    )
    .sort((one, other) => one.fromHash - other.fromHash);
  const merges: PlannedMerge[] = [];
  for (let at = 0; peaks.length - merges.length > partitionsMin; at++) {
    const [lower, upper] = peaks.slice(at, at + 2);
    if (lower === undefined || upper === undefined) break;
    const bytes = lower.bytes + upper.bytes;
    const rate = lower.rate + upper.rate;
    if (bytes >= bytesEnd || rate >= rateEnd || placementOf(lower.info) !== placementOf(upper.info))
      continue;
    const [target, source] =
      lower.bytes >= upper.bytes ? [lower.info, upper.info] : [upper.info, lower.info];
    const reason = `together they had at most ${bytes} bytes and ${rate} writes per second, less than ${bytesEnd} and ${rateEnd}`;
    merges.push({ target, source, reason });
    at += 1;
  }
  return merges;
}

/** Infinite unless this range was watched for long enough. */
function peakOf(info: PartitionInfo, usage: Usage | undefined): { bytes: number; rate: number } {
  if (usage?.rangeVersion !== info.rangeVersion || usage.periods.length < calmPeriods)
    return { bytes: Number.POSITIVE_INFINITY, rate: Number.POSITIVE_INFINITY };
  return {
    bytes: Math.max(...usage.periods.map(({ bytes }) => bytes)),
    rate: Math.max(...usage.periods.map(({ writesPerSecond }) => writesPerSecond)),
  };
}

function placementOf({ replicationFactor, labels }: PartitionInfo): string {
  return [replicationFactor, ...labels.toSorted()].join();
}
