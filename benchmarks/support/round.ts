// One round of the cluster benchmark: a load on a running cluster, and what its processes and their
// disk did for it. Rates are made of two readings of each process on its own clock, so that a late
// answer does not distort them.

import { join } from 'node:path';
import { setTimeout as pause } from 'node:timers/promises';
import { must } from '../../src/base/assert.ts';
import { type Case, caseName, type Reading, type RunningCluster } from './candidate.ts';
import { type Latencies, mergeLatencies, quantileMs } from './latencies.ts';
import { markMachine, othersCores } from './machine-load.ts';
import { rounded, sum } from './statistics.ts';
import { watchTraffic } from './traffic.ts';

export interface Timing {
  /** How long the load runs before it is measured. */
  readonly warmUpMs: number;
  readonly measureMs: number;
  /** The round goes on until so many calls have been answered. */
  readonly callCountMin?: number;
  /** Directory for `.cpuprofile` files, one per node. */
  readonly profileDirectory?: string | undefined;
}

/** Costs are sums over the nodes, and NaN where a candidate does not count them. */
export interface Round {
  /** Commits, or reads. */
  readonly perSecond: number;
  readonly latencies: Latencies;
  readonly p50Ms: number;
  readonly p99Ms: number;
  readonly p999Ms: number;
  /** Of each node. */
  readonly cpuSeconds: readonly number[];
  readonly cpuMicrosPerEntry: number;
  readonly syncsPerSecond: number;
  readonly syncsPerEntry: number;
  readonly framesPerEntry: number;
  readonly messagesPerEntry: number;
  readonly sentBytesPerEntry: number;
  readonly diskBytesPerEntry: number;
  /** Cores that other processes used meanwhile. */
  readonly othersCores: number;
  /** Elections and hand-overs; a round with one is not believed. */
  readonly leaderChanges: number;
  /** Failed calls by error code. */
  readonly failures: Readonly<Record<string, number>>;
}

type Span = readonly [before: readonly Reading[], after: readonly Reading[]];
type Counter = Exclude<keyof Reading, 'failures' | 'latencies'>;

const pollMs = 20;
const pollsMax = 1_000;
/** A reading costs the nodes as much as a few single calls. */
const countPollMs = 100;
const countPollsMax = 6_000;

/** @throws Error when an acknowledged write is missing on a node, or a process fails */
export async function measureRound(
  cluster: RunningCluster,
  asked: Case,
  timing: Timing,
): Promise<Round> {
  const { warmUpMs, measureMs, callCountMin = 0, profileDirectory } = timing;
  // Bytes are counted from rest to rest: the kernel's counts cannot be taken at the moment of a
  // reading.
  const [first, takeTraffic] = [await cluster.readings(), watchTraffic(cluster)];
  await cluster.startLoad(asked);
  await pause(warmUpMs);
  const stopProfile = profileDirectory
    ? await cluster.profile?.(join(profileDirectory, caseName(asked).replaceAll('/', '-')))
    : undefined;
  const [before, machine] = [await cluster.readings(), markMachine()];
  await pause(measureMs);
  let span: Span = [before, await cluster.readings()];
  for (let polls = 1; sum(growth(span, 'completedCount')) < callCountMin; polls++) {
    if (polls > countPollsMax) throw new Error(`fewer than ${callCountMin} calls were answered`);
    await pause(countPollMs);
    span = [before, await cluster.readings()];
  }
  const others = othersCores(machine, sum(growth(span, 'cpuMicros')));
  await stopProfile?.();
  await cluster.stopLoad();
  const count = sum(growth([first, await cluster.readings()], 'completedCount'));
  if (asked.operation !== 'read') await awaitApplied(cluster, first, count);
  const traffic = takeTraffic();
  return {
    ...figuresOf(span),
    sentBytesPerEntry: rounded(traffic.sentBytes / count),
    diskBytesPerEntry: rounded(traffic.diskBytes / count),
    othersCores: others,
  };
}

/** Why a round is not to be believed; empty if it is. */
export function disturbancesOf({ failures, leaderChanges }: Round): string[] {
  const failed = Object.entries(failures).map(([code, count]) => `${count} ${code}`);
  return leaderChanges > 0 ? [...failed, `${leaderChanges} leader changes`] : failed;
}

function figuresOf(span: Span): Omit<Round, `${string}BytesPerEntry` | 'othersCores'> {
  const durationsMs = growth(span, 'atMs');
  const perSecond = (counter: Counter): number =>
    sum(
      growth(span, counter).map(
        (count, at) => (1_000 * count) / must(durationsMs[at], 'one for each node'),
      ),
    );
  const perEntry = (counter: Counter): number =>
    rounded(perSecond(counter) / perSecond('completedCount'));
  const latencies = mergeLatencies(span[1].map((reading) => reading.latencies));
  return {
    perSecond: rounded(perSecond('completedCount')),
    latencies,
    p50Ms: quantileMs(latencies, 0.5),
    p99Ms: quantileMs(latencies, 0.99),
    p999Ms: quantileMs(latencies, 0.999),
    cpuSeconds: growth(span, 'cpuMicros').map((micros) => rounded(micros / 1e6)),
    cpuMicrosPerEntry: perEntry('cpuMicros'),
    syncsPerSecond: rounded(perSecond('syncCount')),
    syncsPerEntry: perEntry('syncCount'),
    framesPerEntry: perEntry('frameCount'),
    messagesPerEntry: perEntry('messageCount'),
    leaderChanges: sum(growth(span, 'leaderChanges')),
    failures: failuresOf(span),
  };
}

/** For each node. */
function growth([before, after]: Span, counter: Counter): readonly number[] {
  return after.map(
    (reading, at) => (reading[counter] ?? Number.NaN) - (before[at]?.[counter] ?? 0),
  );
}

function failuresOf([before, after]: Span): Readonly<Record<string, number>> {
  const counts: Record<string, number> = {};
  for (const [at, { failures }] of after.entries()) {
    for (const [code, total] of Object.entries(failures)) {
      const count = total - (before[at]?.failures[code] ?? 0);
      if (count > 0) counts[code] = (counts[code] ?? 0) + count;
    }
  }
  return counts;
}

/** Every acknowledged write is applied on every node, and nothing else unless a call has failed. */
async function awaitApplied(
  cluster: RunningCluster,
  first: readonly Reading[],
  count: number,
): Promise<void> {
  for (let polls = 1; ; polls++) {
    const readings = await cluster.readings();
    const applied = growth([first, readings], 'appliedCount');
    const hasFailed = readings.some(({ failures }) => Object.values(failures).some(Boolean));
    const hasSurplus = !hasFailed && Math.max(...applied) > count;
    if (hasSurplus || polls > pollsMax)
      throw new Error(
        `${count} writes were acknowledged, but the nodes applied ${applied.join(', ')}`,
      );
    if (Math.min(...applied) >= count) return;
    await pause(pollMs);
  }
}
