// What pairs of alternating rounds say about two candidates. It claims a difference only if a sign
// test supports it.

import { median } from './statistics.ts';

interface Round {
  readonly perSecond: number;
  /** Cores that other processes used meanwhile. */
  readonly othersCores: number;
}

export interface Comparison {
  /** Of our rate to the other's, over the pairs. */
  readonly median: number;
  readonly lowest: number;
  readonly highest: number;
  readonly verdict:
    | 'faster'
    | 'slower'
    | 'no clear difference'
    | 'too few rounds to judge'
    | 'the machine was too busy to judge';
}

/** The kernel's work for the disk counts as that of others, so this is not 0. */
export const othersCoresMax = 0.3;
/** How likely the same result may be between equal candidates. It takes six pairs to get below. */
const chanceMax = 0.05;

export function compareRounds(
  pairs: readonly (readonly [ours: Round, other: Round])[],
): Comparison {
  const ratios = pairs.map(([ours, other]) => ours.perSecond / other.perSecond);
  const spread = {
    median: median(ratios),
    lowest: Math.min(...ratios),
    highest: Math.max(...ratios),
  };
  if (median(pairs.flat().map(({ othersCores }) => othersCores)) > othersCoresMax)
    return { ...spread, verdict: 'the machine was too busy to judge' };
  if (chanceOf(0, pairs.length) > chanceMax)
    return { ...spread, verdict: 'too few rounds to judge' };
  const wins = ratios.filter((ratio) => ratio > 1).length;
  const losses = ratios.filter((ratio) => ratio < 1).length;
  if (chanceOf(Math.min(wins, losses), wins + losses) > chanceMax)
    return { ...spread, verdict: 'no clear difference' };
  return { ...spread, verdict: wins > losses ? 'faster' : 'slower' };
}

/** That one side of a fair coin comes up at most `rarer` times in `count` throws. */
function chanceOf(rarer: number, count: number): number {
  let [sum, term] = [0, 0.5 ** count];
  for (let times = 0; times <= rarer; times++) {
    sum += term;
    term *= (count - times) / (times + 1);
  }
  return 2 * sum;
}
