// How do rate and latency change with partitions, nodes, payload and load, and the start with the
// length of the log? Each curve is stored as `curve-NAME.json` and drawn as `curve-NAME.svg`. See
// benchmarks/README.md.
//
//   npm run bench -- curves [partitions] [nodes] [payload] [load] [log]
//     [--at X,X,…] [--warm-up 9] [--seconds 1] [--out .kommander/curves] [--draw]

import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { must } from '../src/base/assert.ts';
import { alternate, ourRounds } from './support/alternation.ts';
import { choiceOf, durationMsOf, numberOf, reportUsage, UsageError } from './support/arguments.ts';
import type { Case } from './support/candidate.ts';
import { compiledEntry } from './support/cluster-processes.ts';
import { doubtsOf } from './support/cluster-report.ts';
import { shown } from './support/figures.ts';
import { libraryCandidate } from './support/library-candidate.ts';
import { measureLongLog, usualLog } from './support/long-log.ts';
import { describeMachine } from './support/machine-load.ts';
import { type Axis, type Point, plot } from './support/plot.ts';
import type { Round } from './support/round.ts';
import { rounded } from './support/statistics.ts';
import { withStoreRoot } from './support/store-root.ts';

interface Curve extends Axis {
  readonly xs: readonly number[];
  readonly measure: (xs: readonly number[], root: string) => AsyncIterable<Point>;
}

const curves = {
  partitions: {
    title: 'partitions',
    scale: 'log',
    xs: [1, 10, 100, 1_000, 10_000],
    measure: (xs, root) => overClusters('partitions', xs, root),
  },
  nodes: {
    title: 'nodes on one machine',
    scale: 'linear',
    xs: [1, 3, 5, 7],
    measure: (xs, root) => overClusters('nodes', xs, root),
  },
  payload: {
    title: 'bytes of a write',
    scale: 'bytes',
    xs: [16, 128, 1_024, 8_192, 65_536, 1_048_576],
    measure: overPayload,
  },
  load: {
    title: 'load, % of the peak',
    scale: 'linear',
    xs: [5, 25, 50, 75, 90],
    measure: overLoad,
  },
  log: {
    title: 'entries in the log',
    scale: 'log',
    xs: [1e4, 1e5, 1e6, 1e7, 1e8],
    measure: overLog,
  },
} satisfies Record<string, Curve>;

const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    at: { type: 'string' },
    'warm-up': { type: 'string', default: '9' },
    seconds: { type: 'string', default: '1' },
    out: { type: 'string', default: '.kommander/curves' },
    draw: { type: 'boolean' },
  },
});
const warmUpMs = durationMsOf('warm-up', values['warm-up']);
const measureMs = durationMsOf('seconds', values.seconds);
const usual: Case = {
  operation: 'write',
  caller: 'leader',
  partitions: 1,
  bytes: 16,
  inFlight: 4_096,
};
/** Of the payloads in flight; a node would refuse 512 writes of a MiB. */
const inFlightMebibytesMax = 8;
const roundCount = 3;
let entry: string | undefined;

async function main(root: string): Promise<void> {
  const all = Object.keys(curves) as (keyof typeof curves)[];
  const names = positionals.map((name) => choiceOf('curve', name, all));
  if (values.at !== undefined && (names.length !== 1 || values.draw))
    throw new UsageError('--at needs the name of one curve, and no --draw');
  mkdirSync(values.out, { recursive: true });
  for (const name of names.length > 0 ? names : all) {
    const file = join(values.out, `curve-${name}`);
    if (!values.draw) await renew(curves[name], `${file}.json`, root);
    const { points } = JSON.parse(readFileSync(`${file}.json`, 'utf8')) as { points: Point[] };
    writeFileSync(`${file}.svg`, plot(curves[name], points));
    console.log(`wrote ${file}.svg`);
  }
}

async function renew({ title, xs, measure }: Curve, file: string, root: string): Promise<void> {
  const bounds = { min: 1, max: Math.max(...xs) };
  const chosen = values.at?.split(',').map((x) => numberOf('at', x, bounds)) ?? xs;
  const machine = describeMachine(root);
  console.log(`${title}; ${machine}`);
  const points: Point[] = [];
  for await (const point of measure(
    chosen.toSorted((a, b) => a - b),
    root,
  )) {
    points.push(point);
    const figures = Object.entries(point.figures).map(
      ([name, value]) => `${name} ${shown(value).padEnd(9)}`,
    );
    console.log([shown(point.x).padStart(11), ...figures, point.line, point.doubts].join('  '));
  }
  writeFileSync(file, `${JSON.stringify({ machine, points }, undefined, 2)}\n`);
}

async function* overClusters(
  what: 'partitions' | 'nodes',
  xs: readonly number[],
  root: string,
): AsyncGenerator<Point> {
  for (const x of xs) {
    const cases = [512, 4_096].map((inFlight) => ({ ...usual, [what]: x, inFlight }));
    for await (const [{ inFlight }, round] of onOneCluster(cases, root))
      yield {
        x,
        line: `${shown(inFlight)} writes of 16 B in flight`,
        ...resultOf(round, { 'CPU µs per write': round.cpuMicrosPerEntry }),
      };
  }
}

async function* overPayload(xs: readonly number[], root: string): AsyncGenerator<Point> {
  const cases = xs.map((bytes) => ({
    ...usual,
    bytes,
    inFlight: Math.min(512, Math.floor((inFlightMebibytesMax * 2 ** 20) / bytes)),
  }));
  const line = `512 writes in flight, but at most ${inFlightMebibytesMax} MiB`;
  for await (const [{ bytes }, round] of onOneCluster(cases, root))
    yield {
      x: bytes,
      line,
      ...resultOf(round, { 'MB/s': rounded((round.perSecond * bytes) / 1e6) }),
    };
}

async function* overLoad(xs: readonly number[], root: string): AsyncGenerator<Point> {
  let peak = 0;
  // Lazy, because the first case finds the peak.
  function* cases(): Generator<Case> {
    yield usual;
    for (const percent of xs) yield { ...usual, duePerSecond: (peak * percent) / 100 };
  }
  for await (const [{ duePerSecond }, round] of onOneCluster(cases(), root)) {
    if (duePerSecond === undefined) {
      peak = round.perSecond;
      continue;
    }
    const line = `open loop of 16 B; the peak is ${shown(peak)} writes/s`;
    yield {
      x: Math.round((100 * duePerSecond) / peak),
      line,
      ...resultOf(round, { 'p50, ms': round.p50Ms }),
    };
  }
}

async function* overLog(xs: readonly number[], root: string): AsyncGenerator<Point> {
  const line = `one node; entries of 16 B in runs of ${usualLog.entriesPerRun}`;
  for await (const row of measureLongLog(root, xs, { ...usualLog, loadMs: measureMs })) {
    const figures = {
      'start, ms': rounded(row.startMs),
      'resident memory, MB': rounded(row.residentBytes / 1e6),
      'disk, MB': rounded(row.diskBytes / 1e6),
      'writes/s': rounded(row.writesPerSecond),
      'p99, ms': rounded(row.p99Ms),
    };
    yield { x: row.entryCount, line, figures, doubts: '' };
  }
}

/** Yields the median round of each case. */
async function* onOneCluster(
  cases: Iterable<Case>,
  root: string,
): AsyncGenerator<readonly [Case, Round]> {
  entry ??= compiledEntry(join(root, 'program'));
  const candidate = libraryCandidate('Kommander', { wal: 'default', placement: 'spread', entry });
  const schedule = { warmUpMs, measureMs, roundCount, directory: join(root, 'stores') };
  for await (const outcome of alternate([candidate], cases, schedule)) {
    const rounds = ourRounds(outcome).toSorted((a, b) => a.perSecond - b.perSecond);
    yield [outcome.asked, must(rounds[roundCount >> 1], 'every round was measured')];
  }
}

function resultOf(round: Round, more: Point['figures']): Pick<Point, 'figures' | 'doubts'> {
  return {
    figures: { 'writes/s': round.perSecond, 'p99, ms': round.p99Ms, ...more },
    doubts: doubtsOf([round]).join(', '),
  };
}

await withStoreRoot('curves', main).catch(reportUsage);
