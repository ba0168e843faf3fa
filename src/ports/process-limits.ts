// The memory limits of this process: V8's old generation, and the container or machine.

import { readFileSync } from 'node:fs';
import { freemem, totalmem } from 'node:os';
import process from 'node:process';
import { getHeapStatistics } from 'node:v8';
import { resourceLimits } from 'node:worker_threads';

const mib = 1_048_576;
/** V8's default limit for its young generation: 3 semi-spaces, each a 64th of the old one. */
const defaultYoung = { share: 3 / 67, bytesMax: 192 * mib } as const;

export interface HeapFacts {
  /** V8's `heap_size_limit`. */
  readonly totalLimitBytes: number;
  /** The flags of Node.js in the order in which it reads them. */
  readonly flags: string;
  /** The memory of the container or machine. */
  readonly memoryBytes: number;
  /** The limit of the young generation, which only a worker thread knows. */
  readonly youngMib: number | undefined;
}

/**
 * Bun has no V8 and no heap limit. Its `getHeapStatistics` invents a limit, and walks the whole
 * heap in each call.
 */
const hasV8 = process.versions.bun === undefined;

/** The bytes of this thread's objects, with garbage, and of the pages that hold them. */
export function heapUse(): { readonly usedBytes: number; readonly pagesBytes: number } {
  if (!hasV8) {
    const { heapUsed } = process.memoryUsage();
    return { usedBytes: heapUsed, pagesBytes: heapUsed };
  }
  const { used_heap_size: usedBytes, total_physical_size: pagesBytes } = getHeapStatistics();
  return { usedBytes, pagesBytes };
}

/** The limit at which V8 aborts this thread. */
export function ownHeapLimit(): number {
  if (!hasV8) return containerBytes();
  return oldGenerationLimit({
    totalLimitBytes: getHeapStatistics().heap_size_limit,
    flags: [process.env.NODE_OPTIONS, ...process.execArgv].join(' '),
    memoryBytes: containerBytes(),
    youngMib: resourceLimits.maxYoungGenerationSizeMb,
  });
}

/**
 * V8 reports only the sum of both generations, such as 256 MiB for an old generation of 64 MiB. The
 * young generation holds no lasting data, so it must not count.
 */
export function oldGenerationLimit(facts: HeapFacts): number {
  const { totalLimitBytes, memoryBytes } = facts;
  const flags = facts.flags.replaceAll('_', '-');
  const flag = (name: string): number =>
    Number([...flags.matchAll(new RegExp(`--${name}[= ]"?([\\d.]+)`, 'g'))].at(-1)?.[1]);
  const candidates = [
    (flag('max-old-space-size-percentage') / 100) * memoryBytes,
    flag('max-old-space-size') * mib,
    totalLimitBytes - 3 * flag('max-semi-space-size') * mib,
    totalLimitBytes - (facts.youngMib ?? Number.NaN) * mib,
  ];
  // A program may have changed NODE_OPTIONS for its children, so a flag counts only if it fits.
  const isPlausible = (bytes: number): boolean =>
    bytes > 0 &&
    bytes < totalLimitBytes &&
    totalLimitBytes - bytes <= (3 * flag('max-semi-space-size') * mib || 2 * defaultYoung.bytesMax);
  return Math.floor(
    candidates.find(isPlausible) ??
      totalLimitBytes - Math.min(defaultYoung.bytesMax, defaultYoung.share * totalLimitBytes),
  );
}

/** The most memory that this process may have. Other processes on the host lower the limit. */
export function residentLimit(residentBytes: number): number {
  // Other systems count their caches as used.
  const leftBytes = process.platform === 'linux' ? residentBytes + freemem() : Infinity;
  return Math.min(containerBytes(), leftBytes);
}

/** Resident pages of files, such as the program. The system reclaims them if memory is short. */
export function fileBackedBytes(): number {
  try {
    const [, kib = 0] =
      /^RssFile:\s*(\d+)/m.exec(readFileSync('/proc/self/status', 'latin1')) ?? [];
    return Number(kib) * 1_024;
  } catch {
    // Only Linux has the file, and the permission model may forbid it.
    return 0;
  }
}

/** The memory of the container, or else of the machine. */
export function containerBytes(): number {
  return Math.min(process.constrainedMemory() || Infinity, totalmem());
}
