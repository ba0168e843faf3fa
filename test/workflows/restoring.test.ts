// A restore reports the runs that were under way, and the manual's procedure brings each in line
// with a ledger outside the cluster.
// Slow: its nodes have directories and a backup.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { saveBackup } from '../../src/index.ts';
import { replayLimits } from '../../src/offline/backup/replayed-states.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { runCommand } from '../support/command-line.ts';
import { lower } from '../support/continuous-backups.ts';
import { hostsFor, succeeded } from '../support/deployed-builds.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { WorkflowService, waitFor } from '../support/workflow-service.ts';
import { workflowCluster } from './support.ts';

test('the runs of a restored cluster are settled before they act', async (t) => {
  const ledger = new Map<string, string>();
  const seenKeys = new Set<string>();
  const trip = defineWorkflow('trip', async (flow, id: string) => {
    const book = (name: string) =>
      flow.step(
        name,
        ({ idempotencyKey: key }) => {
          if (!seenKeys.has(key)) ledger.set(key, `${id} ${name}`);
          seenKeys.add(key);
          return key;
        },
        { undo: (key) => void ledger.delete(key) },
      );
    await book('flight');
    if (id === 'refunded') await flow.sleep('approved', '1h');
    else await flow.waitFor('approved', { timeout: id === 'overdue' ? '1h' : '9d' });
    await book('charge');
  });
  const nodeIds = ['a', 'b', 'c'];
  const hosts = await hostsFor(t, nodeIds);
  const from = hosts.at('backup');
  const startAll = async (prefix: string, more: object) => {
    const options = {
      machines: { workflows: workflowMachine },
      partitions: 2,
      tickMs: 50,
      ...more,
    };
    const [first = assert.fail()] = await Promise.all(
      nodeIds.map((id) =>
        hosts.start(id, undefined as never, { ...options, data: hosts.at(prefix + id) }),
      ),
    );
    await first.node.waitForReady({ timeoutMs: 60_000 });
    return { deployed: first, flows: openWorkflows(first.node) };
  };

  const old = await startAll('old-', { backup: { to: from } });
  const newestCutMs = (): number => old.deployed.node.status().backup?.newestCutMs ?? 0;
  old.flows.work([trip], { onError() {} });
  const ids = ['open', 'overdue', 'paid', 'refunded'];
  for (const id of [...ids, 'ended']) {
    await old.flows.start(trip, id, { id });
    await until(async () => (await old.flows.inspect(trip, id))?.status === 'waiting', 20);
  }
  await old.flows.signal(trip, 'ended', 'approved');
  await old.flows.result(trip, 'ended');
  // A recovery point is dated a little after its moment, so the second is the one that has all.
  for (let count = 0; count < 2; count++) {
    const sinceMs = Date.now();
    await until(
      async () => !(await old.flows.cancel(trip, 'ended')) && newestCutMs() > sinceMs,
      50,
    );
  }
  const at = new Date(newestCutMs()).toISOString();
  for (const id of ['overdue', 'paid']) {
    await old.flows.signal(trip, id, 'approved');
    await old.flows.result(trip, id);
  }
  await old.flows.cancel(trip, 'refunded');
  await assert.rejects(old.flows.result(trip, 'refunded'));
  await old.flows.close();
  await Promise.all(nodeIds.map((id) => hosts.stop(id)));
  const before = [...ledger.values()];

  const members = nodeIds.map((id) => `${id}=${hosts.members[id]}`).join();
  for (const id of nodeIds) {
    const place = ['--data', hosts.at(id), '--node-id', id, '--members', members];
    const said = succeeded(await runCommand(['restore', '--from', from, '--at', at, ...place]));
    assert.match(said, /^4 runs of workflows were under way/m);
    assert.match(said, /kommander serve FILE .* --worker false /);
  }
  const clock = { ...systemClock, wallMs: () => Date.now() + 7_200_000 };
  const { deployed, flows } = await startAll('', { clock });
  const runs = async (line: string) =>
    succeeded(await deployed.kommander('runs', ...line.split(' ')));
  const findings = async () => JSON.stringify((await deployed.node.explain()).findings);
  await until(async () => /recovery point of a restore/.test(await findings()), 50);
  assert.deepEqual((await runs('list --unsettled')).match(/(?<=^trip +)\w+/gm)?.sort(), ids);
  await until(async () => (await flows.inspect(trip, 'overdue'))?.status === 'ready', 20);
  for (const id of ['overdue', 'paid']) await runs(`signal trip ${id} approved`);
  assert.match(await runs('show trip paid'), /^approved +signal +done/m);
  assert.match(await runs('show trip overdue'), /^approved +signal +failed/m);
  await runs('cancel trip overdue --force');
  await runs('remove trip overdue');
  await runs('cancel trip refunded');
  for (const id of ['open', 'paid', 'refunded']) await runs(`retry trip ${id}`);
  assert.equal(await runs('list --unsettled'), 'no runs\n');

  flows.work([trip], { onError() {} });
  await flows.result(trip, 'paid');
  await assert.rejects(flows.result(trip, 'refunded'), /cancelled/);
  await flows.signal(trip, 'open', 'approved');
  await flows.result(trip, 'open');
  assert.deepEqual([...ledger.values()], [...before, 'open charge']);
  await until(async () => !/"runs-/.test(await findings()), 50);
  await flows.close();
});

test('a restore counts the runs of a snapshot, and succeeds where it cannot', async (t) => {
  const folder = temporaryDirectory(t);
  await using cluster = await workflowCluster(1);
  await using flows = openWorkflows(cluster.node());
  await flows.start('trip');
  await saveBackup(cluster.node().backup(), join(folder, 'backup'));
  const restore = async (name: string, ...flags: string[]) =>
    succeeded(
      await runCommand([
        'restore',
        '--from',
        join(folder, 'backup'),
        '--data',
        join(folder, name),
        ...flags,
      ]),
    );
  assert.match(await restore('json', '--output', 'json'), /"runsUnderWay":1\b/);
  assert.doesNotMatch(await restore('copy', '--read-only'), /under way/);
  for (const limit of ['msMax', 'heapShareMax'])
    await t.test(limit, async (inner) => {
      lower(inner, replayLimits, { [limit]: 0 });
      assert.match(await restore(limit), /^an unknown number of runs/m);
    });
});

for (const version of [4, 5])
  test(`version ${version} ${version > 4 ? 'lists a restored run beyond its end' : 'takes a restore for a recovery'}`, () => {
    const flows = new WorkflowService({ version });
    flows.save('a', 'waiting', [waitFor('p', { afterMs: 10 })]);
    flows.save('b', 'waiting', [waitFor('p')]);
    for (const key of [...flows.state.keys()])
      flows.send('recovered', { key, hasLostWrites: true, isRestore: true });
    flows.advance(10);
    flows.save('a', 'completed');
    assert.equal(flows.inspect('a').isUnsettled, version > 4 || undefined);
    assert.equal(flows.inspect('b').isUnsettled, true);
    const line = flows.shardOf('a').lines.get('a');
    flows.command('remove', 'a');
    assert.ok(!line?.restored?.has('a/1'));
  });
