// Draws the thresholds that switch a node's shortcuts on, as FoundationDB's simulator draws its
// knobs. With the usual ones, the light load of a simulated run would hardly reach a shortcut.

import { type Thresholds, usualThresholds } from '../../../node/replica/state/shortcuts.ts';
import { oneOf, randomStreamOf } from './options.ts';

const eagerValues: Readonly<Record<Exclude<keyof Thresholds, 'windowMax'>, readonly number[]>> = {
  streakMin: [1, 1, 2],
  streakGapTicks: [4, 20],
  busyAppendsMin: [0, 0, 1, 4],
  denseAwakeMax: [0, 64],
  gapMsMax: [10, 30, 60],
  closeAppendsMin: [0, 1, 3],
  heldEntriesMin: [1, 2, 16],
  postponedEntriesMin: [1, 4, 128],
  loneWritesMin: [0, 1, 8],
  quickSessionsMax: [0, 0, 4, 16],
};

/** A third of the seeds keep the usual thresholds. */
export function drawnThresholds(seed: number): Thresholds {
  const random = randomStreamOf(seed, 'thresholds');
  if (random.below(3) === 0) return usualThresholds;
  const drawn = Object.entries(eagerValues).map(([name, values]) => [name, oneOf(random, values)]);
  return Object.fromEntries(drawn) as Thresholds;
}

/** So small that a spike which the checker can still search overloads a partition. */
export function drawnWindow(seed: number): Pick<Thresholds, 'windowMax'> {
  return { windowMax: oneOf(randomStreamOf(seed, 'window'), [1, 2, 4, 16, Infinity]) };
}
