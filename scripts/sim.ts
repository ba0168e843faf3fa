// `npm run sim`: runs seeds of the simulator and says which ones break a rule. Everything that a
// run does follows from its seed and profile, so that the command in a report repeats it. The last
// line is `seeds N, steps M, violations V`.

import { fork } from 'node:child_process';
import { createWriteStream, mkdirSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import process from 'node:process';
import { setImmediate } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { messageOf } from '../src/base/thrown.ts';
import { encodeCrashReport } from '../src/node/replica/crash-reports/crash-report-file.ts';
import {
  addCoverage,
  type Coverage,
  type CoverageState,
  coverageText,
  newCoverage,
} from '../src/testing/simulation/plan/coverage.ts';
import { type ProfileName, profiles } from '../src/testing/simulation/plan/profiles.ts';
import { shrink } from '../src/testing/simulation/run/shrink.ts';
import { type SimulationResult, simulate } from '../src/testing/simulation/run/simulate.ts';
import { keyValueProof } from '../test/simulation/key-value-proof.ts';
import type { Model } from '../test/simulation/models/support/model.ts';
import { type ModelSimulation, modelProof } from '../test/simulation/models/support/model-run.ts';
import { loadModel, modelNames } from '../test/support/models.ts';
import { fail, note } from './bootstrap.mjs';

const usage = `npm run sim -- [options]
  --profile NAME   ${Object.keys(profiles).join(', ')} (default quick)
  --model NAME     ${modelNames.join(', ')}: checks that feature, by default in its first profile
  --seed S         the first seed (default 1)
  --seeds N        how many (default 100; 1 when a seed is given)
  --minutes M      ends after so many minutes of real time; without --seeds, seeds go on until then
  --cpu-minutes M  the same for the CPU time of all processes together
  --jobs J         processes that work at once (default 1)
  --duration MS    virtual milliseconds of trouble
  --faults LIST    only these faults of the plan, by number: 3,17,40; or "none"
  --operations N   operations of a client at most
  --no-compare     replicas are not compared by their digests
  --on-disk        every state machine has a store of its own (without --model)
  --shrink         makes a failing run smaller, and prints the command for it
  --trace FILE     writes all events of the run of one seed as NDJSON
  --evidence DIR   writes what the replicas of a broken partition did last, for "kommander replay FILE"
  --coverage       prints how often interesting states were reached
  --keep-going     goes on after the first violation, and prints the CPU time and the failed seeds by rule`;

const args = parsed(
  () =>
    parseArgs({
      options: {
        profile: { type: 'string' },
        model: { type: 'string' },
        seed: { type: 'string' },
        seeds: { type: 'string' },
        minutes: { type: 'string' },
        'cpu-minutes': { type: 'string' },
        jobs: { type: 'string', default: '1' },
        duration: { type: 'string' },
        faults: { type: 'string' },
        operations: { type: 'string' },
        'no-compare': { type: 'boolean', default: false },
        'on-disk': { type: 'boolean', default: false },
        shrink: { type: 'boolean', default: false },
        trace: { type: 'string' },
        evidence: { type: 'string' },
        coverage: { type: 'boolean', default: false },
        'keep-going': { type: 'boolean', default: false },
        help: { type: 'boolean', default: false },
      },
    }).values,
);

/** What a worker says of a seed. */
interface SeedOutcome {
  readonly seed: number;
  readonly stepCount: number;
  readonly isHistoryChecked: boolean | undefined;
  readonly coverage: Coverage;
  readonly counts: ModelSimulation['counts'];
  readonly report: string | undefined;
  readonly rule: string | undefined;
  readonly cpuMs: number;
}

const modelName = args.model ?? (args.profile === 'everything' ? 'everything' : undefined);
const model = modelName === undefined ? undefined : await modelOf(modelName);
if (args['on-disk'] && model !== undefined) fail('--on-disk cannot be given with a model');
const profile = profileOf(args.profile ?? model?.profiles[0] ?? 'quick');
const firstSeed = args.seed === undefined ? 1 : whole('seed', args.seed, 0);
const seedCount = seedCountOf();
const endMs = performance.now() + budgetMs('minutes');
const cpuMsMax = budgetMs('cpu-minutes');

/** Which seed runs here now. */
let presentSeed = firstSeed;
/** The first rejection of that seed that nobody has handled. */
let unheard: string | undefined;

const unheardRule = 'Nobody fails unheard';

process.on('unhandledRejection', (error) => {
  const what = error instanceof Error ? error.stack : JSON.stringify(error);
  unheard ??= `violation at seed ${presentSeed}: ${unheardRule}\n${what}`;
});

if (args.help) process.stdout.write(`${usage}\n`);
else if (process.send !== undefined) work();
else if (args.trace !== undefined && seedCount > 1) fail('--trace is for one seed: give --seed');
else await lead().catch((error: unknown) => fail(messageOf(error)));

/** @returns the arguments; a word that is none ends the command */
function parsed<Values>(parse: () => Values): Values {
  try {
    return parse();
  } catch (error) {
    return fail(`${messageOf(error)}\n${usage}`);
  }
}

function budgetMs(option: 'minutes' | 'cpu-minutes'): number {
  const minutes = args[option];
  return minutes === undefined ? Number.POSITIVE_INFINITY : whole(option, minutes) * 60_000;
}

function seedCountOf(): number {
  if (args.seeds !== undefined) return whole('seeds', args.seeds);
  if ((args.minutes ?? args['cpu-minutes']) !== undefined) return Number.POSITIVE_INFINITY;
  return args.seed === undefined ? 100 : 1;
}

/** Hands seeds out, in their order, and counts. */
async function lead(): Promise<void> {
  const jobs = whole('jobs', args.jobs);
  const sum = newCoverage();
  const counts = new Map<string, number>();
  let nextSeed = firstSeed;
  let doneCount = 0;
  let stepCount = 0;
  let undecidedCount = 0;
  let cpuMs = 0;
  const failed: number[] = [];
  const failedByRule = new Map<string, number[]>();

  const take = (): number | undefined => {
    const isOver =
      nextSeed >= firstSeed + seedCount || performance.now() >= endMs || cpuMs >= cpuMsMax;
    const isStopped = failed.length > 0 && !args['keep-going'];
    if (isOver || isStopped) return undefined;
    nextSeed += 1;
    return nextSeed - 1;
  };
  const noteOutcome = (outcome: SeedOutcome): void => {
    doneCount += 1;
    stepCount += outcome.stepCount;
    cpuMs += outcome.cpuMs;
    if (outcome.isHistoryChecked === false) undecidedCount += 1;
    addCoverage(sum, outcome.coverage);
    for (const [name, count] of Object.entries(outcome.counts))
      counts.set(name, (counts.get(name) ?? 0) + count);
    if (outcome.rule === undefined) return;
    failedByRule.set(outcome.rule, [...(failedByRule.get(outcome.rule) ?? []), outcome.seed]);
    failed.push(outcome.seed);
    process.stdout.write(`${outcome.report}\nrepeat it: ${commandOf(outcome.seed)}\n`);
  };

  await Promise.all(
    Array.from({ length: jobs }, () =>
      jobs === 1 ? workHere(take, noteOutcome) : workElsewhere(take, noteOutcome),
    ),
  );

  const missed = isLong(doneCount) && args.model === undefined ? promisesMissed(sum) : [];
  if (args.coverage) process.stdout.write(`${coverageText(sum, profiles[profile].promises)}\n`);
  for (const [name, count] of counts)
    process.stdout.write(
      `${String(count).padStart(9)}   ${name.padEnd(25)} ${model?.counters[name]}\n`,
    );
  if (undecidedCount > 0) note(`${undecidedCount} histories were too hard to check in time`);
  if (args.shrink && failed[0] !== undefined) await shrinkAndTell(Math.min(...failed));
  if (missed.length > 0) note(`the profile ${profile} never reached: ${missed.join(', ')}`);
  if (args['keep-going'] || args['cpu-minutes'] !== undefined) {
    for (const [rule, seeds] of failedByRule)
      process.stdout.write(
        `${String(seeds.length).padStart(9)}   ${rule}: seeds ${seeds.join(' ')}\n`,
      );
    process.stdout.write(`CPU time ${Math.round(cpuMs / 1_000)} s\n`);
  }
  process.stdout.write(`seeds ${doneCount}, steps ${stepCount}, violations ${failed.length}\n`);
  process.exitCode = failed.length > 0 || missed.length > 0 ? 1 : 0;
}

/** A run that is long enough to hold a profile to what it promises. */
function isLong(doneCount: number): boolean {
  return doneCount >= 500;
}

function promisesMissed(sum: Coverage): CoverageState[] {
  return profiles[profile].promises.filter((state) => sum[state] === 0);
}

async function workHere(
  take: () => number | undefined,
  done: (outcome: SeedOutcome) => void,
): Promise<void> {
  for (let seed = take(); seed !== undefined; seed = take()) done(await runSeed(seed));
}

function workElsewhere(
  take: () => number | undefined,
  done: (outcome: SeedOutcome) => void,
): Promise<void> {
  return new Promise((resolve, reject) => {
    const child = fork(fileURLToPath(import.meta.url), process.argv.slice(2));
    let isIdle = true;
    const handOut = (): void => {
      const seed = take();
      isIdle = seed === undefined;
      if (seed === undefined) child.disconnect();
      else child.send({ seed });
    };
    child.on('message', (outcome: SeedOutcome) => {
      done(outcome);
      handOut();
    });
    child.on('error', reject);
    child.on('exit', (code) => {
      if (isIdle) resolve();
      else reject(new Error(`a worker ended with ${code} in the middle of a seed`));
    });
    handOut();
  });
}

function work(): void {
  process.on('message', ({ seed }: { readonly seed: number }) => {
    runSeed(seed).then(
      (outcome) => process.send?.(outcome),
      (error: unknown) => {
        process.stderr.write(`seed ${seed}: ${String(error)}\n`);
        process.exit(1);
      },
    );
  });
}

async function runSeed(seed: number): Promise<SeedOutcome> {
  presentSeed = seed;
  const before = process.cpuUsage();
  const trace = args.trace === undefined ? undefined : createWriteStream(args.trace);
  const proof = proofOf(seed, overrides());
  const result = await simulate({
    ...proof,
    ...(trace === undefined
      ? {}
      : { record: { write: (line: string) => void trace.write(`${line}\n`) } }),
  });
  if (trace !== undefined) await new Promise<void>((resolve) => trace.end(resolve));
  if (result.digest !== undefined) note(`digest ${result.digest}`);
  if (args.evidence !== undefined) keepCrashReport(args.evidence, result);
  // Rejections are reported when the microtasks have run.
  await setImmediate();
  const report = unheard ?? result.report;
  const rule = unheard === undefined ? result.violation?.rule : unheardRule;
  unheard = undefined;
  const { user, system } = process.cpuUsage(before);
  const cpuMs = (user + system) / 1_000;
  const { stepCount, isHistoryChecked, coverage } = result;
  return { seed, stepCount, isHistoryChecked, coverage, counts: proof.counts, report, rule, cpuMs };
}

function proofOf(seed: number, over: ReturnType<typeof overrides>): ModelSimulation {
  const onDisk = args['on-disk'] && ({ machines: 'onDisk' } as const);
  const proof =
    model === undefined
      ? {
          ...keyValueProof(seed, profile, { ...over, ...onDisk }),
          counts: {},
          endsWithFailover: true,
        }
      : modelProof(model, seed, profile, over);
  return args['no-compare']
    ? { ...proof, settings: { ...proof.settings, compareReplicas: false } }
    : proof;
}

function keepCrashReport(directory: string, { seed, evidence }: SimulationResult): void {
  if (evidence.length > 0) mkdirSync(directory, { recursive: true });
  for (const report of evidence) {
    const name = `seed-${seed}-partition-${report.partitionId}-${report.nodeId}.ndjson`;
    writeFileSync(path.join(directory, name), encodeCrashReport(report));
    note(`wrote ${path.join(directory, name)}`);
  }
}

function overrides(): Parameters<typeof keyValueProof>[2] {
  return {
    ...(args.duration === undefined ? {} : { durationMs: whole('duration', args.duration) }),
    ...(args.operations === undefined
      ? {}
      : { operationsMax: whole('operations', args.operations) }),
    ...(args.faults === undefined ? {} : { onlyFaults: listOf(args.faults) }),
  };
}

async function shrinkAndTell(seed: number): Promise<void> {
  note(`making the run of seed ${seed} smaller`);
  const smaller = await shrink((over) => proofOf(seed, { ...overrides(), ...over }), note);
  process.stdout.write(`${smaller.report}\nrepeat it: ${commandOf(seed, smaller)}\n`);
}

function commandOf(
  seed: number,
  smaller: {
    readonly durationMs?: number;
    readonly onlyFaults?: readonly number[];
    readonly operationsMax?: number;
  } = {},
): string {
  const durationMs = smaller.durationMs ?? args.duration;
  const faults = smaller.onlyFaults?.join(',') ?? args.faults;
  const operations = smaller.operationsMax ?? args.operations;
  return [
    `npm run sim -- --profile ${profile} --seed ${seed}`,
    ...(args.model === undefined ? [] : [`--model ${args.model}`]),
    ...(args['no-compare'] ? ['--no-compare'] : []),
    ...(args['on-disk'] ? ['--on-disk'] : []),
    ...(durationMs === undefined ? [] : [`--duration ${durationMs}`]),
    ...(faults === undefined ? [] : [`--faults ${faults === '' ? 'none' : faults}`]),
    ...(operations === undefined ? [] : [`--operations ${operations}`]),
  ].join(' ');
}

function profileOf(name: string): ProfileName {
  if (Object.hasOwn(profiles, name)) return name as ProfileName;
  return fail(`there is no profile "${name}": choose ${Object.keys(profiles).join(', ')}`);
}

function modelOf(name: string): Promise<Model> {
  if (modelNames.includes(name)) return loadModel(name);
  return fail(`there is no model "${name}": choose ${modelNames.join(', ')}`);
}

function listOf(text: string): number[] {
  return text === 'none' ? [] : text.split(',').map((part) => whole('faults', part, 0));
}

function whole(option: string, text: string, min = 1): number {
  const value = Number(text);
  if (text !== '' && Number.isSafeInteger(value) && value >= min) return value;
  return fail(`--${option} is "${text}"; it is a whole number from ${min} on\n${usage}`);
}
