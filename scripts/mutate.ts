// `npm run mutate -- FILE …` changes the files in many small ways, and lists the changes that no
// test notices. All mutants of a file are compiled into it at once, and switched on one at a time.
// So one process serves them all, and each meets only the tests that reach it, the quickest first.
//
//   --tests PATTERN  other tests than those beside the files; may be repeated
//   --survivors      only the mutants that the last run has listed
//   --ms NUMBER      no slow tests, and for each mutant about this much of a processor's time

import { existsSync, globSync, readFileSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { parseArgs } from 'node:util';
import { fail, note, root } from './bootstrap.mjs';
import { folder, instrument, type Mutant } from './mutation/mutants.ts';
import { type Runner, startRunner } from './mutation/runner.ts';
import type { Outcome, TestName } from './mutation/trials.ts';

/** A test that passes, with how often it reaches each mutant. */
interface Probe extends Outcome {
  readonly test: TestName;
}

type Fate = 'killed' | 'survived' | 'unreached';

const { values: options, positionals: files } = parseArgs({
  allowPositionals: true,
  options: {
    tests: { type: 'string', multiple: true },
    survivors: { type: 'boolean' },
    ms: { type: 'string' },
  },
});
const cpuMsMax = Number(options.ms ?? Infinity);
if (files.length === 0 || !(cpuMsMax > 0))
  fail('usage: npm run mutate -- FILE … [--tests PATTERN] [--survivors] [--ms NUMBER]');
for (const file of files) if (!existsSync(path.join(root, file))) fail(`there is no ${file}`);
const patterns = options.tests ?? files.map((file) => file.replace(/\.ts$/, '.test.ts'));
const testFiles = globSync(patterns, { cwd: root });
if (testFiles.length === 0) fail(`there is no ${patterns.join(' or ')}; name tests with --tests`);

const killedFile = path.join(folder, 'killed.json');
const { sources, mutants } = await instrument(files);
const killed = new Set<string>(
  existsSync(killedFile) ? (JSON.parse(readFileSync(killedFile, 'utf8')) as string[]) : [],
);
if (!options.survivors) for (const { key } of mutants) killed.delete(key);

using runner = startRunner({ sources, testFiles });
const { tests, loadedIds } = await runner.list();
const wanted = tests.filter(({ name }) => cpuMsMax === Infinity || !name.endsWith('(slow)'));
const probes = await probesOf(runner, wanted);
// A value that is computed while its module loads cannot be switched afterwards.
const switchable = mutants.filter(
  ({ id }) => !loadedIds.includes(id) || probes.some(({ hits }) => id in hits),
);
for (const [file, ofFile] of Map.groupBy(switchable, (mutant) => mutant.file)) {
  const counts = { killed: 0, survived: 0, unreached: 0 };
  for (const mutant of ofFile) {
    const fate = killed.has(mutant.key) ? 'killed' : await fateOf(mutant);
    counts[fate] += 1;
    if (fate === 'killed') killed.add(mutant.key);
    else console.log(`${file}:${mutant.line} ${fate}: ${mutant.change}`);
  }
  writeFileSync(killedFile, JSON.stringify([...killed]));
  const fates = Object.entries(counts).map(([fate, count]) => `${count} ${fate}`);
  console.log(`${file}: ${ofFile.length} mutants, ${fates.join(', ')}`);
}

/** Runs each test without a mutant. It must pass twice, or its failure would prove nothing. */
async function probesOf(runner: Runner, tests: readonly TestName[]): Promise<Probe[]> {
  const found: Probe[] = [];
  for (const test of tests) {
    let outcome = await runner.run({ test }, 120_000);
    const { hits } = outcome;
    if (outcome.failure === undefined && Object.keys(hits).length === 0) continue;
    if (outcome.failure === undefined) outcome = await runner.run({ test }, 120_000);
    if (outcome.failure === undefined) found.push({ ...outcome, test, hits });
    else note(`left out, as it does not pass alone and twice: ${test.name}: ${outcome.failure}`);
  }
  return found.sort((one, other) => one.cpuMs - other.cpuMs);
}

async function fateOf({ id }: Mutant): Promise<Fate> {
  const reaching = probes.filter(({ hits }) => id in hits);
  let spentMs = 0;
  for (const { test, hits, durationMs, cpuMs } of reaching) {
    if (spentMs >= cpuMsMax) break;
    spentMs += cpuMs;
    // Some changes make a loop endless. Most of those loops pass the change again and again.
    const mutant = { id, hitsMax: 100 * (hits[id] ?? 1) };
    const { failure } = await runner.run({ test, mutant }, 5_000 + 20 * durationMs);
    if (failure !== undefined) return 'killed';
  }
  return reaching.length > 0 ? 'survived' : 'unreached';
}
