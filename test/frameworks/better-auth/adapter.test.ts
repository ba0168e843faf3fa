// Better Auth's own adapter suites pass on the SQL driver, through the client, on three processes
// whose leaders are killed. It uses the built package: `npm test` builds first.
// Slow: it installs Better Auth and Vitest once, and runs hundreds of their tests.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import { hash } from 'node:crypto';
import { once } from 'node:events';
import { copyFileSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import { join } from 'node:path';
import process from 'node:process';
import { type TestContext, test } from 'node:test';
import { promisify } from 'node:util';
import { NodeProcess } from '../../support/node-process.ts';
import { root } from '../../support/pages.ts';
import { freePorts } from '../../support/ports.ts';
import { stepsOf } from '../../support/steps.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const run = promisify(execFile);
const ids = ['a', 'b', 'c'];
/** Fewer would mean that an update of the package has renamed its suites. */
const testCountMin = 460;

interface Report {
  readonly testResults: readonly {
    readonly assertionResults: readonly {
      readonly title: string;
      readonly status: string;
      readonly failureMessages: readonly string[];
    }[];
  }[];
}

/** @returns the folder with the packages, which stays for later runs */
async function installed(): Promise<string> {
  const manifest = readFileSync(join(import.meta.dirname, 'package.json'));
  const folder = join(root, '.kommander/better-auth', hash('sha256', manifest).slice(0, 12));
  // npm writes this file last.
  if (!existsSync(join(folder, 'node_modules/.package-lock.json'))) {
    mkdirSync(folder, { recursive: true });
    writeFileSync(join(folder, 'package.json'), manifest);
    await run('npm', ['install', '--ignore-scripts', '--no-audit', '--no-fund'], { cwd: folder });
  }
  copyFileSync(join(import.meta.dirname, 'suites.mjs'), join(folder, 'suites.test.mjs'));
  return folder;
}

/** @returns the status and the title of each test */
async function runSuites(t: TestContext, cwd: string, plan: object): Promise<string[]> {
  const output = join(temporaryDirectory(t), 'report.json');
  const flags = ['--testTimeout=120000', '--reporter=json', `--outputFile=${output}`, '--silent'];
  const env = { ...process.env, SUITE_PLAN: JSON.stringify({ root, ...plan }) };
  const words = ['node_modules/vitest/vitest.mjs', 'run', ...flags];
  const failure = await run(process.execPath, words, { cwd, env, signal: t.signal }).then(
    () => undefined,
    (error: unknown) => error,
  );
  const text = existsSync(output) ? readFileSync(output, 'utf8') : '{"testResults":[]}';
  const tests = (JSON.parse(text) as Report).testResults.flatMap((it) => it.assertionResults);
  assert.deepEqual(
    tests.flatMap(({ title, failureMessages: [first] }) => (first ? `${title}: ${first}` : [])),
    [],
  );
  assert.ifError(failure);
  return tests.map(({ status, title }) => `${status}: ${title}`);
}

type Cluster = Awaited<ReturnType<typeof startCluster>>;

async function startCluster(t: TestContext, schemaFile: string) {
  const nodes = new Map<string, NodeProcess>();
  const directory = temporaryDirectory(t);
  const addresses = (await freePorts(2 * ids.length)).map((port) => `127.0.0.1:${port}`);
  const members = Object.fromEntries(ids.map((id, at) => [id, addresses[ids.length + at]]));
  async function start(nodeId: string): Promise<void> {
    const http = { listen: addresses[ids.indexOf(nodeId)] };
    const options = JSON.stringify({ nodeId, members, http, data: join(directory, nodeId) });
    const words = [join(import.meta.dirname, 'node.ts'), schemaFile, options];
    const node = new NodeProcess(words, { t, ipc: true });
    nodes.set(nodeId, node);
    await node.message();
  }
  await Promise.all(ids.map(start));
  const urls = addresses.slice(0, ids.length).map((address) => `http://${address}`);
  async function killLeader(service: string): Promise<void> {
    const leader = await until(`${service} has a leader`, async () => {
      const { partitions } = (await (await fetch(`${urls[0]}/v1/partitions`)).json()) as {
        partitions: { machine?: string; leader: string | null }[];
      };
      return partitions.find(({ machine }) => machine === service)?.leader;
    });
    await nodes.get(leader)?.end('SIGKILL');
    await start(leader);
  }
  return { urls, killLeader };
}

/** @returns the status and the title of each test */
async function runThroughKills(t: TestContext, folder: string, { urls, killLeader }: Cluster) {
  const kills: Promise<void>[] = [];
  const killer = createServer(({ url = '' }, response) => {
    kills.push(killLeader(url.slice(1)).finally(() => response.end()));
  });
  const [port] = await freePorts(1);
  await once(killer.listen(port, '127.0.0.1'), 'listening');
  t.after(() => killer.close().closeAllConnections());
  const outcomes = await runSuites(t, folder, { urls, killUrl: `http://127.0.0.1:${port}` });
  await Promise.all(kills);
  t.diagnostic(`${outcomes.length} tests have run, through ${kills.length} kills`);
  assert.ok(kills.length > 0, 'a leader was killed');
  return outcomes;
}

test("Better Auth's adapter suites pass through killed leaders", {
  timeout: 900_000,
}, async (t) => {
  const step = stepsOf(t);
  const schemaFile = join(temporaryDirectory(t), 'schemas.json');
  let folder = '';
  let expected: string[] = [];
  let cluster: Cluster;
  await step('they pass on plain SQLite', async () => {
    folder = await installed();
    expected = await runSuites(t, folder, { schemaFile });
    const others = expected.filter((each) => !each.startsWith('passed'));
    assert.match(others.join('\n'), /^skipped: .* should rollback failing transaction$/);
    assert.ok(expected.length >= testCountMin, `${expected.length} tests`);
  });
  await step('three nodes start with their schemas', async () => {
    cluster = await startCluster(t, schemaFile);
  });
  await step('they pass on the cluster', async () => {
    assert.deepEqual(await runThroughKills(t, folder, cluster), expected);
  });
  await step('the replicas are equal', async () => {
    const verifying = { method: 'POST', body: '{"timeoutMs":50000}' };
    const verdict = await (await fetch(`${cluster.urls[0]}/v1/verify`, verifying)).json();
    assert.partialDeepStrictEqual(verdict, { outcome: 'equal' });
  });
});
