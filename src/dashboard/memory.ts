// What a node's card says about its memory: the limit that is nearest, and how near the node is to
// refusing writes.

import type { NodeReport } from '../index.ts';

/** The use of one limit. */
export interface MemoryFigures {
  readonly title: string;
  readonly usedBytes: number;
  readonly limitBytes: number;
  /**
   * The use as a percentage of the threshold at which writes are refused, at most 100. That
   * threshold may lie below the limit itself.
   */
  readonly percent: number;
  readonly isRefusing: boolean;
}

/** Undefined if the node knows no limit. */
export function memoryFigures({ memory }: Pick<NodeReport, 'memory'>): MemoryFigures | undefined {
  if (memory?.nearestLimit === undefined) return undefined;
  const { process, stateBytes, quotaBytes, nearestLimit, fullness, isRefusing } = memory;
  const uses = {
    heap: ['Heap', process?.heapBytes, process?.heapLimitBytes],
    resident: ['Memory', process?.residentBytes, process?.residentLimitBytes],
    quota: ['Quota', stateBytes, quotaBytes],
  } as const;
  const [title, usedBytes, limitBytes] = uses[nearestLimit];
  if (usedBytes === undefined || limitBytes === undefined) return undefined;
  const percent = Math.min(100, Math.round(100 * fullness));
  return { title, usedBytes, limitBytes, percent, isRefusing };
}
