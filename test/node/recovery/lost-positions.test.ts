// Positions that a user has kept, in a cluster that was restored or recovered: those of lost
// entries are refused, however far the new cluster has come, and all others are served.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import type { KommanderNode } from '../../../src/index.ts';
import { openRecipes, type Recipes, recipeMachine } from '../../../src/recipes/index.ts';
import { backedUp, opened, restored, restoreInto } from '../../support/backups.ts';
import { journal } from '../../support/journal.ts';
import {
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

/**
 * Notes what the cluster has now. The result makes a new cluster of that, whatever was written
 * since.
 */
type Save = (
  t: TestContext,
  cluster: NodeCluster,
) => Promise<(options: NodeClusterOptions) => Promise<NodeCluster>>;

const saves: Readonly<Record<string, Save>> = {
  async restore(t, cluster) {
    const { directory } = await backedUp(t, cluster, 'a');
    return (options) => restored(directory, options);
  },
  async recovery(_, cluster) {
    const running = cluster.nodeIds.filter((nodeId) => cluster.seat(nodeId).node !== undefined);
    const stores = await storesOf(cluster, 'a');
    await cluster.drive(Promise.all(running.map((nodeId) => cluster.begin(nodeId))));
    return async (options) => {
      const fresh = nodeCluster({ seed: 2, ...options });
      await recoverInto(fresh, stores, ['a']);
      return fresh;
    };
  },
};

async function put(cluster: NodeCluster, name: string, partitionId = 1): Promise<number> {
  const write = cluster.node('a').replicate(partitionId, 'put', text(name), { retry: true });
  return (await cluster.drive(write)).index;
}

/** The first entries of a feed, as `index:text`. */
function feed(
  cluster: NodeCluster,
  from: number,
  { count = 1, nodeId = 'a', partitionId = 1 } = {},
): Promise<string[]> {
  async function read(node: KommanderNode): Promise<string[]> {
    const seen: string[] = [];
    for await (const { index, data } of node.entries(partitionId, { from }))
      if (seen.push(`${index}:${utf8Text(data)}`) === count) break;
    return seen;
  }
  return cluster.drive(read(cluster.node(nodeId)));
}

const lost = { code: 'ENTRIES_COMPACTED', message: /were lost when this cluster/ };
const machines: Readonly<Record<string, NodeClusterOptions>> = {
  'no state machine': { machine: undefined },
  'a machine without snapshots': { machine: () => ({ apply: journal().apply }) },
  'a machine with snapshots': {},
};

for (const [way, save] of Object.entries(saves)) {
  for (const [kind, machine] of Object.entries(machines)) {
    test(`after a ${way} with ${kind}, feeds and holds refuse lost positions and serve the others, twice over (slow)`, async (t) => {
      const options = { nodes: 1, ...machine };
      let cluster = await opened(options);
      const kept: string[] = [];
      const lostIndexes: number[] = [];
      for (const round of [1, 2]) {
        const keptIndex = await put(cluster, 'kept');
        kept.push(`${keptIndex}:kept`);
        await cluster.restart('a');
        await cluster.leader();
        const renew = await save(t, cluster);
        lostIndexes.push(await put(cluster, 'lost'));
        cluster = await renew(options);

        const refuseLost = async (): Promise<void> => {
          for (const index of lostIndexes) {
            await assert.rejects(feed(cluster, index + 1), lost);
            assert.throws(() => cluster.node('a').retain(1, index + 1, 'test'), /were lost/);
          }
        };
        await refuseLost();
        const added: string[] = [];
        for (let n = 0; n < 8; n++) added.push(`${await put(cluster, 'new')}:new`);
        await refuseLost();
        assert.deepEqual(await feed(cluster, keptIndex + 1, { count: 8 }), added, `round ${round}`);
        using hold = cluster.node('a').retain(1, keptIndex + 1, 'test');
        assert.equal(hold.fromIndex, keptIndex + 1);
        kept.push(...added);
      }
      if (way === 'restore' && !('machine' in machine))
        await assert.rejects(feed(cluster, 1), { message: /is compacted/ });
      else assert.deepEqual(await feed(cluster, 1, { count: kept.length }), kept);
    });
  }

  test(`a node that joins after a ${way} applies the whole log under its original indexes (slow)`, async (t) => {
    const applied = new Map<string, ReturnType<typeof journal>>();
    const machine = (nodeId: string, partitionId: number) => {
      const made = journal();
      applied.set(`${nodeId}${partitionId}`, made);
      return { apply: made.apply };
    };
    const old = await opened({ nodes: 1, machine });
    const keptIndex = await put(old, 'kept');
    const renew = await save(t, old);
    await old.drive(old.node('a').createPartition());
    const lostIndex = await put(old, 'lost', 2);

    const single = await renew({ nodes: 1, machine });
    const newIndex = await put(single, 'new');
    await single.drive(single.node('a').createPartition());
    const createdIndex = await put(single, 'new', 2);
    await assert.rejects(feed(single, lostIndex + 1, { partitionId: 2 }), lost);
    await single.close('a');

    const cluster = nodeCluster({ nodes: 2, firstMembers: 1, machine });
    Object.assign(cluster.seat('a'), { disk: single.seat('a').disk });
    await cluster.open('a');
    await cluster.open('b', { join: [cluster.seat('a').endpoint] });
    await cluster.drive(cluster.node('a').setMembers({ b: 'voter' }));
    await cluster.restart('b', { join: [cluster.seat('a').endpoint] });
    for (const id of [1, 2]) await cluster.drive(cluster.node('b').read(id));
    const indexesOf = (name: string) => applied.get(name)?.entries.map(({ index }) => index);
    assert.deepEqual([indexesOf('b1'), indexesOf('b2')], [[keptIndex, newIndex], [createdIndex]]);
    assert.deepEqual(await feed(cluster, 1, { nodeId: 'b', partitionId: 2 }), [
      `${createdIndex}:new`,
    ]);
  });

  test(`after a ${way}, the recipes give no token, item id or revision again (slow)`, async (t) => {
    const options = { nodes: 1, machine: () => recipeMachine() };
    let cluster = await opened(options);
    const use = async <Result>(work: (recipes: Recipes) => Promise<Result>): Promise<Result> => {
      const clock = cluster.seat('a').clock ?? assert.fail();
      const recipes = openRecipes(cluster.node('a'), { clock });
      try {
        return await cluster.drive(work(recipes));
      } finally {
        await cluster.drive(recipes.close());
      }
    };
    let last = [0, 0, 0];
    async function advance(key: string): Promise<number> {
      const given = await use(async (recipes) => [
        (await recipes.map('map').set(key, 1)) ?? 0,
        await recipes.lock('lock').run(({ token }) => token),
        await recipes.queue('queue').push(key),
      ]);
      assert.ok(
        given.every((number, at) => number > (last[at] ?? 0)),
        `${given.join()} follow ${last.join()}`,
      );
      last = given;
      return given[0] ?? 0;
    }
    const nextKey = (after: number): Promise<unknown> =>
      use(async (recipes) => (await recipes.map('map').watch({ after }).next()).value?.key);

    const first = await advance('first');
    const kept = await advance('kept');
    const renew = await save(t, cluster);
    const lostRevision = await advance('lost');

    cluster = await renew(options);
    await assert.rejects(nextKey(lostRevision), { code: 'REVISION_GONE' });
    const ofSibling = await advance('sibling');

    cluster = await renew(options);
    await cluster.run(2_000);
    const renewed = await advance('renewed');
    const renewAgain = await save(t, cluster);
    const lostAgain = await advance('lost');

    // Its clock is behind the tokens of the cluster before it.
    cluster = await renewAgain(options);
    await advance('new');
    for (const after of [lostRevision, ofSibling, lostAgain])
      await assert.rejects(nextKey(after), { code: 'REVISION_GONE' });
    const keys = [await nextKey(first), await nextKey(kept), await nextKey(renewed)];
    assert.deepEqual(keys, ['kept', 'renewed', 'new']);
    const stale = { ifRevision: lostAgain };
    assert.equal(await use((recipes) => recipes.map('map').set('new', 2, stale)), undefined);
  });
}

test("clusters of several attempts to restore one backup refuse each other's positions, also without a replica (slow)", async (t) => {
  const { directory } = await backedUp(t, await opened({ nodes: 1 }), 'a');
  const clusters: NodeCluster[] = [];
  const indexes: number[] = [];
  for (const attempt of [1, 2]) {
    const cluster = nodeCluster({ nodes: 2 });
    for (const nodeId of cluster.nodeIds)
      await restoreInto(cluster, nodeId, directory, { attempt });
    await cluster.openAll();
    indexes.unshift(await put(cluster, 'new'));
    clusters.push(cluster);
  }
  for (const [at, cluster] of clusters.entries()) {
    await cluster.drive(cluster.node('a').setMembers({ b: 'none' }, { partitions: [1] }));
    await cluster.run(2_000);
    for (const nodeId of cluster.nodeIds)
      await assert.rejects(feed(cluster, (indexes[at] ?? 0) + 1, { nodeId }), lost);
  }
  const refused = restoreInto(nodeCluster(), 'a', directory, { attempt: 0.5 });
  await assert.rejects(refused, { code: 'INVALID_OPTION', message: /attempt/ });
});

test("a restored node refuses a machine's own store that has lost entries", async (t) => {
  const old = await opened({ nodes: 1 });
  await put(old, 'kept');
  const { directory } = await backedUp(t, old, 'a');
  const lostIndex = await put(old, 'lost');
  const machine = () => ({ ...journal(), appliedIndex: () => lostIndex });
  await assert.rejects(restored(directory, { nodes: 1, machine }), { code: 'APPLY_FAILED' });
});
