// Decides at which memory fullness a node refuses writes. Fullness is the use of the heap or of
// resident memory, scaled so that 1 is where writes are normally refused, such as at 80 % of the
// heap's limit.
//
// A refusal helps only if the writes fill the memory, by growing the states of the state machines.
// But the application's own data counts towards fullness too. So the node keeps a steady level: the
// fullness with which it has started, or that was reached while the states were small. If that
// level is high, the threshold is raised above 1. This tolerance is off if the application has
// asked for the memory guard, by `memoryGuard: true`, `memoryBytesMax` or a gauge of its own.

import { fullnessMarks } from '../../../base/thresholds.ts';
import type { MemoryStatus } from '../../shared/index.ts';
import { usesOf } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { areStatesTiny } from './state-sizes.ts';

type Figures = Pick<MemoryStatus, 'process' | 'spareHeapBytes' | 'stateBytes'>;

/** States count as small while they are known to need less than this share of a limit. */
const smallShare = 1 / 64;
/** How far fullness may rise above a steady level: 2.4 % of the heap. */
const slack = 0.03;
/**
 * While the states are small, no write is refused below this fullness, so the application may fill
 * its memory slowly. With larger states, writes are always refused from here on, so that restarts
 * do not raise the threshold step by step. The reserve for accepted work ends here too.
 */
export const toleratedFullness = 1.06;

/** The fullness of a limit from which writes are refused now. Called once per measurement. */
export function refusalThreshold(
  replicas: Replicas,
  figures: Figures,
  { limit, fullness }: { readonly limit: 'heap' | 'resident'; readonly fullness: number },
): number {
  const { status, phase } = replicas.memoryWatch;
  const threshold = isGuardRequested(replicas)
    ? 1
    : toleratedThreshold(replicas, figures, limit, fullness);
  // Hysteresis: a node that refuses writes accepts them again only somewhat below the threshold.
  if (isShortOfMemory(status))
    return threshold === 1 ? fullnessMarks.relieved : threshold - slack / 2;
  // During a snapshot the heap's use can only be estimated, so the threshold is a little higher.
  return phase === 'snapshotting' && limit === 'heap'
    ? threshold * fullnessMarks.fullInSnapshot
    : threshold;
}

/** Whether writes are refused for lack of memory, and not for a quota. */
export function isShortOfMemory({ isRefusing, nearestLimit }: MemoryStatus): boolean {
  return isRefusing && nearestLimit !== 'quota';
}

function isGuardRequested({ settings }: Replicas): boolean {
  const { hasExplicitGuard, memoryBytesMax, memoryGauge } = settings;
  return hasExplicitGuard || memoryBytesMax > 0 || memoryGauge?._isDefault !== true;
}

/**
 * Updates the steady level, the fullness that the writes have not caused, and derives the threshold
 * from it. The level is the fullness at the start, or what the application's own data has reached
 * while the states were small.
 */
function toleratedThreshold(
  replicas: Replicas,
  figures: Figures,
  limit: 'heap' | 'resident',
  fullness: number,
): number {
  const { memoryWatch, node } = replicas;
  const [, limitBytes = 0] = usesOf(figures)[limit] ?? [];
  const isSmall = figures.stateBytes + figures.spareHeapBytes < smallShare * limitBytes;
  let level = memoryWatch.steadyLevels[limit];
  // The level follows the fullness during the start, and while there is room. With small states it
  // also follows the fullness across 1. Once above 1, it rises further only if every machine
  // reports that its state cannot be what fills memory (`areStatesTiny`).
  if (level === undefined || node.isReplaying || fullness < fullnessMarks.relieved)
    level = fullness;
  else if (isSmall && fullness > level && fullness >= 1 && (level < 1 || areStatesTiny(replicas)))
    level = fullness;
  memoryWatch.steadyLevels[limit] = level;
  if (isSmall) return Math.max(level + slack, toleratedFullness);
  return Math.max(1, Math.min(level + slack, toleratedFullness));
}
