// The cases of the table in docs/reference/performance.md, and that table.

import { must } from '../../src/base/assert.ts';
import type { Outcome } from './alternation.ts';
import { type Case, caseName } from './candidate.ts';
import { doubtsOf, latenciesOf, overRuns } from './cluster-report.ts';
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
  { inFlight: 16_384, partitions: 16, bytes: 16 },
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
      const mark = doubtsOf(rounds.flat()).length > 0 ? '?' : '';
      const rate = shown(Number(median(rates).toPrecision(3))) + mark;
      return ratios.length > 0 ? `${rate} (${median(ratios).toFixed(2)}×)` : rate;
    };
    const p99sMs = overRuns(runs, ourName).rounds.map((run) => quantileMs(latenciesOf(run), 0.99));
    return [
      shown(asked.inFlight),
      `${asked.partitions}, ${asked.operation === 'taught' ? 'taught' : `${shown(asked.bytes)} B`}`,
      cellOf(ourName),
      shown(rounded(median(p99sMs))),
      ...others.map(cellOf),
    ];
  });
  return markdownOf(['in flight', 'partitions, payload', ourName, 'p99 ms', ...others], rows);
}
