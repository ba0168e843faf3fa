// Partitions that are split and merged while the cluster runs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hashOfKey } from '../../../src/cluster/hash-ranges.ts';
import {
  receivedPosition,
  storedName,
} from '../../../src/node/shared/formats/snapshot-descriptor.ts';
import {
  type CounterCluster,
  type Counters,
  counterCluster,
} from '../../support/counter-cluster.ts';
import { codeOf, electionMs, text } from '../../support/node-cluster.ts';

/** Snapshots that came over the network, on all nodes. */
function receivedCount(cluster: CounterCluster): number {
  const writes = [...cluster.seats.values()].flatMap(({ disk }) =>
    disk.batches.flatMap((batch) => batch.writes),
  );
  return writes.filter(({ base }) => receivedPosition(storedName(base?.data) ?? '') !== undefined)
    .length;
}

test('splits and merges under load lose no write, repeat none and fail none (slow)', async () => {
  await using cluster = await counterCluster();
  const end = cluster.beginCounting(['a', 'b', 'c']);
  await cluster.leader(1);
  for (const [nodeId, id] of [
    ['a', 1],
    ['b', 1],
    ['c', 2],
  ] as const)
    await cluster.drive(cluster.node(nodeId).splitPartition(id));
  assert.deepEqual(cluster.node('c').partitionIds(), [0, 1, 2, 3, 4]);
  await cluster.drive(cluster.node('a').mergePartitions(2, 3));
  await cluster.drive(cluster.node('b').mergePartitions(2, 1));
  assert.deepEqual(await end(), []);
  assert.deepEqual(cluster.node('b').partitionIds(), [0, 2, 4]);
  await cluster.check();
  assert.equal(receivedCount(cluster), 0);
  for (const nodeId of cluster.nodeIds) await cluster.restart(nodeId);
  await cluster.countAll('a');
  await cluster.check();
});

for (const isCompacted of [false, true]) {
  test(`a node that was down during splits and merges catches up${isCompacted ? ' past compacted logs' : ''} (slow)`, async () => {
    await using cluster = await counterCluster({
      settings: { trailingEntries: isCompacted ? 0 : 1_000 },
    });
    const node = cluster.node('a');
    await cluster.drive(node.splitPartition(1));
    await cluster.countAll('a');
    await cluster.crash('c');
    await cluster.run(500);
    await cluster.drive(node.splitPartition(1));
    await cluster.countAll('a');
    await cluster.drive(node.mergePartitions(3, 2));
    await cluster.countAll('b');
    for (const id of node.partitionIds()) await cluster.drive(node.checkpoint(id));
    await cluster.open('c');
    await cluster.check();
  });
}

test('a merge first moves its source to the nodes of its target, and the others free their data (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, partitions: 2 });
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(2));
  await cluster.countAll('a');
  await cluster.drive(node.setMembers({ a: 'none' }, { partitions: [1] }));
  await cluster.drive(node.setMembers({ d: 'none' }, { partitions: [2] }));
  await cluster.countAll('a');
  await cluster.check();
  const { voters, steps } = await cluster.drive(node.mergePartitions(1, 2));
  assert.deepEqual(
    [voters, steps.at(-1)?.voters],
    [
      ['b', 'c', 'd'],
      ['b', 'c', 'd'],
    ],
  );
  await cluster.countAll('a');
  await cluster.check();
  assert.equal(cluster.machine('a', 2).counts.size, 0);
});

test('a node that joins gets the partitions of past splits and merges (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, firstMembers: 3, partitions: 2 });
  await cluster.countAll('a');
  await cluster.drive(cluster.node('a').splitPartition(2));
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.drive(cluster.node('a').createPartition());
  const node = await cluster.open('d', { join: [cluster.seat('a').endpoint] });
  await cluster.until(() => node.status().roster.at(-1)?.phase === 'member', 'd has joined');
  assert.deepEqual(node.status().roster.at(-1)?.voterOf, [0, 1, 3, 4]);
  await cluster.countAll('d');
  await cluster.check();
});

test('a replica with a slow disk splits and merges its own state, and is sent none (slow)', async () => {
  await using cluster = await counterCluster();
  for (const id of [0, 1]) await cluster.makeLeader('a', id);
  await cluster.countAll('a');
  cluster.seat('c').disk.latencyMs = 15;
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.check();
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.check();
  assert.equal(receivedCount(cluster), 0);
});

/**
 * "a" drives, and "b" leads the target. The machines that `gateOf` names take no snapshot before it
 * resolves.
 */
async function withSlowSnapshots(
  gateOf: (nodeId: string, partitionId: number) => Promise<void> | undefined,
): Promise<CounterCluster> {
  const cluster = await counterCluster({ partitions: 2 }, (machine, nodeId, id) => ({
    ...machine,
    async snapshot() {
      await gateOf(nodeId, id);
      return machine.snapshot?.() ?? assert.fail();
    },
  }));
  for (const id of [0, 1, 2]) await cluster.makeLeader(id === 1 ? 'b' : 'a', id);
  await cluster.countAll('a');
  return cluster;
}

test('a leader that is the last to store the source of a merge is asked only once (slow)', async () => {
  const { promise, resolve } = Promise.withResolvers<void>();
  await using cluster = await withSlowSnapshots((nodeId) => (nodeId === 'b' ? promise : undefined));
  let askedCount = 0;
  cluster.network.dropWhen(({ frame }) => {
    if (frame.items.some((item) => item.kind === 'call' && item.topic === 'range-step'))
      askedCount += 1;
    return false;
  });
  const merge = cluster.node('a').mergePartitions(1, 2);
  await cluster.until(() => askedCount > 0, 'the others have stored the source');
  resolve();
  await cluster.drive(merge);
  assert.equal(askedCount, 1);
});

test('a follower takes a merge that came too early once it has stored the source, without another append (slow)', async () => {
  const [source, target] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  await using cluster = await withSlowSnapshots((nodeId, id) => {
    if (id === 1) return target.promise;
    return nodeId === 'c' ? source.promise : undefined;
  });
  const node = cluster.node('c');
  const lastIndex = (): number => node.status().partitions[1]?.lastIndex ?? 0;
  const before = lastIndex();
  const merge = cluster.node('a').mergePartitions(1, 2);
  await cluster.until(
    () => node.partitionMap().changes[0]?.phase === 'settling',
    'the merge is committed',
  );
  const added = [lastIndex() - before];
  cluster.isolate(['c'], 'drop');
  source.resolve();
  await cluster.run(electionMs / 2);
  added.push(lastIndex() - before);
  cluster.network.heal();
  target.resolve();
  await cluster.drive(merge);
  assert.deepEqual(added, [0, 1]);
  await cluster.check();
});

/** Keeps each machine over restarts, as a store of its own would. */
function onDisk(): (machine: Counters, nodeId: string, partitionId: number) => Counters {
  const kept = new Map<string, Counters>();
  return (machine, nodeId, partitionId) => {
    let index = 0;
    const made =
      kept.get(`${nodeId} ${partitionId}`) ??
      ({
        ...machine,
        appliedIndex: () => index,
        apply(entries) {
          index = entries.at(-1)?.index ?? index;
          return machine.apply(entries);
        },
        restore(data) {
          index = 0;
          return machine.restore?.(data);
        },
      } satisfies Counters);
    kept.set(`${nodeId} ${partitionId}`, made);
    return made;
  };
}

for (const kind of ['split', 'merge'] as const) {
  for (const store of ['memory', 'its own store']) {
    test(`a ${kind} of a machine in ${store} is finished after a power cut at any moment (slow)`, async () => {
      const phases = new Set<string | undefined>();
      for (let cutMs = 0; !phases.has(undefined); cutMs += 3) {
        await using cluster = await counterCluster(
          { partitions: 2 },
          store === 'memory' ? undefined : onDisk(),
        );
        await cluster.countAll('a');
        for (const { disk } of cluster.seats.values()) disk.latencyMs = 2;
        const node = cluster.node('a');
        (kind === 'split' ? node.splitPartition(1) : node.mergePartitions(1, 2)).catch(codeOf);
        await cluster.until(() => node.partitionMap().changes.length > 0, 'the change begins');
        await cluster.run(cutMs);
        phases.add(node.partitionMap().changes[0]?.phase);
        for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
        await cluster.openAll();
        await cluster.countAll('b');
        await cluster.check(4 * electionMs);
        assert.deepEqual(
          cluster.node('c').partitionIds(),
          kind === 'split' ? [0, 1, 2, 3] : [0, 1],
        );
      }
      assert.ok(phases.has('applying') && phases.has('settling'));
    });
  }

  test(`a ${kind} that outlasts its caller because the disks are full is finished when they have room (slow)`, async () => {
    await using cluster = await counterCluster({ partitions: 2 });
    await cluster.countAll('a');
    const node = cluster.node('a');
    const change = (): Promise<unknown> =>
      kind === 'split'
        ? node.splitPartition(1, { timeoutMs: 500 })
        : node.mergePartitions(1, 2, { timeoutMs: 500 });
    for (const { disk } of cluster.seats.values()) disk.snapshotState = 'full';
    await assert.rejects(cluster.drive(change()), {
      code: 'PARTITION_TIMEOUT',
      mayHaveCommitted: true,
    });
    await assert.rejects(cluster.drive(change()), {
      code: 'PARTITION_BUSY',
      message: /is not finished/,
    });
    for (const { disk } of cluster.seats.values()) disk.snapshotState = 'good';
    await cluster.check();
    assert.equal(node.partitionIds().length, kind === 'split' ? 4 : 2);
  });
}

test('a merge is refused, or cancelled, when a node that the source must move to is down (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4, partitions: 2 });
  const node = cluster.node('a');
  for (const id of [0, 1, 2]) await cluster.makeLeader('a', id);
  await cluster.drive(node.setMembers({ d: 'none' }, { partitions: [2] }));
  const merging = node.mergePartitions(1, 2);
  await cluster.until(() => node.partitionMap().changes.length > 0, 'the merge begins');
  await cluster.crash('d');
  await assert.rejects(cluster.drive(merging), { code: 'PARTITION_BUSY', message: /cancelled/ });
  await assert.rejects(cluster.drive(node.mergePartitions(1, 2)), { message: /must move to d/ });
  await cluster.countAll('a');
  await cluster.check();
});

test('a plan shows the ranges that the split then makes, and changes nothing', async () => {
  await using cluster = await counterCluster();
  const node = cluster.node('b');
  const plan = await cluster.drive(node.splitPartition(1, { at: 'key-3', plan: true }));
  assert.equal(node.partitionMap().version, 0);
  const at = hashOfKey('key-3');
  assert.deepEqual(
    plan.partitions.map(({ range }) => range),
    [
      { fromHash: 0, endHash: at },
      { fromHash: at, endHash: 2 ** 32 },
    ],
  );
  assert.deepEqual(await cluster.drive(node.splitPartition(1, { at })), plan);
  for (const options of [{ at: -1 }, { at: 0.5 }, { at: null }, { plan: 1 }, { timeoutMs: 0 }])
    await assert.rejects(node.splitPartition(1, options as never), { code: 'INVALID_ARGUMENT' });
});

test('a replica that was removed while it was down frees its data, and comes back by a snapshot (slow)', async () => {
  await using cluster = await counterCluster({ nodes: 4 });
  const node = cluster.node('a');
  await cluster.drive(node.splitPartition(1));
  await cluster.countAll('d');
  await cluster.crash('d');
  await cluster.drive(node.setMembers({ d: 'none' }, { partitions: [2] }));
  const released: unknown[] = [];
  await cluster.open('d', { listeners: { replicaReleased: (event) => released.push(event) } });
  await cluster.countAll('d');
  await cluster.check();
  assert.deepEqual(released, [{ partitionId: 2, isFinal: false }]);
  const [status] = (await cluster.restart('d')).status({ fromPartition: 2 }).partitions;
  assert.ok(status !== undefined && status.compactedIndex > 0 && !status.hasReplica);
  await cluster.drive(node.setMembers({ d: 'voter' }));
  await cluster.check();
  assert.equal(receivedCount(cluster), 1);
});

for (const method of ['snapshotRange', 'restoreRange']) {
  test(`an error in ${method} stops only that replica, and a restart repeats the split (slow)`, async () => {
    let isBroken = true;
    await using cluster = await counterCluster({}, (machine, nodeId) =>
      nodeId === 'c' && isBroken ? { ...machine, [method]: () => assert.fail('broken') } : machine,
    );
    await cluster.makeLeader('a');
    await cluster.countAll('a');
    await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.countAll('a');
    assert.match(
      cluster.node('c').status().partitions[1]?.stopped ?? '',
      new RegExp(`failed in ${method}`),
    );
    isBroken = false;
    await cluster.restart('c');
    await cluster.check();
  });
}

test('the target of a merge gets another leader if its own cannot store the source (slow)', async () => {
  await using cluster = await counterCluster({ partitions: 2 });
  await cluster.close('a');
  await cluster.open('a', { electionPriority: 1 });
  await cluster.makeLeader('c', 1);
  await cluster.countAll('a');
  cluster.seat('c').disk.snapshotState = 'full';
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  assert.equal(await cluster.leader(1), 'b', 'the higher priority');
  cluster.seat('c').disk.snapshotState = 'good';
  await cluster.check(20 * electionMs);
});

test('the store of a machine with ranges is refused beside an emptied log (slow)', async () => {
  const kept = onDisk();
  let isFirstDeleted = false;
  await using cluster = await counterCluster({}, (machine, nodeId, id) =>
    isFirstDeleted && id === 1 ? machine : kept(machine, nodeId, id),
  );
  const node = cluster.node('a');
  await cluster.drive(node.createPartition());
  for (const id of [1, 2]) await cluster.drive(cluster.node('c').replicate(id, 'count', text('x')));
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  await assert.rejects(cluster.open('c'), {
    code: 'APPLY_FAILED',
    message: /delete that store too/,
  });
  isFirstDeleted = true;
  await cluster.open('c');
  await cluster.run(5 * electionMs);
  await cluster.drive(node.readmit('c'));
  await cluster.run(10 * electionMs);
  assert.match(cluster.node('c').status().partitions[2]?.stopped ?? '', /delete that store too/);
  assert.equal(cluster.machine('c', 2).counts.get('x'), 1);
});

test('an empty replica takes no snapshot from after a split that is still running (slow)', async () => {
  const stored = Promise.withResolvers<void>();
  const options = { nodes: 4, firstMembers: 3, settings: { trailingEntries: 0 } };
  await using cluster = await counterCluster(options, (machine, nodeId) => ({
    ...machine,
    async snapshotRange(range) {
      if (nodeId !== 'a') await stored.promise;
      return machine.snapshotRange?.(range) ?? [];
    },
  }));
  const node = cluster.node('a');
  await cluster.makeLeader('a');
  await cluster.countAll('a');
  const split = node.splitPartition(1);
  await cluster.run(electionMs);
  await cluster.drive(node.checkpoint(1));
  await cluster.run(electionMs);
  const joining = await cluster.open('d', { join: [cluster.seat('a').endpoint] });
  await cluster.run(5 * electionMs);
  const lastIndex = joining.status().partitions[1]?.lastIndex;
  stored.resolve();
  assert.equal(lastIndex, 0);
  await cluster.drive(split);
  await cluster.drive(joining.waitForReady({ timeoutMs: 60_000 }));
  await cluster.check();
});
