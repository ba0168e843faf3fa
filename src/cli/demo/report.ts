// The text that the demo prints: the live table, the progress line without a terminal, and the
// summary. demo.ts decides where it is printed.

import { availableParallelism } from 'node:os';
import type { RecordableHistogram } from 'node:perf_hooks';
import { isWindowsShell } from '../../base/shell-word.ts';
import type { Cluster } from './cluster.ts';
import { type Load, readBackEvery } from './load.ts';
import type { DemoOptions } from './options.ts';
import type { Pauses } from './split-scenario.ts';

/** The figures of a run. */
export interface Summary {
  /** Writes that were begun. */
  readonly writes: number;
  /** Writes that were acknowledged. */
  readonly acknowledged: number;
  /** Writes that may have taken effect or not: no answer, or an answer that said so. */
  readonly indeterminate: number;
  /** Acknowledged writes that are missing, or that a read contradicted. Must be 0. */
  readonly lost: number;
  /** Times that a partition got another leader. */
  readonly leaderChanges: number;
  /** Longest time between two acknowledged writes of one partition, in milliseconds. */
  readonly unavailableMsMax: number;
  /** Acknowledged writes per second of load. */
  readonly writesPerSecond: number;
  /** Latency of acknowledged writes in milliseconds. */
  readonly p50Ms: number;
  readonly p99Ms: number;
  /** Only `--split` measures them. */
  readonly pausesMs?: Pauses;
}

/**
 * The summary of a load that has ended after `loadMs`; `lostCount` includes the losses that the
 * final read of all keys has found.
 */
export function summaryOf(
  load: Load,
  totals: { readonly loadMs: number; readonly leaderChanges: number; readonly lostAtEnd: number },
): Summary {
  const {
    writes,
    acknowledgedCount: acknowledged,
    indeterminateCount: indeterminate,
    lostCount,
  } = load.counts;
  return {
    writes,
    acknowledged,
    indeterminate,
    lost: lostCount + totals.lostAtEnd,
    leaderChanges: totals.leaderChanges,
    unavailableMsMax: Math.round(load.availability.longestMs(load.startMs + totals.loadMs)),
    writesPerSecond: Math.round(acknowledged / (totals.loadMs / 1_000)),
    p50Ms: percentileMs(load.latency, 50),
    p99Ms: percentileMs(load.latency, 99),
  };
}

export function summaryText(summary: Summary): string {
  const rows: [string, string][] = [
    ['writes', count(summary.writes)],
    ['acknowledged', `${count(summary.acknowledged)} (${count(summary.writesPerSecond)}/s)`],
    ['indeterminate', count(summary.indeterminate)],
    [
      'lost',
      `${count(summary.lost)}${summary.lost === 0 ? '' : '   <-- acknowledged writes are missing'}`,
    ],
    ['leader changes', count(summary.leaderChanges)],
    ['longest gap of a partition', `${count(summary.unavailableMsMax)} ms`],
    ['latency p50 / p99', `${summary.p50Ms} ms / ${summary.p99Ms} ms`],
    ...(summary.pausesMs === undefined ? [] : pauseRows(summary.pausesMs)),
  ];
  return rows.map(([name, value]) => `  ${name.padEnd(28)}${value}`).join('\n');
}

function pauseRows({ split, merge, transfer, idle }: Pauses): [string, string][] {
  const kinds = {
    'of a split': split,
    'of a merge': merge,
    'of a moved leader': transfer,
    'without a change': idle,
  };
  return Object.entries(kinds)
    .filter(([, pauses]) => pauses.length > 0)
    .map(([kind, pauses]) => {
      const median = pauses.toSorted((one, other) => one - other)[pauses.length >>> 1];
      return [
        `pause ${kind}`,
        `longest ${Math.max(...pauses)} ms, median ${median} ms, of ${pauses.length}`,
      ];
    });
}

export interface LiveFigures {
  readonly cluster: Cluster;
  readonly load: Load;
  readonly title: string;
  readonly elapsedMs: number;
  /** Acknowledged writes per second since the last update. */
  readonly writesPerSecond: number;
  readonly lastEvent: string;
}

/** Partitions whose roles fit in a row; with more, only their number is shown. */
const partitionColumnsMax = 32;

/** The live table, one string per line. */
export function tableLines(figures: LiveFigures): readonly string[] {
  const { cluster, load, title, elapsedMs, writesPerSecond, lastEvent } = figures;
  const { acknowledgedCount, indeterminateCount, failedCount, lostCount } = load.counts;
  const partitionCount = load.availability.partitionCount;
  const hasColumns = partitionCount <= partitionColumnsMax;
  const [view] = cluster.nodes.flatMap((node) => cluster.viewOf(node) ?? []);
  const ids = view?.partitions.slice(1).map(({ partition }) => `${partition}`.padStart(3)) ?? [];
  const columns = hasColumns ? ids.join('') : '';
  const rows = cluster.nodes.map((node) => {
    const partitions = cluster.viewOf(node)?.partitions.filter(({ partition }) => partition > 0);
    const leads = partitions?.filter(({ role }) => role === 'leader').length ?? 0;
    const applied = partitions?.reduce((sum, each) => sum + each.lastApplied, 0);
    const roles =
      partitions
        ?.map(({ role, hasReplica }) => (hasReplica ? roleLetter(role) : '').padStart(3))
        .join('') ?? '';
    return [
      node.nodeId.padEnd(6),
      new URL(node.url).host.padEnd(16),
      (node.phase === 'member' ? node.state : node.phase).padEnd(10),
      `${leads}`.padStart(5),
      (applied === undefined ? '-' : count(applied)).padStart(13),
      hasColumns ? `  ${roles}` : '',
    ].join('');
  });
  return [
    `${title} · ${Math.floor(elapsedMs / 1_000)} s`,
    '',
    `${'node'.padEnd(6)}${'http'.padEnd(16)}${'state'.padEnd(10)}leads      applied  ${columns}`,
    ...rows,
    '',
    `${count(writesPerSecond)} writes/s   p50 ${percentileMs(load.recentLatency, 50)} ms   p99 ${percentileMs(load.recentLatency, 99)} ms`,
    `acknowledged ${count(acknowledgedCount)}   indeterminate ${count(indeterminateCount)}   refused ${count(failedCount)}   contradicted ${count(lostCount)}`,
    `leader changes ${cluster.leaders.changeCount}   longest gap ${Math.round(load.availability.longestMs(load.startMs + elapsedMs))} ms`,
    lastEvent,
  ];
}

/** One line for logs and pipes. */
export function progressLine(figures: LiveFigures): string {
  const { cluster, load, elapsedMs, writesPerSecond } = figures;
  const { acknowledgedCount, indeterminateCount, lostCount } = load.counts;
  return [
    `${Math.floor(elapsedMs / 1_000)} s`,
    `${count(writesPerSecond)} writes/s`,
    `p50 ${percentileMs(load.recentLatency, 50)} ms`,
    `p99 ${percentileMs(load.recentLatency, 99)} ms`,
    `acknowledged ${count(acknowledgedCount)}`,
    `indeterminate ${count(indeterminateCount)}`,
    `contradicted ${count(lostCount)}`,
    `leader changes ${cluster.leaders.changeCount}`,
  ].join('  ');
}

/** What the rate means, so that nobody mistakes it for a benchmark result. */
export function explanation({ clients, wal }: Pick<DemoOptions, 'clients' | 'wal'>): string {
  const stored = wal === 'memory' ? 'holds it in memory' : 'has synced it to the disk';
  return [
    `Measured: ${count(clients)} writers share one kommander/client and put small values over HTTP, exactly once.`,
    `A write counts when a quorum ${stored}. One in ${readBackEvery} is read back; reads do not count.`,
    `The writers and all nodes share the ${availableParallelism()} cores of this host, and the first seconds are slow.`,
    'A service that embeds the library needs no HTTP, and is several times faster.',
  ].join('\n');
}

/** How to try a cluster that runs until Ctrl-C. */
export function invitation(url: string, otherUrl: string): string {
  // In Windows PowerShell, `curl` names another command.
  const curl = isWindowsShell() ? 'curl.exe' : 'curl';
  return [
    'Try it from another terminal:',
    `  ${curl} -X PUT ${url}/v1/kv/greeting -d hello`,
    `  ${curl} ${otherUrl}/v1/kv/greeting`,
    `  ${curl} ${url}/v1/status`,
    `The dashboard is at ${url}/`,
    'Ctrl-C ends it.',
  ].join('\n');
}

function roleLetter(role: string): string {
  const letters: Readonly<Record<string, string>> = { leader: 'L', follower: '·' };
  return letters[role] ?? '?';
}

/** In milliseconds with three significant decimals; 0 when nothing was recorded. */
function percentileMs(histogram: RecordableHistogram, percentile: number): number {
  return histogram.count === 0 ? 0 : Math.round(histogram.percentile(percentile)) / 1_000;
}

function count(value: number): string {
  return Math.round(value).toLocaleString('en-US');
}
