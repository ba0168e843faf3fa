// The tables of the benchmark `tpcc` in Markdown: throughput, and what a transaction costs.

import { markdownOf, shown } from '../support/figures.ts';
import { median, sum } from '../support/statistics.ts';
import type { Result, Round } from '../support/turns.ts';
import { digits, doubtsOf, type Row, rateOf } from '../support/turns-report.ts';

/** Behind the throughput of another side stands ours as a multiple of it. */
export function throughputTable(rows: readonly Row[]): string {
  return tableOf(rows, 'transactions per second', (line) => {
    const ours = line.find(({ side }) => side === 'kommander');
    return line.map((row) => {
      const rate = digits(rateOf(row), 3) + (doubtsOf(row).length > 0 ? '?' : '');
      const ratio = ours?.ratios.find(({ side }) => side === row.side);
      return [row.side, ratio ? `${rate} (${digits(median(ratio.rates), 2)})` : rate];
    });
  });
}

/** The leader has the terminals and runs the queries, as plain SQLite does. */
export function cpuTable(rows: readonly Row[]): string {
  const ofLeader = ({ callersCpuMs }: Round): number => callersCpuMs;
  const ofFollower = ({ cpuMs, callersCpuMs }: Round): number => (cpuMs - callersCpuMs) / 2;
  return tableOf(rows, 'CPU time ÷ plain SQLite', (line) => {
    const floor = line.find(({ side }) => side === 'sqlite');
    const ratioOf = ({ runs }: Row, cpuMsOf: (round: Round) => number): string => {
      const ratios = (floor?.runs ?? []).map(
        (run, at) => perCall(runs[at] as Result, cpuMsOf) / perCall(run, ofLeader),
      );
      return digits(median(ratios), 2);
    };
    return line
      .filter(({ side }) => side.startsWith('kommander'))
      .flatMap((row): Cell[] => [
        [`${row.side}, leader`, ratioOf(row, ofLeader)],
        [`${row.side}, follower`, ratioOf(row, ofFollower)],
      ]);
  });
}

export function bytesTable(rows: readonly Row[]): string {
  const kbOf = ({ writtenBytes = Number.NaN }: Round): number => writtenBytes / 1_000;
  return tableOf(rows, 'KB written for a transaction', (line) =>
    line.map(({ side, runs }) => [side, digits(median(runs.map((run) => perCall(run, kbOf))), 3)]),
  );
}

type Cell = readonly [column: string, text: string];

function tableOf(rows: readonly Row[], title: string, cellsOf: (line: Row[]) => Cell[]): string {
  const lines = [...Map.groupBy(rows, ({ inFlight }) => inFlight)]
    .sort(([a], [b]) => a - b)
    .map(([count, line]): Cell[] => [['terminals', shown(count)], ...cellsOf(line)]);
  const head = (lines[0] ?? []).map(([column]) => column);
  const texts = lines.map((cells) => cells.map(([, text]) => text));
  return `\n${title}:\n\n${markdownOf(head, texts)}`;
}

function perCall({ rounds }: Result, figureOf: (round: Round) => number): number {
  return sum(rounds.map(figureOf)) / sum(rounds.map(({ count }) => count));
}
