// A seed is a run: the same events in the same order, byte for byte, again and again, on every
// version of Node.js that the library supports. Otherwise a failing seed would prove nothing.
// Slow: it runs each seed several times.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { type ProfileName, profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { seedsOf, sized } from '../support/test-size.ts';
import { keyValueProof } from './key-value-proof.ts';
import { model as everything } from './models/everything.ts';
import { modelProof } from './models/support/model-run.ts';
import { model as workflows } from './models/workflows.ts';

const root = path.dirname(path.dirname(import.meta.dirname));
const execute = promisify(execFile);
const durationMs = sized(2_500, 5_000);

async function recorded(
  seed: number,
  profile: ProfileName,
): Promise<{ digest: string; lines: string[] }> {
  const lines: string[] = [];
  const record = { write: (line: string): void => void lines.push(line) };
  const over = { durationMs, record };
  const proof = { ...keyValueProof(seed, profile, over), endsWithFailover: true };
  // The command runs this profile with the model of the same name.
  const result = await (profile === 'everything'
    ? simulate(modelProof(everything, seed, profile, over))
    : simulate(proof));
  assert.equal(result.report, undefined);
  return { digest: result.digest ?? '', lines };
}

/** Runs the command that a failure prints, in a process of its own. */
async function digestAlone(node: string, seed: number, profile: ProfileName): Promise<string> {
  const command = `scripts/sim.ts --profile ${profile} --seed ${seed} --duration ${durationMs} --trace /dev/null`;
  const args = ['--disable-warning=ExperimentalWarning', ...command.split(' ')];
  const { stderr } = await execute(node, args, { cwd: root });
  return /digest ([0-9a-f]{64})/.exec(stderr)?.[1] ?? assert.fail(stderr);
}

for (const profile of ['quick', 'snapshots', 'fleet'] as const) {
  for (const seed of seedsOf(1, 50)) {
    test(`a seed and its options give the same events, byte for byte (${profile}, seed ${seed})`, async () => {
      const first = await recorded(seed, profile);
      const second = await recorded(seed, profile);
      assert.ok(first.lines.length > 1_000, 'much happens');
      assert.deepEqual(second.lines, first.lines);
      assert.equal(second.digest, first.digest);
    });
  }
}

async function digestAfterAnother(seed: number, profile: ProfileName): Promise<string> {
  await recorded(seed - 1, profile);
  return (await recorded(seed, profile)).digest;
}

/** On a slow host, each of the three runs of `dozens` takes two minutes of CPU time. */
const limits = sized({ timeout: 450_000 }, {});

for (const profile of Object.keys(profiles) as ProfileName[])
  test(`a seed gives the same events alone and after others (${profile})`, limits, async () => {
    const [alone, afterAnother] = await Promise.all([
      digestAlone(process.execPath, 3, profile),
      digestAfterAnother(3, profile),
    ]);
    assert.equal(afterAnother, alone);
  });

test('generated workflows repeat too, although their replay waits for ticks of Node.js', async () => {
  const run = async () => {
    const proof = modelProof(workflows, 1, 'calm', { durationMs: 1_000, record: {} });
    const { report, digest, stepCount } = await simulate(proof);
    return { report, digest, stepCount, counts: proof.counts };
  };
  const first = await run();
  assert.equal(first.report, undefined);
  assert.ok((first.counts.completed ?? 0) > 0);
  assert.deepEqual(await run(), first);
});

test('another seed gives other events', async () => {
  const first = await recorded(5, 'quick');
  const second = await recorded(6, 'quick');
  assert.notEqual(second.digest, first.digest);
});

test('recording changes nothing about a run', async () => {
  const plain = await simulate(keyValueProof(7, 'quick', { durationMs }));
  const record = await simulate(keyValueProof(7, 'quick', { durationMs, record: {} }));
  assert.equal(plain.digest, undefined);
  assert.equal(record.stepCount, plain.stepCount);
  assert.deepEqual(record.coverage, plain.coverage);
});

test('every supported version of Node.js gives the same events', async () => {
  const digests = new Map<string, string>();
  for (const folder of ['node', 'node-oldest']) {
    const node = path.join(root, 'node_modules', folder, 'bin/node');
    assert.ok(existsSync(node), `${folder} is among the packages`);
    const digest = await digestAlone(node, 8, 'quick');
    const { stdout: version } = await execute(node, ['--version']);
    digests.set(version.trim(), digest);
  }
  assert.equal(digests.size, 2, [...digests.keys()].join(', '));
  const [first, second] = digests.values();
  assert.match(first ?? '', /^[0-9a-f]{64}$/);
  assert.equal(second, first);
});
