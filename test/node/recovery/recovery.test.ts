// The cases of a recovery, one by one. `random.test.ts` mixes them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { staticDiscovery } from '../../../src/discovery/static.ts';
import { prepareRecovery, type Recovery } from '../../../src/offline/recovery/recovery.ts';
import type { OldStore } from '../../../src/offline/recovery/survivors.ts';
import type { StoreItem } from '../../../src/ports/store-items.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { wholeDamage } from '../../../src/wal/closed/store-reader.ts';
import { opened, textsOf, write } from '../../support/backups.ts';
import { isolateAtChange } from '../../support/changing-cluster.ts';
import {
  type CounterCluster,
  type Counters,
  counterCluster,
  keys,
} from '../../support/counter-cluster.ts';
import { journal } from '../../support/journal.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { copyingCounters, recoverInto, storesOf } from '../../support/recovered-cluster.ts';

const outcomesOf = ({ partitions }: Recovery): string =>
  partitions
    .slice(1)
    .map((each) => `${each.partitionId} ${each.outcome} ${each.nodeId}`)
    .join(', ');
const planned = async (stores: readonly OldStore[]): Promise<string> =>
  outcomesOf(await prepareRecovery(stores, ['x']));
const warningsOf = ({ warnings }: Recovery): string => warnings.map((each) => each.text).join('\n');

function edited(store: OldStore | undefined, edit: (item: StoreItem) => StoreItem[]): OldStore {
  assert.ok(store);
  return {
    ...store,
    async *items(only) {
      for await (const item of store.items(only)) yield* edit(item);
    },
  };
}

/** A new cluster of one node, and the counts that the keys of each partition have there. */
async function recovered(
  stores: readonly OldStore[],
): Promise<NodeCluster & { recovery: Recovery; counts: string }> {
  const machines = new Map<number, Counters>();
  const fresh = nodeCluster({
    nodes: 1,
    machine: (_, id) => machines.set(id, copyingCounters()).get(id) as Counters,
  });
  const recovery = await recoverInto(fresh, stores);
  const counts = recovery.partitions.slice(1).map(({ partitionId, outcome }) => {
    const own = must(machines.get(partitionId), 'it was opened').counts;
    const owned = keys.filter(
      (key) => outcome !== 'lost' && fresh.node('a').partitionOf(key) === partitionId,
    );
    assert.deepEqual(new Set(own.keys()), new Set(owned));
    return [...new Set(own.values())].join('/');
  });
  return { ...fresh, recovery, counts: counts.join() };
}

async function counted(...given: Parameters<typeof counterCluster>): Promise<CounterCluster> {
  const cluster = await counterCluster(...given);
  for (const id of cluster.node('a').partitionIds()) await cluster.makeLeader('a', id);
  await cluster.countAll('a');
  await cluster.run(20);
  return cluster;
}

test('the log of the later term is taken with its tail, and is complete only with a majority', async () => {
  await using old = await opened();
  await old.makeLeader('a');
  await write(old, 'first');
  old.isolate(['a']);
  for (const name of 'vwxyz')
    old
      .node('a')
      .replicate(1, 'put', text(name))
      .catch(() => {});
  await old.run(5);
  await old.crash('a');
  await old.makeLeader('c');
  await write(old, 'acknowledged');
  const stores = await storesOf(old, 'ab');
  assert.equal(await planned(stores.slice(1)), '1 uncertain b');
  await using fresh = nodeCluster({ nodes: 2 });
  const recovery = await recoverInto(fresh, stores);
  assert.equal(outcomesOf(recovery), '1 complete b');
  assert.deepEqual(recovery.missing, ['c']);
  assert.notEqual(recovery.partitions[1]?.unconfirmedCount, 0);
  assert.deepEqual(textsOf(fresh, 'a'), ['first', 'acknowledged']);

  // Figure 8: a's tail is of a later term than the entries that b knows to be committed.
  const late = edited(stores[0], (item) => {
    if (item.kind === 'hardState') return [{ ...item, hardState: { ...item.hardState, term: 99 } }];
    if (
      item.kind !== 'run' ||
      !item.entries.some(({ bytes, end }) => bytes[end - 1] === text('z')[0])
    )
      return [item];
    return [{ ...item, entries: item.entries.map((entry) => ({ ...entry, term: 99 })) }];
  });
  assert.equal(await planned([late, ...stores.slice(1)]), '1 uncertain b');
});

test('the log of a learner is used, but only the voters of both halves of a change make it complete', async () => {
  await using old = await opened();
  await old.makeLeader('a');
  const change = (kind: 'addLearner' | 'addVoter') =>
    old.node('a').changeMembership(1, [
      { kind, nodeId: 'b' },
      { kind, nodeId: 'c' },
    ]);
  await old.drive(change('addLearner'));
  await write(old, 'one');
  await old.converge();
  assert.equal(await planned(await storesOf(old, 'bc')), '1 uncertain b');
  assert.equal(await planned(await storesOf(old, 'a')), '1 complete a');
  await old.openAll();
  await write(old, 'two');
  await old.converge();
  change('addVoter').catch(() => {});
  await isolateAtChange(old, 'a');
  await old.run(5);
  assert.equal(await planned(await storesOf(old, 'a')), '1 uncertain a');
  assert.equal(await planned(await storesOf(old, 'ab')), '1 complete a');
});

test('a range whose replicas were released is lost, or comes from a survivor that has missed the split (slow)', async () => {
  await using old = await counted();
  await old.drive(old.node('a').createPartition());
  await old.crash('c');
  await old.drive(old.node('a').splitPartition(1));
  await old.countAll('a');
  await old.drive(old.node('a').checkpoint(1));
  for (const nodeId of 'cb')
    await old.drive(old.node('a').changeMembership(3, [{ kind: 'remove', nodeId }]));
  await old.until(() => old.machine('b', 3).counts.size === 0, 'b releases its replica');
  await using alone = await recovered(await storesOf(old, 'b'));
  assert.equal(outcomesOf(alone.recovery), '1 uncertain b, 2 uncertain b, 3 lost undefined');
  await alone.drive(alone.node('a').replicate(3, 'count', text('new')));
  await using both = await recovered(await storesOf(old, 'bc'));
  assert.equal(both.counts, '2,,1');
  assert.match(warningsOf(both.recovery), /made from the log of partition 1/);

  // Without a map or a step, nothing tells where partition 1 was split.
  const [b] = await storesOf(old, 'b');
  const isTelling = (item: StoreItem): boolean =>
    item.kind === 'run' || (item.kind === 'metadata' && item.name === 'partition-map');
  const guessed = await prepareRecovery(
    [edited(b, (item) => (isTelling(item) ? [] : [item]))],
    ['x'],
  );
  assert.equal(outcomesOf(guessed), '1 uncertain b');
  assert.match(warningsOf(guessed), /no survivor knows which keys/);
});

test('a split and a merge that were made only in memory keep their writes, receipts and decisions (slow)', async () => {
  await using old = await counted({ nodes: 1, partitions: 3 }, copyingCounters);
  const node = old.node('a');
  const tickets = await old.drive(
    Promise.all(
      keys.map((key) => node.route(key).replicate('count', text(key), { autoCommit: false })),
    ),
  );
  await old.drive(Promise.all(tickets.map(({ ticket }) => node.commit(ticket))));
  old.seat('a').disk.snapshotState = 'full';
  for (const change of [node.splitPartition(1), node.mergePartitions(2, 3)]) change.catch(() => {});
  await old.run(50);
  const once = (cluster: NodeCluster): Promise<unknown[]> =>
    cluster.drive(
      Promise.all(
        keys.map(
          async (key) =>
            (
              await cluster
                .node('a')
                .route(key)
                .replicate('count', text(key), { idempotencyKey: key })
            ).result,
        ),
      ),
    );
  const results = await once(old);
  await using fresh = await recovered(await storesOf(old, 'a'));
  assert.equal(outcomesOf(fresh.recovery), '1 complete a, 2 complete a, 4 complete a');
  assert.match(warningsOf(fresh.recovery), /made from the log of partition 1/);
  assert.equal(fresh.counts, '3,3,3');
  assert.deepEqual(await once(fresh), results);
  assert.deepEqual(await fresh.drive(fresh.node('a').tickets(4)), []);
  await using again = await recovered(await storesOf(fresh, 'a'));
  assert.equal(again.counts, '3,3,3');
});

test('a merge is kept if its target has it, and is undone if only its source is sealed', async () => {
  await using old = await counted({ nodes: 1, partitions: 2 });
  const { disk } = old.seat('a');
  const endIndex = old.node('a').status().partitions[1]?.lastIndex ?? 0;
  disk.beforeDurable = ({ writes }) => {
    if (writes.some(({ partitionId, base }) => partitionId === 2 && base))
      disk.snapshotState = 'full';
  };
  old
    .node('a')
    .mergePartitions(1, 2)
    .catch(() => {});
  await old.run(50);
  await old.countAll('a');
  const stores = await storesOf(old, 'a');
  await using merged = await recovered(stores);
  assert.equal(merged.counts, '2');
  await using undone = await recovered([
    edited(stores[0], (item) =>
      item.kind === 'run' && item.partitionId === 1 && (item.entries[0]?.index ?? 0) > endIndex
        ? []
        : [item],
    ),
  ]);
  assert.equal(undone.counts, '1,1');
  await undone.drive(undone.node('a').mergePartitions(2, 1));
});

test('a damaged copy is used as far as it is intact, and never counts as a vote', async () => {
  await using old = await opened();
  await write(old, 'one');
  const { index } = await old.drive(old.node('a').checkpoint(1));
  for (const name of ['two', 'three', 'four']) await write(old, name);
  await old.converge();
  const [a, ...others] = await storesOf(old, 'ab');
  const gapped = edited(a, (item) =>
    item.kind === 'run' && [index - 1, index + 2].includes(item.entries[0]?.index ?? 0)
      ? []
      : [item],
  );
  await using fresh = nodeCluster({ nodes: 1 });
  assert.match(
    warningsOf(await recoverInto(fresh, [gapped])),
    RegExp(`entries after ${index + 1} are not used`),
  );
  assert.deepEqual(textsOf(fresh, 'a'), ['one', 'two']);
  const suspect = edited(a, (item) => [
    item,
    { kind: 'damage', damage: wholeDamage('a file is missing', undefined) },
  ]);
  const voteless = edited(a, (item) => (item.kind === 'hardState' ? [] : [item]));
  for (const damaged of [gapped, suspect, voteless])
    assert.equal(await planned([damaged, ...others]), '1 uncertain b');
  const early = edited(a, (item) =>
    item.kind === 'run' && item.entries[0]?.index === 1 ? [] : [item],
  );
  assert.equal(await planned([early, ...others]), '1 complete b');
  assert.match(
    warningsOf(await prepareRecovery([early], ['x'])),
    /up to the checkpoint .* are damaged/,
  );
  const withoutSnapshots = {
    ...gapped,
    snapshots: nodeCluster().seat('a').disk.attach(systemClock).snapshots,
  };
  assert.equal(await planned([withoutSnapshots]), '1 lost undefined');
});

test('survivors of different clusters, the same node twice, and a node without a cluster are refused', async () => {
  const storesIn = async (partitions: number): Promise<OldStore[]> => {
    const cluster = await opened({ nodes: 2, partitions });
    await cluster.leader();
    return storesOf(cluster, 'ab');
  };
  const [[a], [, twin], [, other]] = [await storesIn(1), await storesIn(1), await storesIn(2)];
  assert.ok(a && twin && other);
  await assert.rejects(planned([a, twin]), {
    code: 'WRONG_CLUSTER',
    message: /same list of members/,
  });
  await assert.rejects(planned([a, other]), { code: 'WRONG_CLUSTER' });
  await assert.rejects(planned([a, a]), /give only the newer one/);
  await assert.rejects(planned([edited(a, () => [])]), /never taken part/);
});

test('a machine with its own store needs the one that the plan names', async () => {
  let storedIndex = 0;
  const machine = () => ({ ...journal(), appliedIndex: () => storedIndex });
  await using old = await opened({ nodes: 1, machine, settings: { trailingEntries: 0 } });
  const { index } = await old.drive(old.node('a').replicate(1, 'put', text('one')));
  storedIndex = index;
  await old.drive(old.node('a').checkpoint(1));
  await write(old, 'two');
  const stores = await storesOf(old, 'a');
  const startAt = async (at: number): Promise<Recovery> => {
    storedIndex = at;
    await using fresh = nodeCluster({ nodes: 1, machine });
    return await recoverInto(fresh, stores);
  };
  assert.match(warningsOf(await startAt(index)), /needs a copy of the one on a/);
  await assert.rejects(startAt(0), /the store was lost or replaced/);
  await assert.rejects(startAt(index + 3), /which the restored or recovered log does not have/);
});

test('partitions without a state machine keep their entries, and partition 0 its receipts', async () => {
  await using old = await opened({ nodes: 1, machine: undefined });
  const once = async (cluster: NodeCluster, id: number): Promise<number> =>
    (
      await cluster.drive(
        cluster.node('a').replicate(id, 'put', text('one'), { idempotencyKey: 'k' }),
      )
    ).index;
  const indexes = [await once(old, 0), await once(old, 1)];
  await old.drive(old.node('a').checkpoint(0));
  await old.run(20);
  await using fresh = nodeCluster({ nodes: 1, machine: undefined });
  await recoverInto(fresh, await storesOf(old, 'a'));
  assert.deepEqual([await once(fresh, 0), await once(fresh, 1)], indexes);
});

test('an old node stops when it calls a new one, or asks it for the way', async () => {
  await using cluster = await opened({ nodes: 4, firstMembers: 3 });
  await write(cluster, 'one');
  await recoverInto(cluster, await storesOf(cluster, 'a'), ['d']);
  const { endpoint } = cluster.seat('d');
  await cluster.open('b', { join: [endpoint] });
  await cluster.open('c', { discovery: staticDiscovery({ a: endpoint }) });
  for (const nodeId of 'bc') {
    await cluster.until(() => cluster.node(nodeId).status().state === 'failed', 'it stops', 1_000);
    assert.match(
      JSON.stringify(cluster.node(nodeId).status().failure),
      /was recovered as cluster .* empty directory/,
    );
  }
  await write(cluster, 'two');
});

test('a cluster that only has the id of a recovered one goes on', async () => {
  await using lost = await opened({ nodes: 3, firstMembers: 2 });
  await using twin = await opened({ nodes: 3, firstMembers: 2 });
  await write(lost, 'one');
  await twin.leader();
  await recoverInto(twin, await storesOf(lost, 'a'), ['c']);
  await twin.crash('a');
  await twin.restart('b', { discovery: staticDiscovery({ a: twin.seat('c').endpoint }) });
  await twin.run(300);
  assert.ok(twin.seat('c').observed.some(({ name }) => name === 'peer-refused'));
  assert.equal(twin.node('b').status().state, 'running');
});

test('an older copy of a directory does not make a majority', async () => {
  await using old = await opened();
  await write(old, 'one');
  const image = await storesOf(old, 'b');
  await old.openAll();
  await write(old, 'two');
  await old.converge();
  const recovery = await prepareRecovery([...(await storesOf(old, 'a')), ...image], ['x']);
  assert.equal(outcomesOf(recovery), '1 uncertain a');
  assert.match(warningsOf(recovery), /b is an older copy/);
});

test('the other partition of a split or merge may come from another survivor (slow)', async () => {
  await using old = await counted({ nodes: 2, partitions: 3 }, copyingCounters);
  for (const { disk } of old.seats.values()) disk.snapshotState = 'full';
  for (const change of [old.node('a').splitPartition(1), old.node('a').mergePartitions(2, 3)])
    change.catch(() => {});
  await old.run(50);
  await old.countAll('a');
  await old.countAll('a');
  const [a, b] = await storesOf(old, 'ab');
  const without = (store: OldStore | undefined, ids: number[]): OldStore =>
    edited(store, (item) =>
      'partitionId' in item && ids.includes(item.partitionId) ? [] : [item],
    );
  assert.match(
    warningsOf(await prepareRecovery([without(a, [1, 3])], ['x'])),
    /no survivor has the other partition/,
  );
  await using fresh = await recovered([without(a, [1, 3]), without(b, [2, 4])]);
  assert.equal(fresh.counts, '3,3,3');
});

test('a partition that never had a log is not lost, but one whose log is gone is', async () => {
  await using old = await opened();
  await write(old, 'first');
  await old.run(100);
  const stores = await storesOf(old, 'ab');
  const replacedBy = (items: StoreItem[]): OldStore[] =>
    stores.map((store) =>
      edited(store, (item) => ('partitionId' in item && item.partitionId === 1 ? items : [item])),
    );
  assert.equal(await planned(replacedBy([])), '1 complete undefined');
  assert.equal(await planned(replacedBy([]).slice(1)), '1 uncertain undefined');
  const hardState = { term: 1, votedFor: undefined, commitIndex: 2 };
  assert.equal(
    await planned(replacedBy([{ kind: 'hardState', partitionId: 1, hardState }])),
    '1 lost undefined',
  );
});
