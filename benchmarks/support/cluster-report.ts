// What the cluster benchmark prints of a case: the medians of each candidate's rounds, and how the
// candidates compare.

import { must } from '../../src/base/assert.ts';
import { type Outcome, ourRounds } from './alternation.ts';
import { caseName } from './candidate.ts';
import { type Comparison, compareRounds, othersCoresMax } from './comparison.ts';
import { shown } from './figures.ts';
import { histogramLines, type Latencies, mergeLatencies, quantileMs } from './latencies.ts';
import { disturbancesOf, type Round } from './round.ts';
import { median, rounded, spreadOf } from './statistics.ts';

type Rounds = readonly Round[];
type Figure = { [Name in keyof Round]: Round[Name] extends number ? Name : never }[keyof Round];

const nameWidth = 16;
const columns: readonly (readonly [
  title: string,
  width: number,
  value: (rounds: Rounds, firstRate: number) => number | string,
])[] = [
  ['per second', 10, (rounds) => medianOf(rounds, 'perSecond')],
  ['spread', 6, (rounds) => spreadOf(rounds.map(({ perSecond }) => perSecond))],
  ['at first', 8, (_, firstRate) => firstRate],
  ['p50 ms', 7, (rounds) => quantileMs(latenciesOf(rounds), 0.5)],
  ['p99', 6, (rounds) => quantileMs(latenciesOf(rounds), 0.99)],
  ['p99.9', 6, (rounds) => quantileMs(latenciesOf(rounds), 0.999)],
  ['CPU s by node', 15, cpuByNode],
  ['syncs/s', 7, (rounds) => medianOf(rounds, 'syncsPerSecond')],
  ['| each: CPU µs', 14, (rounds) => medianOf(rounds, 'cpuMicrosPerEntry')],
  ['syncs', 7, (rounds) => medianOf(rounds, 'syncsPerEntry')],
  ['frames', 7, (rounds) => medianOf(rounds, 'framesPerEntry')],
  ['messages', 8, (rounds) => medianOf(rounds, 'messagesPerEntry')],
  ['B sent', 7, (rounds) => medianOf(rounds, 'sentBytesPerEntry')],
  ['B disk', 7, (rounds) => medianOf(rounds, 'diskBytesPerEntry')],
];

export function headLine(): string {
  return [''.padEnd(nameWidth), ...columns.map(([title, width]) => title.padStart(width))].join(
    ' ',
  );
}

export function outcomeLines(outcome: Outcome, hasHistogram: boolean): readonly string[] {
  const lines = [caseName(outcome.asked)];
  for (const [name, rounds] of outcome.rounds) {
    const firstRate = outcome.firstRates.get(name) ?? Number.NaN;
    const cells = columns.map(([, width, value]) =>
      shown(value(rounds, firstRate)).padStart(width),
    );
    const label = `  ${name}`.slice(0, nameWidth).padEnd(nameWidth);
    const doubts = [
      ...doubtsOf(rounds),
      ...(outcome.unsteady.includes(name) ? ['not steady'] : []),
    ];
    lines.push([label, ...cells, doubts.join(', ')].join(' ').trimEnd());
    if (hasHistogram) lines.push(...histogramLines(latenciesOf(rounds)));
  }
  for (const [name, comparison] of Object.entries(comparisonsOf(outcome))) {
    const { median: ratio, lowest, highest, verdict } = comparison;
    const spread = `${lowest.toFixed(2)} to ${highest.toFixed(2)}`;
    lines.push(`    ${ratio.toFixed(2)} times the rate of ${name} (${spread}): ${verdict}`);
  }
  return lines;
}

/** @param runs the outcomes of one case in several runs */
export function medianLines(runs: readonly Outcome[]): readonly string[] {
  const { asked, rounds } = must(runs[0], 'there was a run');
  const lines = [...rounds.keys()].map((name) => {
    const { rates, firstRate, ratios } = overRuns(runs, name);
    const figures = [shown(rounded(median(rates))), spreadOf(rates), shown(firstRate)];
    const cells = figures.map((figure, at) => figure.padStart(columns[at]?.[1] ?? 0));
    const range = `${Math.min(...ratios).toFixed(2)} to ${Math.max(...ratios).toFixed(2)}`;
    const ratio =
      ratios.length > 0 ? ` ours is ${median(ratios).toFixed(2)} times it (${range})` : '';
    return [`  ${name}`.slice(0, nameWidth).padEnd(nameWidth), ...cells, ratio].join(' ').trimEnd();
  });
  return [caseName(asked), ...lines];
}

/** What several runs of one case say of a candidate. The lists have a figure for each run. */
export function overRuns(
  runs: readonly Outcome[],
  name: string,
): { rounds: Rounds[]; rates: number[]; ratios: number[]; firstRate: number } {
  const rounds = runs.map((run) => run.rounds.get(name) ?? []);
  return {
    rounds,
    rates: rounds.map((each) => medianOf(each, 'perSecond')),
    ratios: runs.flatMap((run) => comparisonsOf(run)[name]?.median ?? []),
    firstRate: rounded(median(runs.map((run) => run.firstRates.get(name) ?? Number.NaN))),
  };
}

/** Of the first candidate with each other one, by the name of that. */
export function comparisonsOf(outcome: Outcome): Readonly<Record<string, Comparison>> {
  const withOurs = (rounds: Rounds): Comparison =>
    compareRounds(
      ourRounds(outcome).map((ours, at) => [ours, must(rounds[at], 'all run every round')]),
    );
  return Object.fromEntries(
    [...outcome.rounds].slice(1).map(([name, rounds]) => [name, withOurs(rounds)]),
  );
}

export function medianOf(rounds: Rounds, figure: Figure): number {
  return rounded(median(rounds.map((round) => round[figure])));
}

export function latenciesOf(rounds: Rounds): Latencies {
  return mergeLatencies(rounds.map(({ latencies }) => latencies));
}

/** What speaks against the figures of these rounds. */
export function doubtsOf(rounds: Rounds): readonly string[] {
  const others = medianOf(rounds, 'othersCores');
  const doubts = rounds.flatMap(disturbancesOf);
  return others > othersCoresMax ? [...doubts, `others used ${others} cores`] : doubts;
}

function cpuByNode(rounds: Rounds): string {
  const ofNode = (at: number): number =>
    median(rounds.map(({ cpuSeconds }) => cpuSeconds[at] ?? 0));
  return (rounds[0]?.cpuSeconds ?? []).map((_, at) => ofNode(at).toFixed(2)).join(' ');
}
