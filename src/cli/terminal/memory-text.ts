// The memory of a node in words, for `status`, `partitions` and `doctor`. The figures come as JSON,
// so what is absent is null.

import { sizeText } from '../../base/wording.ts';
import type { MemoryLimit, MemoryStatus } from '../../index.ts';
import type { Wire } from '../remote/wire.ts';

const limitNames: Readonly<Record<MemoryLimit, string>> = {
  heap: 'heap',
  resident: 'resident memory',
  quota: 'quota',
};

/** There are no lines for an answer without `memory`. */
export function memoryLines(
  nodeId: string,
  memory: Wire<MemoryStatus> | null | undefined,
): string[] {
  if (!memory) return [];
  const refusal = `node ${nodeId} is full: puts to its partitions are refused; see kommander explain`;
  return [`memory of ${nodeId}: ${memoryText(memory)}`, ...(memory.isRefusing ? [refusal] : [])];
}

/**
 * Each use against its limit. At 100 % puts are refused, which is before the process has used all
 * of its memory.
 */
export function memoryText(memory: Wire<MemoryStatus>): string {
  const { process, stateBytes, quotaBytes, nearestLimit, fullness } = memory;
  const uses = [
    process && `heap ${sizeText(process.heapBytes)} of ${sizeText(process.heapLimitBytes)}`,
    process &&
      `resident ${sizeText(process.residentBytes)} of ${sizeText(process.residentLimitBytes)}`,
    `states ${sizeText(stateBytes)}${quotaBytes ? ` of ${sizeText(quotaBytes)}` : ''}`,
  ];
  const share = nearestLimit
    ? `; ${Math.floor(100 * fullness)} % full (${limitNames[nearestLimit]})`
    : '';
  return uses.filter(Boolean).join(', ') + share;
}
