// Whole runs of sides that take turns, and what is printed of them. Every figure is found for each
// run alone, and the median of the runs is shown: a run shares its processes among its rounds, and
// so shares their luck.

import { must } from '../../src/base/assert.ts';
import { othersCoresMax } from './comparison.ts';
import { markdownOf, shown } from './figures.ts';
import { median, rounded, spreadOf, sum } from './statistics.ts';
import { type Case, measureCase, type Result, type Round, type Schedule } from './turns.ts';

/** A load on a side, by their names. */
export type Place = Pick<Result, 'side' | 'load'>;

export interface Benchmark {
  readonly schedule: Schedule;
  /** Starts new processes, which `stack` ends. Every run has the same cases. */
  casesOfRun(stack: AsyncDisposableStack, run: number): AsyncIterable<Case>;
  /** The others with which a row is compared, as far as they are in its case. */
  readonly othersOf: (own: Place) => readonly Place[];
}

/** One load on one side. */
export interface Row extends Place {
  readonly inFlight: number;
  readonly runs: readonly Result[];
  /** As multiples of the other's figures. `rates` has one for each run. */
  readonly ratios: readonly (Place & { readonly rates: number[]; readonly cpu: number })[];
}

const columns: readonly (readonly [title: string, width: number, (row: Row) => number | string])[] =
  [
    ['load', 10, ({ load }) => load],
    ['in flight', 9, ({ inFlight }) => inFlight],
    ['side', 18, ({ side }) => side],
    ['per second', 10, (row) => Math.round(rateOf(row))],
    ['spread', 6, (row) => spreadOf(samplesOf(row))],
    ['at first', 8, (row) => Math.round(firstRateOf(row))],
    ['p99 ms', 6, (row) => rounded(medianOf(row, ({ p99Ms }) => p99Ms ?? Number.NaN))],
    ['CPU µs', 7, (row) => rounded(overRuns(row, cpuMicrosOf))],
    ['callers', 7, (row) => rounded(overRuns(row, callersMicrosOf))],
    ['B disk', 7, (row) => Math.round(overRuns(row, diskBytesOf))],
  ];

/** Prints each case of each run as it ends, and then the medians of the runs. */
export async function measureRuns(benchmark: Benchmark): Promise<readonly Row[]> {
  const { schedule, othersOf } = benchmark;
  const byCase: Result[][][] = [];
  for (let run = 1; run <= schedule.runCount; run++) {
    const startMs = performance.now();
    await using stack = new AsyncDisposableStack();
    printHead(`Run ${run} of ${schedule.runCount}`);
    let at = 0;
    for await (const asked of benchmark.casesOfRun(stack, run)) {
      const results = await measureCase(asked, schedule);
      byCase[at] = [...(byCase[at] ?? []), results];
      for (const row of rowsOf([results], othersOf)) printRow(row);
      at += 1;
    }
    console.log(`The run took ${Math.round((performance.now() - startMs) / 1_000)} s.`);
  }
  const rows = byCase.flatMap((runs) => rowsOf(runs, othersOf));
  if (schedule.runCount > 1) {
    printHead(`The median of ${schedule.runCount} runs`);
    for (const row of rows) printRow(row);
  }
  return rows;
}

/** @param runs the results of one case in each run */
export function rowsOf(runs: readonly Result[][], othersOf: Benchmark['othersOf']): Row[] {
  const resultsAt = ({ side, load }: Place): Result[] =>
    runs.flat().filter((each) => each.side === side && each.load === load);
  return (runs[0] ?? []).map(({ side, load, inFlight }) => {
    const own = resultsAt({ side, load });
    const ratios = othersOf({ side, load }).flatMap((place) => {
      const pairs = resultsAt(place).map((other, at) => [own[at] as Result, other] as const);
      if (pairs.length === 0 || (place.side === side && place.load === load)) return [];
      const cpu = median(pairs.map(([ours, other]) => cpuMicrosOf(ours) / cpuMicrosOf(other)));
      return [{ ...place, rates: pairs.map(([ours, other]) => rateRatioOf(ours, other)), cpu }];
    });
    return { side, load, inFlight, runs: own, ratios };
  });
}

/**
 * In Markdown: the rates with their first ratio to another side, and the rates of the first calls.
 *
 * @param titles of the columns, by side; other sides are left out
 */
export function markdownTables(rows: readonly Row[], titles: Record<string, string>): string {
  const sides = Object.keys(titles).filter((side) => rows.some((row) => row.side === side));
  const tableOf = (some: readonly Row[], cellOf: (row: Row) => string): string => {
    const lines = [...Map.groupBy(some, ({ load, inFlight }) => `${load} ${inFlight}`).values()];
    const loads = some.map(({ load }) => load);
    const cells = lines.map((line) => {
      const { load, inFlight } = must(line[0], 'a group has a member');
      const found = sides.map((side) => line.find((row) => row.side === side));
      return [load, shown(inFlight), ...found.map((row) => (row ? cellOf(row) : '–'))];
    });
    cells.sort(([a = ''], [b = '']) => loads.indexOf(a) - loads.indexOf(b));
    return markdownOf(['call', 'in flight', ...sides.map((side) => `${titles[side]}`)], cells);
  };
  const withRatio = (row: Row): string => {
    const rate = digits(rateOf(row), 3) + (doubtsOf(row).length > 0 ? '?' : '');
    const ratio = row.ratios.find(({ side }) => side !== row.side && sides.includes(side));
    return ratio ? `${rate} (${digits(median(ratio.rates), 2)})` : rate;
  };
  const lone = rows.filter(({ inFlight }) => inFlight === 1);
  const first = tableOf(lone, (row) => digits(firstRateOf(row), 3));
  const rates = `\n${tableOf(rows, withRatio)}`;
  return lone.length > 0 ? `${rates}\n\nThe first calls of each case:\n\n${first}` : rates;
}

export function rateOf(row: Row): number {
  return medianOf(row, perSecond);
}

function printHead(title: string): void {
  console.log(`\n${title}\n${columns.map(([name, width]) => name.padStart(width)).join(' ')}`);
}

function printRow(row: Row): void {
  const cells = columns.map(([, width, cellOf]) => shown(cellOf(row)).padStart(width));
  const ratios = row.ratios.map(({ side, load, rates, cpu }) => {
    const range = [Math.min(...rates), Math.max(...rates)].map((rate) => rate.toFixed(2));
    const notes = [...(rates.length > 1 ? [range.join(' to ')] : []), `CPU ${cpu.toFixed(2)}`];
    return `${median(rates).toFixed(2)} × ${side === row.side ? load : side} (${notes.join(', ')})`;
  });
  console.log([cells.join(' '), ...ratios, ...doubtsOf(row)].join('  '));
}

export function doubtsOf(row: Row): string[] {
  const others = medianOf(row, ({ othersCores }) => othersCores);
  return [
    ...(others > othersCoresMax ? [`others used ${others.toFixed(1)} cores`] : []),
    ...(row.runs.some(({ hasNewLeader }) => hasNewLeader) ? ['the leader has changed'] : []),
  ];
}

/** The rates of the runs, or those of the rounds of a single run. */
function samplesOf({ runs }: Row): number[] {
  const rates = runs.map(({ rounds }) => rounds.map(perSecond));
  return runs.length === 1 ? rates.flat() : rates.map(median);
}

function overRuns({ runs }: Row, figureOf: (result: Result) => number): number {
  return median(runs.map(figureOf));
}

function medianOf(row: Row, figureOf: (round: Round) => number): number {
  return overRuns(row, ({ rounds }) => median(rounds.map(figureOf)));
}

function firstRateOf(row: Row): number {
  return overRuns(row, ({ warmUps: [first] }) => (first ? perSecond(first) : Number.NaN));
}

/** Round by round, because the machine's speed drifts. */
function rateRatioOf(own: Result, other: Result): number {
  return median(
    own.rounds.map((round, at) => perSecond(round) / perSecond(other.rounds[at] as Round)),
  );
}

function perSecond({ count, ms }: Round): number {
  return (1_000 * count) / ms;
}

function cpuMicrosOf({ rounds }: Result): number {
  return (1_000 * sum(rounds.map(({ cpuMs }) => cpuMs))) / callsIn(rounds);
}

function callersMicrosOf({ rounds }: Result): number {
  return (1_000 * sum(rounds.map(({ callersCpuMs }) => callersCpuMs))) / callsIn(rounds);
}

function diskBytesOf({ diskBytes, warmUps, rounds }: Result): number {
  return diskBytes / callsIn([...warmUps, ...rounds]);
}

function callsIn(rounds: readonly Round[]): number {
  return sum(rounds.map(({ count }) => count));
}

export function digits(value: number, count: number): string {
  return shown(Number(value.toPrecision(count)));
}
