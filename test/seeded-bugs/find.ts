// Runs the simulator with a seeded bug, in a process of its own, and says what it finds.

import { spawn } from 'node:child_process';
import path from 'node:path';
import process from 'node:process';
import { text } from 'node:stream/consumers';
import { quickStart } from '../support/quick-start.ts';
import type { SeededBug } from './bug.ts';

const root = path.dirname(path.dirname(import.meta.dirname));
const withBug = `--import=${new URL('apply.ts', import.meta.url).href}`;

/** Virtual milliseconds of trouble: more seeds find more than longer ones. */
const usualMs = 10_000;
/** A trial needs more. */
const withTrialsMs = 15_000;

/** A violation of a rule: the seed that has led to it, and what the simulator says of it. */
export interface Finding {
  readonly seed: number;
  readonly rule: string;
}

/** The first violation among `count` seeds from `firstSeed` on; undefined when there is none. */
export function findBug(
  bug: SeededBug,
  firstSeed: number,
  count = 1,
): Promise<Finding | undefined> {
  return simulate(bug, { firstSeed, count, nodeOptions: [withBug] });
}

/** The violation of the same run on the unchanged sources, which is a real bug. */
export function violationWithout(bug: SeededBug, seed: number): Promise<Finding | undefined> {
  return simulate(bug, { firstSeed: seed, count: 1, nodeOptions: [] });
}

/** The first test of a file that fails with the bug. That all pass without it is up to CI. */
export async function failingTest({ id }: SeededBug, file: string): Promise<string | undefined> {
  const { output } = await run(id, [quickStart, withBug, '--test-reporter=tap', file]);
  return /^not ok \d+ - (.*)/m.exec(output)?.[1];
}

async function simulate(
  { id, profile, model, isCompared }: SeededBug,
  { firstSeed, count, nodeOptions }: { firstSeed: number; count: number; nodeOptions: string[] },
): Promise<Finding | undefined> {
  const durationMs = profile === 'everything' ? withTrialsMs : usualMs;
  const seeds = ['--seed', `${firstSeed}`, '--seeds', `${count}`, '--duration', `${durationMs}`];
  const args = [quickStart, ...nodeOptions, 'scripts/sim.ts', '--profile', profile, ...seeds];
  if (model !== undefined) args.push('--model', model);
  if (isCompared !== true) args.push('--no-compare');
  const { output, errors } = await run(id, args);
  const [, seed, rule] = /violation at seed (\d+): (.*)/.exec(output) ?? [];
  if (rule !== undefined) return { seed: Number(seed), rule };
  if (/^seeds \d+, steps \d+, violations 0$/m.test(output)) return undefined;
  throw new Error(`the simulator failed with ${id}: ${(output + errors).slice(-1_000)}`);
}

async function run(
  id: string,
  args: readonly string[],
): Promise<{ output: string; errors: string }> {
  // Compiling the sources takes longer than most seeds do.
  const cache = { NODE_COMPILE_CACHE: path.join(root, '.kommander/compile-cache') };
  const child = spawn(process.execPath, args, {
    cwd: root,
    env: { ...cache, ...process.env, NODE_TEST_CONTEXT: undefined, KOMMANDER_SEEDED_BUG: id },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  const end = (): void => void child.kill();
  process.on('exit', end);
  const [output, errors] = await Promise.all([text(child.stdout), text(child.stderr)]);
  process.off('exit', end);
  return { output, errors };
}
