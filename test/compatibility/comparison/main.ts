// `npm run compare-releases`: runs seeded workloads on today's code and on earlier releases, and
// names each source of calls that is served differently. It fails if a source newly fails.
//
//   --with COMMIT   a release to compare with; may be repeated (default: the last one)
//   --of COMMIT     what is compared with it (default: today's code)
//   --failures      run a release only where a source fails now: much quicker, but blind to latency
//   --seed N        the first seed (default 1)
//   --seeds N       how many (default 100, or with --seed one, whose workload is then printed)

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import process from 'node:process';
import { parseArgs } from 'node:util';
import { must } from '../../../src/base/assert.ts';
import { linkPackages, unpackCommit } from '../../support/release-files.ts';
import { releases } from '../upgrades/releases.ts';
import { type Difference, differenceOf } from './differences.ts';
import { type Library, libraryAt } from './libraries.ts';
import { runWorkload, type Summary } from './run.ts';
import { workloadOf } from './workloads.ts';

const commits = [...releases.keys()];
const { values: args } = parseArgs({
  options: {
    with: { type: 'string', multiple: true, default: commits.slice(-1) },
    of: { type: 'string' },
    failures: { type: 'boolean', default: false },
    seed: { type: 'string' },
    seeds: { type: 'string' },
  },
});
const firstSeed = Number(args.seed ?? 1);
const seedCount = Number(args.seeds ?? (args.seed === undefined ? 100 : 1));
if (![firstSeed, seedCount].every((each) => Number.isSafeInteger(each) && each > 0))
  refuse('--seed and --seeds take whole numbers from 1 on');
const generation = Math.min(
  ...args.with.map(
    (commit) =>
      releases.get(commit.slice(0, 7)) ?? refuse(`--with takes one of ${commits.join(', ')}`),
  ),
);

const library = await (args.of === undefined ? libraryAt() : libraryOf(args.of));
const rivals = await Promise.all(
  args.with.map(async (commit) => ({
    commit,
    earlier: await libraryOf(commit),
    found: [] as Difference[],
  })),
);
// Failures are many, and their stacks would take most of the time.
Error.stackTraceLimit = 1;
for (let seed = firstSeed; seed < firstSeed + seedCount; seed++)
  await compare(seed).catch((cause: unknown) => {
    throw new Error(`the run of seed ${seed} has failed`, { cause });
  });
for (const { commit, found } of rivals) {
  const counts = [...Map.groupBy(found, String)].map(([kind, { length }]) => `${kind} ${length}`);
  print(
    `sources in ${seedCount} seeds, against ${commit}: ${counts.sort().join(', ') || 'all alike'}`,
  );
}
process.exit(rivals.some(({ found }) => found.includes('fails')) ? 1 : 0);

async function compare(seed: number): Promise<void> {
  const workload = workloadOf(seed, generation);
  if (seedCount === 1) print(JSON.stringify(workload));
  let results: Record<string, Summary> | undefined;
  for (const { commit, earlier, found } of rivals) {
    if (results === undefined || workload.earlier?.length)
      results = await runWorkload(workload, library, earlier);
    if (args.failures && Object.values(results).every(({ failedCount }) => failedCount === 0))
      continue;
    const earlierResults = await runWorkload(workload, earlier);
    for (const source of workload.sources) {
      const before = must(earlierResults[source.name], 'each source has a summary');
      const now = must(results[source.name], 'each source has a summary');
      const difference = differenceOf(workload, source, { before, now });
      if (difference !== undefined) found.push(difference);
      else if (seedCount > 1) continue;
      const title = `seed ${seed}, ${source.name} at ${source.at}: ${difference ?? 'alike'}`;
      print(`${title}. ${commit}: ${textOf(before)}. Now: ${textOf(now)}.`);
    }
  }
}

function textOf({ callCount, failedCount, codes, p99Ms, longestMs }: Summary): string {
  if (failedCount > 0) return `${failedCount} of ${callCount} fail (${codes.join(', ')})`;
  return `p99 ${p99Ms} ms, longest ${longestMs} ms`;
}

function libraryOf(commit: string): Promise<Library> {
  const directory = mkdtempSync(join(tmpdir(), 'kommander-release-'));
  process.once('exit', () => rmSync(directory, { recursive: true }));
  unpackCommit(commit, directory);
  linkPackages(commit, directory);
  return libraryAt(directory);
}

function print(line: string): void {
  process.stdout.write(`${line}\n`);
}

function refuse(problem: string): never {
  process.stderr.write(`${problem}\n`);
  process.exit(2);
}
