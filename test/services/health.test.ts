// The option `health` of a service, and the guards of commands.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine, guardCommands } from '../../src/index.ts';
import { checkedHealth } from '../../src/services/health.ts';
import { testCluster } from '../support/seeded-cluster.ts';

const finding = {
  severity: 'warning',
  summary: 'low stock',
  evidence: [],
  nextStep: 'Buy.',
} as const;

test('a service reports findings and gauges, and a guard refuses its commands', async (t) => {
  const shop = defineMachine({
    initial: () => ({ stock: 0 }),
    commands: { set: (state, stock: number) => (state.stock = stock) },
    health: ({ stock }) => ({
      findings: [finding],
      gauges: [['stock', stock > 0 ? stock : Number.NaN, 'tea']],
    }),
  });
  const cluster = await testCluster({ nodes: 1, machines: { shop } });
  t.after(() => cluster.close());
  const node = cluster.node();
  const findings = async (): Promise<string[]> =>
    (await node.explain()).findings.map(({ cause, summary }) => `${cause}: ${summary}`);
  await node.service(shop).set(0);
  assert.deepEqual(await findings(), [
    'service-unhealthy: the function health of a service has failed',
  ]);
  await node.service(shop).set(3);
  assert.deepEqual(await findings(), ['service-unhealthy: low stock']);
  const gauge = node.metrics().find(({ name }) => name === 'kommander.service.gauge');
  assert.match(JSON.stringify(gauge?.points), /stock\.tea/);

  const remove = guardCommands((name) => assert.fail(`no ${name}`));
  await assert.rejects(node.service(shop).set(4), /no set/).finally(remove);
  assert.equal(await node.service(shop).set(5), 5);
});

test('the findings and gauges of a service are bounded', () => {
  const health = checkedHealth(() => ({
    findings: Array.from({ length: 65 }, () => finding),
    gauges: Array.from({ length: 1_001 }, () => ['a', 1] as const),
  }));
  assert.deepEqual([health?.findings.length, health?.gauges?.length], [64, 1_000]);
});
