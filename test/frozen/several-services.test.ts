// The services of one image switch together: which of them waits for which.
// Slow: every case restarts a cluster several times.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import type { AnyDefinition } from '../../src/services/definition.ts';
import { workflowMachine } from '../../src/workflows/index.ts';
import { type AnyService, file, TestBuilds } from '../support/builds.ts';
import { counting, Shop, withTables } from './shop.ts';

test('no service switches while another one is blocked, unless that is held', async () => {
  const builds = new TestBuilds();
  const old = builds.image(withTables(builds, 'old'));
  const failing = file('2.sql', 'UPDATE items SET price = json(id)');
  const next = builds.image(withTables(builds, 'failing', failing));
  const parts = { initial: () => ({}), commands: { add: () => 0 } };
  const till = defineMachine(parts);
  const nextTill = defineMachine({ ...parts, version: 2, previous: till, migrate: () => ({}) });
  await using shop = await Shop.open(old, { others: { till } });
  await shop.at().add?.('x');
  await shop.cluster.node().service(till).add();
  const tillAfter = async (options: object) => {
    for (const nodeId of shop.cluster.nodeIds) await shop.cluster.restart(nodeId, options);
    await shop.cluster.advance(5_000);
    const { machines = [] } = await shop.cluster.node().upgradeStatus();
    const { versions, heldBackBy } = machines.find((it) => it.machine === 'till') ?? assert.fail();
    return { version: versions[0]?.version, heldBackBy };
  };
  const machines = { shop: next, till: nextTill };
  const { version, heldBackBy } = await tillAfter({ machines });
  assert.deepEqual([version, heldBackBy[0]?.reason], [1, 'otherService']);
  assert.match(heldBackBy[0]?.message ?? '', /together with "shop", where .* malformed JSON/);
  await assert.rejects(shop.cluster.node().requireVersion(3, 2), /together with "shop"/);
  const untouched = { version: 1, heldBackBy: [] };
  assert.deepEqual(await tillAfter({ machines: { shop: old, till } }), untouched);
  const held = await tillAfter({ machines, holdVersions: { shop: 1 } });
  assert.deepEqual(held, { version: 2, heldBackBy: [] });
});

test('a service does not wait for the workflows, whose version comes with the release', async () => {
  const builds = new TestBuilds();
  const [old, next] = ['old', 'next'].map((it) => builds.image(builds.add(it, counting(it))));
  const options = { others: { workflows: workflowMachine }, holdVersions: { workflows: 3 } };
  await using shop = await Shop.open(old as AnyService, options);
  await shop.cluster.advance(3_000);
  // As a node of an earlier release, this one lacks the newest version.
  const { previous } = workflowMachine.definition as unknown as AnyDefinition;
  for (const [nodeId, workflows] of Object.entries({
    a: workflowMachine,
    b: workflowMachine,
    c: previous,
  }))
    await shop.cluster.restart(nodeId, {
      holdVersions: {},
      machines: { shop: next, workflows } as never,
    });
  const { partitionId = 0 } =
    shop.cluster
      .node()
      .partitionMap()
      .partitions.find((it) => it.machine === 'shop') ?? {};
  await shop.cluster.advance(1_000);
  await shop.cluster.node().transferLeadership(partitionId, 'a');
  await shop.cluster.advance(5_000);
  assert.deepEqual(await shop.status(), { versions: [2], why: '' });
});

test('a service waits for the rollout of another one that its nodes have begun', async () => {
  const [shops, tills] = [new TestBuilds(), new TestBuilds()];
  const imagesOf = (builds: TestBuilds) =>
    ['old', 'next', 'other'].map((it) =>
      builds.image(builds.add(it, counting(it, { name: undefined }))),
    );
  const [[old, next], [till, nextTill, otherTill]] = [imagesOf(shops), imagesOf(tills)];
  await using shop = await Shop.open(old as AnyService, { others: { till } });
  await shop.cluster.advance(3_000);
  for (const [nodeId, each] of Object.entries({ a: nextTill, b: nextTill, c: otherTill }))
    await shop.cluster.restart(nodeId, { machines: { shop: next, till: each } as never });
  await shop.cluster.advance(5_000);
  const { versions, why } = await shop.status();
  assert.deepEqual(versions, [1]);
  assert.match(why, /^otherCode: it switches only together with "till", where "c" has build/);
  await shop.cluster.restart('c', { machines: { shop: next, till: nextTill } as never });
  await shop.cluster.advance(5_000);
  assert.deepEqual(await shop.status(), { versions: [2], why: '' });
});
