// Checks the memory of a node: before its start by the limits of this process and the stored
// snapshots, and afterwards by its own report.

import { freemem, totalmem } from 'node:os';
import { getHeapStatistics } from 'node:v8';
import { isWindowsShell } from '../../base/shell-word.ts';
import { fullnessMarks, memoryShares } from '../../base/thresholds.ts';
import { listed, sizeText } from '../../base/wording.ts';
import type { Finding, NodeReport, StateSize } from '../../index.ts';
import { storedStates } from '../../offline/index.ts';
import type { ServeOptions } from '../../server/options/serve.ts';
import type { Wire } from '../remote/wire.ts';
import { memoryText } from '../terminal/memory-text.ts';
import { type Check, failed, ok, problemOf, unchecked, warning } from './check.ts';
import type { DirectoryState } from './directory.ts';

const mib = 1_048_576;
/** About the resident memory of a server that has only restored its snapshots. */
const leastNeed = { baseBytes: 96 * mib, perStoredByte: 1.1 } as const;
/**
 * The likely peak of resident memory. It includes full caches, what the allocator retains after
 * large requests, and a log that has grown as large as the snapshots, at which point the next
 * checkpoint is made.
 */
const likelyNeed = { baseBytes: 240 * mib, perStoredByte: 2.2 } as const;

/** The memory limits of a node that is started in the same way as this process. */
export interface MemoryLimits {
  /** The limit of V8's heap, young and old generation together. */
  readonly heapBytes: number;
  /** The memory of the container or machine, or `--memory-bytes-max` if that is less. */
  readonly memoryBytes: number;
  /** The part of `memoryBytes` that other processes leave free now. */
  readonly availableBytes: number;
  readonly quotaBytes: number | undefined;
}

export async function checkMemory(options: ServeOptions, state: DirectoryState): Promise<Check[]> {
  const { data, memoryBytesMax = Infinity, quotaBytes, memoryGuard } = options;
  const memoryBytes = Math.min(process.constrainedMemory() || Infinity, totalmem(), memoryBytesMax);
  // Outside Linux, `freemem` counts the file cache as used, so its figure is ignored.
  const leftBytes = process.platform === 'linux' ? process.memoryUsage.rss() + freemem() : Infinity;
  const limits = {
    heapBytes: getHeapStatistics().heap_size_limit,
    memoryBytes,
    availableBytes: Math.min(memoryBytes, leftBytes),
    quotaBytes,
  };
  const checks = [judgeHeap(limits)];
  if (memoryGuard === false)
    checks.push(
      warning(
        'memory',
        'with --memory-guard false the node takes puts until it is killed',
        'Remove the option.',
      ),
    );
  try {
    const states = state === 'closed' && data !== undefined ? await storedStates(data) : [];
    return [...checks, judgeSnapshotFit(states, limits)];
  } catch (error) {
    return [...checks, unchecked('memory', `the sizes of the snapshots: ${problemOf(error)}`)];
  }
}

/**
 * V8 collects garbage by its own limit, so a heap that is too large outgrows the memory without
 * holding any data.
 */
export function judgeHeap({ heapBytes, memoryBytes }: MemoryLimits): Check {
  const found = `a heap of ${sizeText(heapBytes)} in ${sizeText(memoryBytes)} of memory, as this shell has them`;
  if (heapBytes <= memoryShares.residentFull * memoryBytes) return ok('memory', found);
  const [oldMib, semiMib] = [2, 64].map((parts) => Math.ceil(memoryBytes / parts / mib));
  const flags = `--max-old-space-size=${oldMib} --max-semi-space-size=${semiMib}`;
  const how = isWindowsShell()
    ? `with \`${flags}\` in the variable NODE_OPTIONS`
    : `with \`NODE_OPTIONS="${flags}"\``;
  return warning(
    'memory',
    `${found}: garbage can fill the memory before it is collected`,
    `Start the node ${how}; its keys lie outside the heap.`,
  );
}

/**
 * Whether the stored snapshots fit. What the log has added since is not known without reading it.
 */
export function judgeSnapshotFit(states: readonly StateSize[], limits: MemoryLimits): Check {
  const { availableBytes, quotaBytes = Infinity } = limits;
  const storedBytes = states.reduce((sum, { stateBytes }) => sum + stateBytes, 0);
  const bytesOf = (need: Record<'baseBytes' | 'perStoredByte', number>): number =>
    need.baseBytes + need.perStoredByte * storedBytes;
  const [leastBytes, likelyBytes] = [bytesOf(leastNeed), bytesOf(likelyNeed)];
  const what =
    states.length === 0
      ? 'without snapshots'
      : `with its snapshots of ${sizeText(storedBytes)} (${sizesText(states)})`;
  const found = `${what} the node needs about ${sizeText(leastBytes)} to ${sizeText(likelyBytes)} of ${sizeText(availableBytes)}`;
  const step = `Give it ${sizeText(likelyBytes / memoryShares.residentFull / fullnessMarks.nearlyFull)} or more: see its container, other processes and --memory-bytes-max.`;
  if (leastBytes >= memoryShares.lastSafe * availableBytes)
    return failed('memory', `${found}: too much for a start`, step);
  if (likelyBytes >= memoryShares.residentFull * availableBytes)
    return warning('memory', `${found}: it may be full, or not start`, step);
  if (storedBytes < fullnessMarks.nearlyFull * quotaBytes) return ok('memory', found);
  return warning(
    'memory',
    `${found}; its quota of ${sizeText(quotaBytes)} is reached or near`,
    'Raise --quota-bytes, or delete keys after the start.',
  );
}

/**
 * Checks a running node. The verdict follows the node's own diagnosis of its memory, if it has one.
 */
export function judgeMemory(report: Wire<NodeReport>, findings: readonly Finding[]): Check[] {
  const { nodeId, memory, largestStates = [] } = report;
  if (!memory) return [unchecked('memory', 'the node does not report it')];
  const finding = findings.find(
    (each) => each.nodeId === nodeId && each.cause.startsWith('memory-'),
  );
  const sizes =
    largestStates.length === 0 ? [] : [ok('memory', `largest states: ${sizesText(largestStates)}`)];
  if (finding === undefined) return [ok('memory', memoryText(memory)), ...sizes];
  const judge = finding.severity === 'critical' ? failed : warning;
  return [
    judge('memory', `${finding.summary} (${memoryText(memory)})`, finding.nextStep),
    ...sizes,
  ];
}

/** @param states largest first */
function sizesText(states: readonly StateSize[]): string {
  return listed(
    states.map(
      ({ partitionId, stateBytes }) => `${sizeText(stateBytes)} in partition ${partitionId}`,
    ),
  );
}
