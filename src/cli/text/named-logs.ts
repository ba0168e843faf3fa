// Named logs and their limits on a terminal. Limits are shown exactly, and as the flags take them,
// because a change of one limit has to repeat the other.

import { periodText } from '../../base/durations.ts';
import type { RetentionJson } from '../../http/operators/json/partitions.ts';
import type { RetentionLimits } from '../../index.ts';
import type { Wire } from '../remote/wire.ts';
import { alignedLines } from '../terminal/table.ts';

interface LogRow {
  readonly partition: number;
  readonly name?: string;
  readonly keep?: RetentionLimits;
  readonly firstIndex?: number | undefined;
  readonly bytes?: number | undefined;
}

/** The largest first. */
const timeUnits = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1_000, ms: 1 } as const;

/**
 * A table of those partitions that are named logs, after an empty line.
 * @param unknown stands for an index or a size that is missing
 */
export function logLines(partitions: readonly Wire<LogRow>[], unknown: string): string[] {
  const rows = partitions.flatMap(({ partition, name, keep = {}, firstIndex, bytes }) => {
    if (name === undefined) return [];
    const limits = [keep.bytes ?? '-', keep.ms ? timeText(keep.ms) : '-'];
    return [[name, partition, firstIndex ?? unknown, bytes ?? unknown, ...limits].map(String)];
  });
  if (rows.length === 0) return [];
  const columns = ['log', 'partition', 'firstIndex', 'bytes', 'keepBytes', 'keepTime'];
  return ['', ...alignedLines([columns, ...rows])];
}

export function retentionText({ partition, keep }: Wire<RetentionJson>): string {
  return `partition ${partition} keeps ${limitsText(keep)}\n`;
}

export function limitsText({ bytes, ms }: Wire<RetentionLimits>): string {
  const entries = bytes ? `its newest ${bytes} bytes` : 'all entries';
  if (!ms) return `${entries}, however old`;
  // In words, so that nobody takes 6m for months.
  return `${entries} for ${ms % 1_000 === 0 ? periodText(ms) : `${ms} ms`}`;
}

function timeText(ms: number): string {
  const [unit, unitMs] = Object.entries(timeUnits).find(([, each]) => ms % each === 0) ?? ['ms', 1];
  return `${ms / unitMs}${unit}`;
}
