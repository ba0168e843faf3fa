// Draws the time and kind of every fault from the seed before the run begins. Each fault makes its
// other choices from a random stream of its own, so shrinking a failing run can leave one fault out
// without changing the others.

import type { Random } from '../../../base/random.ts';
import {
  type FaultKind,
  faultKinds,
  fleetFaultKinds,
  rangeFaultKinds,
  trialKinds,
} from './fault-kinds.ts';
import { oneOf, randomStreamOf, type SimulationSettings } from './options.ts';

export interface PlannedFault {
  /** The fault's position in the plan. */
  readonly number: number;
  readonly atMs: number;
  readonly kind: FaultKind;
  readonly random: Random;
}

/** The latest start of the first fault. Some seeds disturb the cluster while it forms. */
const quietMsMax = 1_000;
/** The share of a run in which faults begin. The quiet rest lets the last faults take effect. */
export const faultPhaseShare = 0.95;

export function planFaults(
  settings: SimulationSettings,
  only: readonly number[] | undefined,
): PlannedFault[] {
  const { seed, profile, durationMs } = settings;
  const random = randomStreamOf(seed, 'faults');
  const weights = drawWeights(random, profile.weights, profile.offPercent);
  const total = weights.reduce((sum, [, weight]) => sum + weight, 0);
  const faults: PlannedFault[] = [];
  if (total === 0) return faults;
  const gapMs = oneOf(random, profile.gapMs);
  // A cluster forms only while all its first members run, which among faults a large one rarely
  // does.
  const formingMs = profile.startsLarge ? 2 * settings.electionMs : 0;
  for (let atMs = formingMs + random.below(quietMsMax); atMs < durationMs * faultPhaseShare;) {
    const number = faults.length;
    const kind = pick(weights, random.below(total));
    faults.push({ number, atMs, kind, random: randomStreamOf(seed, `fault ${number}`) });
    atMs += 1 + random.below(2 * gapMs);
  }
  return only === undefined ? faults : faults.filter(({ number }) => only.includes(number));
}

type Weights = readonly (readonly [FaultKind, number])[];

function drawWeights(
  random: Random,
  weights: Readonly<Partial<Record<FaultKind, number>>>,
  offPercent: number,
): Weights {
  const kinds = { ...faultKinds, ...fleetFaultKinds, ...rangeFaultKinds, ...trialKinds };
  return (Object.keys(kinds) as FaultKind[])
    .filter((kind) => (weights[kind] ?? 0) > 0)
    .map((kind) => [kind, random.below(100) < offPercent ? 0 : (weights[kind] ?? 0)] as const);
}

function pick(weights: Weights, at: number): FaultKind {
  let rest = at;
  for (const [kind, weight] of weights) {
    if (rest < weight) return kind;
    rest -= weight;
  }
  throw new RangeError('a place beyond all weights');
}
