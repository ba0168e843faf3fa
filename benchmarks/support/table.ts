// The cases of the table in docs/reference/performance.md, and that table.

import { must } from '../../src/base/assert.ts';
import type { Outcome } from './alternation.ts';
import { type Case, caseName } from './candidate.ts';
import { doubtsOf, latenciesOf, medianOf, overRuns } from './cluster-report.ts';
import { markdownOf, shown } from './figures.ts';
import { quantileMs } from './latencies.ts';
import { median, rounded } from './statistics.ts';
import { taughtBytes } from './taught.ts';

export const tableCases: readonly Case[] = [
  ...[1, 8, 64, 512].map((inFlight) => ({
    operation: 'taught' as const,
    inFlight,
    bytes: taughtBytes,
  })),
  ...[1, 64, 512, 4_096].map((inFlight) => ({ inFlight, bytes: 16 })),
  ...[512, 4_096].map((inFlight) => ({ inFlight, bytes: 1_024 })),
  ...[16, 256].map((partitions) => ({ inFlight: 512, partitions, bytes: 16 })),
  ...[1, 16, 256].map((partitions) => ({
    operation: 'taught' as const,
    caller: 'all' as const,
    inFlight: 512,
    partitions,
    bytes: taughtBytes,
  })),
].map((row) => ({ operation: 'write', caller: 'leader', partitions: 1, ...row }));

/** The outcomes of each case, one for each run. */
export function runsByCase(outcomes: readonly Outcome[]): readonly Outcome[][] {
  return [...Map.groupBy(outcomes, ({ asked }) => caseName(asked)).values()];
}

/**
 * In Markdown, with the median of the runs. Behind the rate of another candidate stands the ratio
 * of ours to it.
 */
export function markdownTable(outcomes: readonly Outcome[]): string {
  const [ourName = '', ...others] = new Set(outcomes.flatMap(({ rounds }) => [...rounds.keys()]));
  const rows = runsByCase(outcomes).map((runs) => {
    const { asked, rounds: candidates } = must(runs[0], 'a group has a member');
    const cellOf = (name: string): string => {
      if (!candidates.has(name)) return '–';
      const { rounds, rates, ratios } = overRuns(runs, name);
      const isSteady = runs.every(({ unsteady }) => !unsteady.includes(name));
      const mark = isSteady && doubtsOf(rounds.flat()).length === 0 ? '' : '?';
      const rate = shown(Number(median(rates).toPrecision(3))) + mark;
      return ratios.length > 0 ? `${rate} (${median(ratios).toFixed(2)}×)` : rate;
    };
    const ours = overRuns(runs, ourName).rounds;
    const p99sMs = ours.map((run) => quantileMs(latenciesOf(run), 0.99));
    return [
      caseName(asked),
      cellOf(ourName),
      shown(rounded(median(p99sMs))),
      shown(median(ours.map((run) => medianOf(run, 'cpuMicrosPerEntry')))),
      ...others.map(cellOf),
    ];
  });
  return markdownOf(['case', ourName, 'p99 ms', 'CPU µs', ...others], rows);
}
