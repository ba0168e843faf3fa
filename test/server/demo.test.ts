// The demo as a user runs it: a cluster of processes whose leader is killed under load, and a
// summary that can be believed. It runs for seconds, not to measure but to see that all of it works
// together.
// Slow: each demo is a cluster of processes under load.

import assert from 'node:assert/strict';
import { mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { isKommanderError } from '../../src/base/errors.ts';
import { loopbackMulticast } from '../../src/cli/demo/multicast-check.ts';
import { jsonLines } from '../cli/support.ts';
import { NodeProcess } from '../support/node-process.ts';
import { onlyInSoak, sized } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

const entryFile = fileURLToPath(new URL('../../src/server/main.ts', import.meta.url));
const lyingFile = fileURLToPath(new URL('./demo-lying-server.ts', import.meta.url));

type Demo = NodeProcess & { readonly data: string };

function startDemo(t: TestContext, ...flags: string[]): Demo {
  const data = mkdtempSync(join(tmpdir(), 'kommander-demo-'));
  return start(t, data, [entryFile, 'demo', '--data', data, ...flags]);
}

function start(t: TestContext, data: string, parameters: readonly string[]): Demo {
  const demo = new NodeProcess(parameters, { t });
  t.after(() => rmSync(data, { recursive: true, force: true, maxRetries: 20, retryDelay: 250 }));
  return Object.assign(demo, { data });
}

/** One client that pauses between its writes: the machine has other tests to run. */
const lightLoad = ['--clients', '1', '--think-ms', '20'];

/** Seconds of load within which a leader is killed. */
const killing = [
  ...['--seconds', sized('5', '10'), '--kill-leader-every', '1'],
  ...sized(lightLoad, ['--clients', '8']),
  '--json',
];

/** What a demo says that has killed a leader and has lost nothing. */
async function summaryAfterKill(demo: Demo): Promise<Readonly<Record<string, number>>> {
  assert.equal(await demo.exited, 0, demo.stderr);
  const summary = JSON.parse(demo.stdout) as Record<string, number>;
  assert.equal(summary.lost, 0);
  assert.ok((summary.acknowledged ?? 0) > 0);
  assert.match(demo.stderr, /killed [abc], which led/);
  return summary;
}

test('a demo that kills a leader loses nothing and prints one line of JSON', async (t) => {
  const demo = startDemo(t, ...killing);
  const summary = await summaryAfterKill(demo);
  assert.match(demo.stdout, /^\{.*\}\n$/);
  assert.deepEqual(Object.keys(summary), [
    'writes',
    'acknowledged',
    'indeterminate',
    'lost',
    'leaderChanges',
    'unavailableMsMax',
    'writesPerSecond',
    'p50Ms',
    'p99Ms',
  ]);
  for (const [name, value] of Object.entries(summary)) assert.equal(typeof value, 'number', name);
  assert.ok((summary.writes ?? 0) >= (summary.acknowledged ?? 0) + (summary.indeterminate ?? 0));
  assert.ok((summary.leaderChanges ?? 0) >= 1);
  const [run = ''] = readdirSync(demo.data);
  assert.deepEqual(readdirSync(join(demo.data, run)).sort(), [
    'a',
    'a.log',
    'b',
    'b.log',
    'c',
    'c.log',
  ]);
});

test(
  'the nodes of a demo find each other by multicast, prove who they are with certificates over REST, and lose nothing on sqlite',
  onlyInSoak,
  async (t) => {
    const flags = ['--security', 'mtls', '--transport', 'rest', '--wal', 'sqlite'];
    await summaryAfterKill(startDemo(t, ...flags, ...(await multicastFlags(t)), ...killing));
  },
);

/** None, where this machine carries no multicast. */
async function multicastFlags(t: TestContext): Promise<readonly string[]> {
  try {
    await loopbackMulticast();
    return ['--discovery', 'multicast'];
  } catch (error) {
    const isNeeded = process.env.KOMMANDER_NETWORK_FAULTS === 'required';
    if (isNeeded || !isKommanderError(error, 'DISCOVERY_FAILED')) throw error;
    t.diagnostic(error.message);
    return [];
  }
}

test('the secret of an endless demo changes while its nodes run; Ctrl-C ends it with its summary, and every process that it started', async (t) => {
  const rotation = ['--security', 'shared-secret', '--rotate-secret-every', '1'];
  const demo = startDemo(t, '--wal', 'memory', ...lightLoad, ...rotation);
  await until('the old secret is gone', () => /no node accepts the old/.test(demo.stdout));
  const steps =
    /every node accepts a new[\s\S]*every node signs with the new[\s\S]*no node accepts/;
  assert.match(demo.stdout, steps);
  assert.match(demo.stdout, /^Measured: 1 writers? .* kommander\/client[\s\S]*writes\/s/m);
  assert.match(demo.stdout, /curl -X PUT http:\/\/127\.0\.0\.1:\d+\/v1\/kv\/greeting -d hello/);
  const url = /curl -X PUT (\S+)\/v1/.exec(demo.stdout)?.[1] ?? '';
  demo.child.kill('SIGINT');
  assert.equal(await demo.exited, 0, demo.stderr);
  assert.match(demo.stdout, /^ {2}lost +0$/m);
  await assert.rejects(fetch(`${url}/healthz`), TypeError);
});

test('a demo that is killed takes its processes along', async (t) => {
  const demo = startDemo(t, '--wal', 'memory', '--partitions', '1', ...lightLoad);
  await until('the first figures are shown', () => /writes\/s/.test(demo.stdout));
  const url = /curl -X PUT (\S+)\/v1/.exec(demo.stdout)?.[1] ?? '';
  assert.ok((await fetch(`${url}/healthz`)).ok);
  demo.child.kill('SIGKILL');
  await demo.exited;
  await until('its nodes are gone', async () => {
    try {
      await fetch(`${url}/healthz`);
      return false;
    } catch (error) {
      return error instanceof TypeError;
    }
  });
});

test('a cluster that loses acknowledged writes is found out', async (t) => {
  const data = mkdtempSync(join(tmpdir(), 'kommander-demo-'));
  const demo = start(t, data, [lyingFile, data]);
  assert.equal(await demo.exited, 1, demo.stderr);
  const summary = JSON.parse(demo.stdout) as Record<string, number>;
  assert.ok((summary.lost ?? 0) > 0);
  assert.match(demo.stderr, /demo-\d+-\d+: .*acknowledged/);
});

test(
  'a demo grows from one node to five and shrinks to three others without a loss',
  onlyInSoak,
  async (t) => {
    expectWarnings(t, 'node-removed');
    const load = sized(['--partitions', '1', '--clients', '1', '--think-ms', '100'], []);
    const demo = startDemo(t, '--grow', '--output', 'json', ...load);
    assert.equal(await demo.exited, 0, demo.stderr);
    const { lost, acknowledged = 0 } = JSON.parse(demo.stdout) as Record<string, number>;
    assert.equal(lost, 0);
    assert.ok(acknowledged > 0);
    const notes = jsonLines(demo.stderr)
      .map(({ note }) => note)
      .join('\n');
    assert.match(notes, /^e joined .* members a b c d e +longest gap \d+ ms$/m);
    assert.match(notes, /^b left .* members c d e +longest gap \d+ ms$/m);
  },
);

test('a demo splits, merges and spreads its partitions over five nodes without a loss', async (t) => {
  const small = ['--partitions', '2', '--clients', '1', '--think-ms', '200', '--wal', 'memory'];
  const demo = startDemo(t, '--split', ...sized(small, ['--fill-mib', '1']));
  assert.equal(await demo.exited, 0, demo.stderr);
  assert.match(demo.stdout, /^ {2}lost +0$/m);
  assert.match(demo.stdout, /^balanced .* d [1-9]\d*\/\d+, e [1-9]/m);
  assert.match(demo.stdout, /pause of a split +longest \d+ ms.*\n +pause of a merge +longest/);
});
