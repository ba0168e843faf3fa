// Decides from one measurement whether a node refuses writes. The function is pure;
// `memory-usage.ts` measures, and acts on the verdict. Fullness is the use of a limit, scaled so
// that 1 is where writes are normally refused, such as at 80 % of the heap's limit.
//
// A refusal helps only if the writes fill the memory, by growing the states of the state machines.
// But the application's own data counts towards fullness too. So the node keeps a steady fullness:
// that with which it has started, or that was reached while the states were small. If it is high,
// the threshold is raised above 1. This tolerance is off if the application has asked for the
// memory guard, by `memoryGuard: true`, `memoryBytesMax` or a gauge of its own.

import { fullnessMarks } from '../../../base/thresholds.ts';
import type { MemoryLimit, MemoryStatus } from '../../shared/index.ts';
import { fullnessOf, usesOf } from '../../shared/index.ts';
import type { MemoryWatch } from '../state/memory.ts';

/** States count as small while they are known to need less than this share of a limit. */
const smallShare = 1 / 64;
/** How far fullness may rise above the steady one: 2.4 % of the heap. */
const slack = 0.03;
/**
 * While the states are small, no write is refused below this fullness, so the application may fill
 * its memory slowly. With larger states, writes are always refused from here on, so that restarts
 * do not raise the threshold step by step. The reserve for accepted work ends here too.
 */
const toleratedFullness = 1.06;

/** What one measurement has found. */
export interface MemoryFacts {
  readonly figures: Pick<MemoryStatus, 'process' | 'spareHeapBytes' | 'stateBytes' | 'quotaBytes'>;
  /** With `off`, only a quota refuses writes. `strict` has no tolerance. */
  readonly guard: 'off' | 'tolerant' | 'strict';
  readonly isSnapshotting: boolean;
  /** The node is starting. */
  readonly isReplaying: boolean;
  /**
   * Whether every machine reports that its state cannot be what fills memory. It is asked only if
   * that matters, because the answer visits every partition.
   */
  readonly areStatesTiny: () => boolean;
}

export interface MemoryVerdict extends LastVerdict {
  /** Whether work that was accepted before may still add data. */
  readonly hasReserve: boolean;
}

/** What a verdict leaves for the next one. */
export type LastVerdict = Readonly<Pick<MemoryWatch, 'status' | 'steadyFullness'>>;

/** A limit of the process, and how full it is. */
interface Measured {
  readonly limit: 'heap' | 'resident';
  readonly fullness: number;
}

/** The status names the fullest limit that refuses writes, or else the fullest of all. */
export function memoryVerdict(last: LastVerdict, facts: MemoryFacts): MemoryVerdict {
  const limits = Object.entries(fullnessOf(facts.figures)) as [MemoryLimit, number][];
  limits.sort(([, one], [, other]) => other - one);
  const steadyFullness = { ...last.steadyFullness };
  if (facts.guard === 'tolerant')
    for (const [limit, fullness] of limits)
      if (limit !== 'quota')
        steadyFullness[limit] = steadyFullnessOf(last, facts, { limit, fullness });
  const exceededLimits = limits.filter(([limit, fullness]) => {
    // A quota is exact, so its refusal can end at the same figure at which it began.
    if (limit === 'quota') return fullness >= 1;
    if (facts.guard === 'off') return false;
    const threshold =
      facts.guard === 'strict' ? 1 : toleratedThreshold(facts, limit, steadyFullness[limit]);
    return fullness >= withHysteresis(last, facts, { limit, threshold });
  });
  const [nearestLimit, fullness = 0] = exceededLimits[0] ?? limits[0] ?? [];
  return {
    status: { ...facts.figures, nearestLimit, fullness, isRefusing: exceededLimits.length > 0 },
    steadyFullness,
    // Beyond a quota, nothing crashes.
    hasReserve: exceededLimits.every(
      ([limit, fullness]) => limit === 'quota' || fullness < toleratedFullness,
    ),
  };
}

/** Whether writes are refused for lack of memory, and not for a quota. */
export function isShortOfMemory({ isRefusing, nearestLimit }: MemoryStatus): boolean {
  return isRefusing && nearestLimit !== 'quota';
}

/**
 * The fullness that the writes have not caused. It follows the fullness during the start, and while
 * there is room. With small states it also follows the fullness across 1. Once above 1, it rises
 * further only if the states are tiny.
 */
function steadyFullnessOf(
  { steadyFullness }: LastVerdict,
  facts: MemoryFacts,
  { limit, fullness }: Measured,
): number {
  const steady = steadyFullness[limit];
  if (steady === undefined || facts.isReplaying || fullness < fullnessMarks.relieved)
    return fullness;
  const hasRisen = areStatesSmall(facts, limit) && fullness > steady && fullness >= 1;
  return hasRisen && (steady < 1 || facts.areStatesTiny()) ? fullness : steady;
}

function toleratedThreshold(facts: MemoryFacts, limit: Measured['limit'], steady = 0): number {
  if (areStatesSmall(facts, limit)) return Math.max(steady + slack, toleratedFullness);
  return Math.max(1, Math.min(steady + slack, toleratedFullness));
}

function areStatesSmall({ figures }: MemoryFacts, limit: Measured['limit']): boolean {
  const [, limitBytes = 0] = usesOf(figures)[limit] ?? [];
  return figures.stateBytes + figures.spareHeapBytes < smallShare * limitBytes;
}

/** Moves a threshold so that the verdict does not flip with a collection or a snapshot. */
function withHysteresis(
  { status }: LastVerdict,
  { isSnapshotting }: MemoryFacts,
  { limit, threshold }: { readonly limit: Measured['limit']; readonly threshold: number },
): number {
  // A node that refuses writes accepts them again only somewhat below the threshold.
  if (isShortOfMemory(status))
    return threshold === 1 ? fullnessMarks.relieved : threshold - slack / 2;
  // During a snapshot the heap's use can only be estimated, so the threshold is a little higher.
  return isSnapshotting && limit === 'heap' ? threshold * fullnessMarks.fullInSnapshot : threshold;
}
