// `npm run sim` as a person uses it: its last line, its exit code, and what it prints when a rule
// is broken. For that it runs with a seeded bug.
// Slow: each command is a process that runs the simulator.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { mkdtemp, readdir, readFile, rm } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import path from 'node:path';
import { test } from 'node:test';
import { parseCrashReport } from '../../src/node/replica/crash-reports/crash-report-file.ts';
import { replayCrashReport } from '../../src/offline/replay.ts';
import { quickStart } from '../support/quick-start.ts';
import { onlyInSoak, sized } from '../support/test-size.ts';

const root = path.dirname(path.dirname(import.meta.dirname));

interface Ended {
  readonly code: number;
  readonly stdout: string;
  readonly stderr: string;
}

function sim(args: readonly string[], seededBug?: string): Promise<Ended> {
  const hook = seededBug === undefined ? [] : ['--import=./test/seeded-bugs/apply.ts'];
  const command = [quickStart, ...hook, 'scripts/sim.ts', ...args];
  const env = { ...process.env, KOMMANDER_SEEDED_BUG: seededBug };
  return new Promise((resolve) => {
    execFile(process.execPath, command, { cwd: root, env }, (error, stdout, stderr) => {
      resolve({ code: typeof error?.code === 'number' ? error.code : 0, stdout, stderr });
    });
  });
}

async function inDirectory(body: (directory: string) => Promise<void>): Promise<void> {
  const directory = await mkdtemp(path.join(tmpdir(), 'kommander-sim-'));
  try {
    await body(directory);
  } finally {
    await rm(directory, { recursive: true });
  }
}

test(
  'seeds that break no rule end with a line that says so, whatever the number of jobs',
  onlyInSoak,
  async () => {
    const few = ['--profile', 'calm', '--duration', '1000', '--seeds', '2'];
    const alone = await sim(few);
    const shared = await sim([...few, '--jobs', '2']);
    assert.deepEqual([alone.code, shared.code], [0, 0]);
    assert.match(alone.stdout, /^seeds 2, steps \d+, violations 0\n$/);
    assert.equal(shared.stdout, alone.stdout);
  },
);

test('a broken rule is reported with the command that repeats it, made smaller, and the exit code is 1', async () => {
  const bug = 'acknowledged-before-sync';
  const violation = /^violation at seed \d+: Durable before acknowledged/;
  const found = await sim(['--seeds', '20', '--duration', '5000', '--shrink'], bug);
  assert.equal(found.code, 1, found.stdout + found.stderr);
  assert.match(found.stdout, violation);
  assert.match(found.stdout, /seed \d+, \d nodes, \d partitions/);
  assert.match(found.stdout, /the last events of partition/);
  assert.match(found.stdout, /seeds \d+, steps \d+, violations 1\n$/);
  const commands = [...found.stdout.matchAll(/repeat it: npm run sim -- (.*)/g)];
  assert.equal(commands.length, 2);
  const [, smaller = ''] = commands[1] ?? [];
  assert.match(smaller, /--faults (?:none|[\d,]+)/);
  await inDirectory(async (directory) => {
    for (const [, line = ''] of commands) {
      const again = await sim([...line.split(' '), '--evidence', directory], bug);
      assert.equal(again.code, 1);
      assert.match(again.stdout, violation);
    }
    const files = await readdir(directory);
    assert.ok(files.length > 1, 'every replica of the partition that runs leaves its evidence');
    for (const file of files) {
      const bundle = parseCrashReport(await readFile(path.join(directory, file), 'utf8'));
      // No core has failed by itself: its inputs lead where they led.
      const { kind, differences, inputCount } = replayCrashReport(bundle, () => {});
      assert.deepEqual({ kind, differences }, { kind: 'clean', differences: [] });
      assert.ok(inputCount > 0);
    }
  });
});

test('a trace has every event as a line of JSON', async () => {
  await inDirectory(async (directory) => {
    const file = path.join(directory, 'trace.ndjson');
    const args = ['--profile', 'calm', '--seed', '1', '--duration', '500', '--trace', file];
    assert.equal((await sim(args)).code, 0);
    const lines = (await readFile(file, 'utf8')).trim().split('\n');
    const events = lines.map((line) => JSON.parse(line) as { readonly name: string });
    assert.ok(events.some(({ name }) => name === 'leader-changed'));
    assert.ok(events.some(({ name }) => name === 'arrive'));
  });
});

test('words that mean nothing are refused, with those that do', async () => {
  const mistakes = [
    ['--profile', 'none'],
    ['--seeds', 'many'],
    ['--sed', '1'],
    ['--jobs', '0'],
    ['--seed', ''],
    ['--seed', '3000000'],
    ['--seeds', '2', '--trace', '/dev/null'],
  ];
  for (const args of mistakes.slice(0, sized(3, mistakes.length))) {
    const { code, stderr } = await sim(args);
    assert.equal(code, 1, args.join(' '));
    assert.match(
      stderr,
      /choose quick, swarm|is a whole number from|Unknown option|--trace is for one seed/,
    );
  }
  const { code, stdout } = await sim(['--help']);
  assert.equal(code, 0);
  assert.match(stdout, /--profile NAME {3}quick, swarm/);
});
