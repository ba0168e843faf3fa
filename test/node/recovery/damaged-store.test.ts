// A recovery from a damaged log, whose machine has a store of its own with the lost entries.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { verdictOn } from '../../../src/node/replica/machine-store/recovered-store.ts';
import type { RecoveredStore } from '../../../src/node/shared/index.ts';
import type { OldStore } from '../../../src/offline/recovery/survivors.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { opened, write } from '../../support/backups.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

/** A machine whose store is the list of the indexes that it has applied. */
function machineOn(indexes: number[]): StateMachine {
  return {
    apply: (entries) => entries.map(({ index }) => indexes.push(index)),
    snapshot: () => Buffer.from(JSON.stringify(indexes)),
    async restore(data) {
      const restored = JSON.parse(Buffer.from(await data.bytes()).toString()) as number[];
      indexes.splice(0, Infinity, ...restored);
    },
    appliedIndex: () => indexes.at(-1) ?? 0,
  };
}

/** A survivor with five writes in its store, whose log is damaged at the third. */
async function survivor(): Promise<{ stores: OldStore[]; indexes: number[] }> {
  const indexes: number[] = [];
  await using old = await opened({ nodes: 1, machine: () => machineOn(indexes) });
  await write(old, 'one');
  await old.drive(old.node('a').checkpoint(1));
  for (const name of ['two', 'three', 'four', 'five']) await write(old, name);
  const [store = assert.fail()] = await storesOf(old, 'a');
  async function* items(only?: number): ReturnType<OldStore['items']> {
    for await (const item of store.items(only))
      if (item.kind !== 'run' || item.partitionId !== 1 || item.entries[0]?.index !== indexes[2])
        yield item;
  }
  return { stores: [{ ...store, items }], indexes };
}

function stopsOf(cluster: NodeCluster): string[] {
  return cluster.nodeIds.filter((nodeId) =>
    cluster
      .seat(nodeId)
      .layers?.replicas.partitions.get(1)
      ?.stopError?.message.includes('different stores'),
  );
}

for (const [counts, refused] of [
  [[5, 5, 5], ''],
  [[4, 5, 5], 'a'],
  [[5, 5, 0], 'c'],
  [[3, 4, 5], 'abc'],
] as const)
  test(`of members whose stores have ${counts.join(', ')} writes, only a majority with one store applies more`, async () => {
    const { stores, indexes } = await survivor();
    const own = new Map(['a', 'b', 'c'].map((id, at) => [id, indexes.slice(0, counts[at])]));
    await using fresh = nodeCluster({ machine: (id) => machineOn(own.get(id) ?? []) });
    await recoverInto(fresh, stores);
    await fresh.run(2_000);
    assert.equal(stopsOf(fresh).join(''), refused);
    if (refused.length < 3) await fresh.drive(fresh.node('b').replicate(1, 'put', text('six')));
    await fresh.run(500);
    for (const nodeId of refused) assert.ok((own.get(nodeId)?.length ?? 0) <= 5, 'nothing new');
    // The advice of the error can be followed.
    for (const nodeId of refused) own.set(nodeId, [...indexes]);
    for (const nodeId of fresh.nodeIds) await fresh.restart(nodeId);
    await write(fresh, 'seven');
    await fresh.converge();
    assert.deepEqual(own.get('a')?.slice(0, 5), indexes);
    for (const nodeId of 'bc') assert.deepEqual(own.get(nodeId), own.get('a'));
  });

test('once a store is agreed on, no other is taken in its place', async () => {
  const { stores, indexes } = await survivor();
  let own = indexes.slice(0, 4);
  await using fresh = nodeCluster({ nodes: 1, machine: () => machineOn(own) });
  await recoverInto(fresh, stores);
  await fresh.run(1_000);
  await fresh.close('a');
  own = [...indexes];
  await assert.rejects(fresh.open('a'), /which the restored or recovered log does not have/);
  own = [];
  await assert.rejects(fresh.open('a'), /the store was lost or replaced/);
});

test('whichever answers they get, no two members agree on different stores', () => {
  const choices: RecoveredStore[] = [
    { status: 'absent', index: 0 },
    { status: 'proposed', index: 1 },
    { status: 'proposed', index: 2 },
  ];
  for (let number = 0; number < 3 ** 4; number++) {
    const stores = [0, 1, 2, 3].map((at) => choices[Math.floor(number / 3 ** at) % 3]);
    const isAgreed = (index: number): boolean =>
      Array.from({ length: 16 }, (_, mask) =>
        stores.map((store, at) => ((mask >> at) & 1 ? store : undefined)),
      ).some((heard) => verdictOn(index, heard) === 'agreed');
    assert.ok(!isAgreed(1) || !isAgreed(2), JSON.stringify(stores));
  }
  assert.equal(verdictOn(1, [choices[0], choices[0], choices[1]]), 'agreed');
});
