// The wallet example on three processes, through a killed leader, a killed worker, a split and the
// deployment of its second version. It uses the built package: `npm test` builds first.
// Slow: it starts and restarts three processes.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import type { second } from '../../examples/wallet.ts';
import { createClient } from '../../src/client/with-recipes.ts';
import type { ClusterOverview } from '../../src/index.ts';
import { openWorkflows } from '../../src/workflows/index.ts';
import { runCommand } from '../support/command-line.ts';
import { NodeProcess } from '../support/node-process.ts';
import { inDirectory, read, withFreePorts } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { until } from '../support/until.ts';

const nodeIds = ['a', 'b', 'c'];
const accounts = ['ada', 'bob', 'eve', 'joe'];

async function play(t: TestContext, directory: string): Promise<void> {
  await using started = new AsyncDisposableStack();
  const nodes = new Map<string, NodeProcess>();
  await writeFile(
    path.join(directory, 'wallet.ts'),
    await withFreePorts(read('examples/wallet.ts')),
  );
  const ports = await freePorts(nodeIds.length);
  const urls = ports.map((port) => `http://127.0.0.1:${port}`);
  /** The words of each line. The first process that books the order `lost` is killed at once. */
  const printed: string[][] = [];
  const linesOf = (what: string, id: string): string[][] =>
    printed.filter((words) => words[1] === what && words[2] === id);
  const overview = async (nodeId: string): Promise<ClusterOverview> =>
    (await (await fetch(`${urls[nodeIds.indexOf(nodeId)]}/v1/cluster`)).json()) as ClusterOverview;
  async function start(nodeId: string, version: number): Promise<void> {
    const words = ['wallet.ts', nodeId, `${ports[nodeIds.indexOf(nodeId)]}`, `${version}`];
    const node = started.use(new NodeProcess(words, { t, cwd: directory }));
    const { child } = node;
    nodes.set(nodeId, node);
    createInterface(child.stdout).on('line', (line) => {
      printed.push(line.split(' '));
      if (line.includes('book lost') && linesOf('book', 'lost').length === 1) child.kill('SIGKILL');
    });
    const isServing = async () => (await overview(nodeId)).services?.length === 3;
    await node.until('it has its services', () => isServing().catch(() => false), 100);
  }
  async function stop(nodeId: string, signal: NodeJS.Signals): Promise<void> {
    await nodes.get(nodeId)?.end(signal);
  }

  await Promise.all(nodeIds.map((nodeId) => start(nodeId, 1)));
  const client = createClient({ urls, timeoutMs: 60_000 });
  t.after(() => client.close());
  const flows = openWorkflows(client);
  const wallet = client.service<typeof second>('wallet');
  const settled = { waitForMessages: true };
  const balances = (): Promise<unknown[]> =>
    Promise.all(accounts.map(async (name) => (await wallet.account(name))?.cents));
  /** Each account gives the next one as much as it gets, and some to an account that is none. */
  async function transferDuring(change: Promise<unknown>): Promise<void> {
    const transfers = accounts.map(async (account, at) => {
      for (const to of [accounts.at(at - 1) ?? '', 'nobody', accounts.at(at - 1) ?? ''])
        await wallet.transfer({ account, to, cents: 7 });
    });
    await Promise.all([...transfers, change]);
  }
  const waitsForParcel = (id: string): Promise<void> =>
    until(async () => (await flows.inspect('checkout', id))?.waitsFor === 'delivered', 100);

  await Promise.all(
    accounts.map((account) => wallet.open({ account, email: 'all@example.com' }, settled)),
  );
  const opened = await Promise.all(accounts.map((name) => wallet.account(name)));
  assert.equal(opened.filter((account) => account?.email !== undefined).length, 1);

  const partitionsOf = async (machine: string) =>
    (await overview('a')).partitions.filter((each) => each.machine === machine);
  const leader = (await partitionsOf('wallet'))[0]?.leader ?? 'a';
  await wallet.buy({ account: 'ada', id: 'kept', cents: 100 });
  await transferDuring(stop(leader, 'SIGKILL'));
  await start(leader, 1);

  await wallet.buy({ account: 'bob', id: 'lost', cents: 200 });
  await until(() => linesOf('book', 'lost').length > 1, 100);
  const [killed = [], next = []] = linesOf('book', 'lost');
  assert.notEqual(killed[0], next[0]);
  assert.equal(killed[3], next[3], 'the idempotency key');
  await start(killed[0] ?? '', 1);

  for (const machine of ['wallet', 'workflows']) {
    const words = ['partitions', 'split', `${(await partitionsOf(machine))[0]?.partitionId}`];
    await transferDuring(runCommand(words, { KOMMANDER_URL: urls.join() }));
    await until(async () => (await partitionsOf(machine)).length === 2, 100);
  }
  await Promise.all(['kept', 'lost'].map(waitsForParcel));
  for (const nodeId of nodeIds)
    await transferDuring(stop(nodeId, 'SIGTERM').then(() => start(nodeId, 2)));
  await until(() => wallet.bonus('joe').then(Boolean, () => false), 100);

  await wallet.buy({ account: 'eve', id: 'new', cents: 300 });
  await waitsForParcel('new');
  await flows.cancel('checkout', 'lost');
  for (const id of ['kept', 'new']) {
    await flows.signal('checkout', id, 'delivered');
    assert.match(String(await flows.result('checkout', id)), /^parcel /);
  }
  await assert.rejects(flows.result('checkout', 'lost'), /was cancelled/);
  assert.deepEqual([linesOf('screen', 'kept').length, linesOf('screen', 'new').length], [0, 1]);
  assert.equal(linesOf('cancel', 'lost').length, 1);
  assert.deepEqual(await balances(), [900, 1_000, 700, 1_100]);
}

test('the wallet example counts every cent once through killed processes, splits and a deployment', async (t) => {
  assert.ok(read('examples/wallet.ts').split('\n').length < 150);
  await inDirectory((directory) => play(t, directory));
});
