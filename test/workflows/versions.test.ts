// Workers beside version 1 of their service, and calls beside the deployment of another service.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine } from '../../src/index.ts';
import { testCluster } from '../../src/testing/index.ts';
import { defineWorkflow, openWorkflows, workflowMachine } from '../../src/workflows/index.ts';
import { bank, type Payment, reached, until } from './support.ts';

const machines = { bank, workflows: workflowMachine };
const { deposit, withdraw } = bank.commands;

test('the runs of version 1 go on in version 2 (slow)', async () => {
  await using cluster = await testCluster({ nodes: 1, machines, holdVersions: { workflows: 1 } });
  const state = { isDown: true };
  const forever = defineWorkflow('forever', (flow) => flow.waitFor('never'));
  const order = defineWorkflow('order', async (flow, account: string) => {
    const refund = (): void => assert.ok(!state.isDown, 'down');
    await flow.step('charge', () => account, { undo: refund, attempts: 1 });
    await flow.child('forever', forever, undefined);
  });
  const twice = defineWorkflow(
    'twice',
    async (flow, isLast: boolean) => isLast || flow.continueAsNew(true),
  );
  const all = [order, forever, twice];
  let flows = openWorkflows(cluster.node());
  flows.work(all, { onError() {} });
  await flows.start(order, 'ada', { id: 'a' });
  await flows.start(twice, false, { id: 'b' });
  await until(cluster, async () => (await flows.inspect(order, 'a'))?.waitsFor === 'forever');
  await flows.cancel(order, 'a');
  await reached({ cluster, flows }, [order, 'a'], 'failed');
  const { error } = await reached({ cluster, flows }, [twice, 'b'], 'stuck');
  assert.match(error ?? '', /^flow.continueAsNew needs version 2/);
  await assert.rejects(flows.signal(twice, 'b', 'x', 1, { idempotencyKey: 'k' }), {
    code: 'MACHINE_VERSION',
  });
  await flows.close();

  await cluster.restart('a', { holdVersions: { workflows: 2 } });
  await cluster.advance(5_000);
  flows = openWorkflows(cluster.node());
  flows.work(all);
  state.isDown = false;
  // Its history has a child that will never answer.
  await flows.retry(order, 'a');
  await reached({ cluster, flows }, [order, 'a'], 'cancelled');
  await reached({ cluster, flows }, [twice, 'b'], 'completed');
  await flows.close();
});

test('a run that version 1 has left gets its signals in their order (slow)', async () => {
  await using cluster = await testCluster({ nodes: 1, machines, holdVersions: { workflows: 1 } });
  const cart = defineWorkflow('cart', async (flow) => {
    const end = flow.waitFor('end');
    const items: unknown[] = [];
    for (let turn = 0; ; turn++) {
      const item = await Promise.race([flow.waitFor(`add ${turn}`, { signal: 'add' }), end]);
      if (item === undefined) return items;
      items.push(item);
    }
  });
  let flows = openWorkflows(cluster.node());
  flows.work([cart]);
  await flows.start(cart, undefined, { id: 'a' });
  await reached({ cluster, flows }, [cart, 'a'], 'waiting');
  await flows.close();

  await cluster.restart('a', { holdVersions: { workflows: 2 } });
  await cluster.advance(5_000);
  flows = openWorkflows(cluster.node());
  for (const item of ['tea', 'milk'])
    await flows.signal(cart, 'a', 'add', item, { idempotencyKey: item });
  await flows.signal(cart, 'a', 'end');
  flows.work([cart]);
  const { result } = await reached({ cluster, flows }, [cart, 'a'], 'completed');
  assert.deepEqual(result, ['tea', 'milk']);
  await flows.close();
});

test('a call waits for the version of its service, alone and visibly, and can be cancelled (slow)', async () => {
  const bank2 = defineMachine({
    name: 'bank',
    version: 2,
    previous: bank,
    initial: () => new Map<string, number>(),
    keyed: true,
    commands: {
      ...bank.commands,
      reward: command({ key: ({ account }: Payment) => account }, (balances, { account }) => {
        balances.set(account, (balances.get(account) ?? 0) + 1);
      }),
    },
    queries: bank.queries,
  });
  const buying = defineWorkflow('buying', async (flow, account: string) => {
    await flow.call('pay', withdraw, { account, cents: 100 }, { undo: deposit });
    await flow.call('reward', bank2.commands.reward, { account, cents: 1 });
  });
  await using cluster = await testCluster({
    nodes: 1,
    machines: { ...machines, bank: bank2 },
    holdVersions: { bank: 1 },
  });
  let flows = openWorkflows(cluster.node());
  flows.work([buying]);
  for (const id of ['ada', 'bob']) await flows.start(buying, id, { id });
  await cluster.advance(5_000);
  const isReported = async (): Promise<boolean> =>
    /call a command which its service does not have/.test(
      JSON.stringify(await cluster.node().explain()),
    );
  assert.equal(await isReported(), false);
  await cluster.advance(80_000);
  assert.equal(await isReported(), true);
  assert.match((await flows.inspect(buying, 'ada'))?.steps[1]?.error ?? '', /version/);
  await flows.cancel(buying, 'bob');
  assert.deepEqual((await reached({ cluster, flows }, [buying, 'bob'], 'cancelled')).remaining, []);
  await flows.close();

  await cluster.restart('a', { holdVersions: {} });
  flows = openWorkflows(cluster.node());
  flows.work([buying]);
  await cluster.advance(40_000);
  await reached({ cluster, flows }, [buying, 'ada'], 'completed');
  const { balance } = cluster.node().service(bank2);
  assert.deepEqual([await balance('ada'), await balance('bob')], [-99, 0]);
  await flows.close();
});

test('workflows that are deployed while a node is down begin with the latest version (slow)', async () => {
  await using cluster = await testCluster({ nodes: 3, machines: { bank } });
  await cluster.node('a').service(bank).deposit({ account: 'ada', cents: 1 });
  await cluster.stop('c');
  for (const nodeId of ['a', 'b']) await cluster.restart(nodeId, { machines });
  const twice = defineWorkflow(
    'twice',
    async (flow, isLast: boolean) => isLast || flow.continueAsNew(true),
  );
  const flows = openWorkflows(cluster.node('a'));
  flows.work([twice]);
  await cluster.advance(20_000);
  await flows.start(twice, false, { id: 'a' });
  await reached({ cluster, flows }, [twice, 'a'], 'completed');
  await flows.close();
});
