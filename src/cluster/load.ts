// Tells the balancer how busy each partition is, and which nodes are slow; pure functions. The
// measurements are noisy, and a balancer that followed them directly would keep moving replicas. So
// both answers have hysteresis. The unit of time is the election timeout.
//
// A partition's heat is its load in multiples of the mean load, rounded to a whole number. Heat 0
// is called quiet. A node counts as slow once its delays were far above those of the others in
// several samples in a row, and then stays so for a period called its probation.

import type { NodeId } from '../ports/node-id.ts';

/** Per election timeout. */
export interface Rates {
  readonly writes: number;
  readonly bytes: number;
}

/** Election timeouts over which rates are averaged. */
const averagedElections = 10;
/** So many bytes weigh as much as one more write. */
const bytesPerWrite = 4_096;
/** The least load that has heat 1, so that a nearly idle cluster is balanced by number alone. */
const unitLoadMin = 20;
/** The factor by which the load must differ from the heat before the heat changes. */
const heatBand = 1.8;
/**
 * In multiples of the mean load: heat 1 falls to 0 only below the first value, and heat 0 rises
 * only above the second.
 */
const quietBand = { below: 0.25, above: 0.6 } as const;

/** The moving average after a sample that covers `elections`. */
export function averaged(before: Rates | undefined, sample: Rates, sampleElections: number): Rates {
  if (before === undefined) return sample;
  const share = sampleElections / (sampleElections + averagedElections);
  return {
    writes: before.writes + share * (sample.writes - before.writes),
    bytes: before.bytes + share * (sample.bytes - before.bytes),
  };
}

export interface Heated {
  readonly rates: Rates | undefined;
  readonly loadLevel: number;
}

/** The next heat of each partition: about its load in multiples of the mean. */
export function nextHeats(partitions: readonly Heated[]): number[] {
  const loadOf = ({ rates }: Heated): number =>
    rates ? rates.writes + rates.bytes / bytesPerWrite : 0;
  const total = partitions.reduce((sum, each) => sum + loadOf(each), 0);
  const unit = Math.max(unitLoadMin, total / partitions.length);
  return partitions.map((each) => {
    const units = loadOf(each) / unit;
    const low = each.loadLevel === 1 ? quietBand.below : each.loadLevel / heatBand;
    const high = each.loadLevel === 0 ? quietBand.above : each.loadLevel * heatBand;
    return units >= low && units <= high ? each.loadLevel : Math.round(units);
  });
}

/** Mean delays of a node during one sample; undefined where nothing was measured. */
export interface Delays {
  readonly disk: number | undefined;
  readonly eventLoop: number | undefined;
}

export interface Health {
  /** Consecutive samples in which the node lagged behind the others. */
  readonly laggingSampleCount: number;
  /** The node counts as slow until this time. */
  readonly slowUntil: number;
  /** How long the node counts as slow after its last bad sample. */
  readonly probation: number;
}

export const goodHealth: Health = { laggingSampleCount: 0, slowUntil: -Infinity, probation: 0 };

const healthLimits = {
  /** A node lags if its delay exceeds this multiple of the others' median, plus `delayMin`. */
  lagFactor: 3,
  delayMin: 0.02,
  /** A sync takes several turns of the event loop, and a tick is late by half a turn on average. */
  syncDelaysMax: 8,
  strikesMax: 3,
  probationMin: 60,
  probationMax: 3_840,
} as const;

/** Which delay is much longer on this node than on most others, if any. */
export function lagOf(
  samples: ReadonlyMap<NodeId, Delays>,
  nodeId: NodeId,
): keyof Delays | undefined {
  return (['disk', 'eventLoop'] as const).find((part) => {
    const others = [...samples].flatMap(([id, delays]) =>
      id === nodeId ? [] : (delays[part] ?? []),
    );
    const median = others.sort((a, b) => a - b)[Math.floor(others.length / 2)] ?? Infinity;
    return (
      (samples.get(nodeId)?.[part] ?? 0) > healthLimits.lagFactor * median + healthLimits.delayMin
    );
  });
}

/** Whether a node's syncs lag by more than its event loop can explain. */
export function isDiskLagging(samples: ReadonlyMap<NodeId, Delays>, nodeId: NodeId): boolean {
  const { disk = 0, eventLoop = 0 } = samples.get(nodeId) ?? {};
  const own = { disk: disk - healthLimits.syncDelaysMax * eventLoop, eventLoop };
  return lagOf(new Map(samples).set(nodeId, own), nodeId) === 'disk';
}

/**
 * The health after one more sample. Some nodes are slow only while they lead. Such a node recovers
 * when the balancer takes its leaderships away, and relapses when it gets them back. So each
 * relapse doubles the probation, unless the node was healthy for `probationMax` in between.
 */
export function nextHealth(health: Health, isLagging: boolean, now: number): Health {
  const { strikesMax, probationMin, probationMax } = healthLimits;
  const laggingSampleCount = isLagging ? health.laggingSampleCount + 1 : 0;
  if (laggingSampleCount < strikesMax) return { ...health, laggingSampleCount };
  let { probation } = health;
  if (now > health.slowUntil + probationMax) probation = probationMin;
  else if (now >= health.slowUntil) probation = Math.min(2 * probation, probationMax);
  return { laggingSampleCount, slowUntil: now + probation, probation };
}
