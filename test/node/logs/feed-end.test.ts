// A feed from 'end' learns the end after its call. It skips nothing that was written meanwhile, and
// does not fail because of what was dropped before.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { processClock } from '../../../src/testing/simulation/platform/process-clock.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import { codeOf, electionMs, nodeCluster } from '../../support/node-cluster.ts';
import {
  namedLog,
  numberOf,
  type PlainLog,
  publish,
  removeReplicas,
  reviewsMs,
  statusOn,
} from '../../support/plain-logs.ts';

/** The first message of a feed from the end, or the code of its error. */
function firstOn({ cluster, id }: PlainLog, nodeId: string): Promise<unknown> {
  const first = cluster.node(nodeId).entries(id, { from: 'end' }).next();
  return first.then(({ value }) => value && numberOf(value), codeOf);
}

/** A partition without a name that keeps little behind a checkpoint. "a" leads it. */
async function shortLog(trailingEntries = 0): Promise<PlainLog & AsyncDisposable> {
  const cluster = nodeCluster({ settings: { trailingEntries } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  return { cluster, id: 1, count: 0, [Symbol.asyncDispose]: () => cluster[Symbol.asyncDispose]() };
}

for (const isRestarted of [false, true])
  test(`a late answer skips no compacted write${isRestarted ? ', also after a restart' : ''}`, async () => {
    await using log = await shortLog();
    const { cluster } = log;
    await removeReplicas(log, 'b', 'c');
    await publish(log, 10);
    cluster.isolate(['c']);
    const first = firstOn(log, 'c');
    await cluster.run(5);
    await publish(log, 10);
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(electionMs);
    if (isRestarted) await cluster.restart('a');
    cluster.network.heal();
    await publish(log, 10, { nodeId: 'c' });
    assert.equal(await cluster.drive(first), 'ENTRIES_COMPACTED');
  });

test('a feed that learns the end too late fails, and skips no write of its node', async () => {
  await using log = await namedLog({ bytes: 1_000 });
  const { cluster } = log;
  await publish(log, 10);
  await cluster.run(reviewsMs);
  // The first request for the end is lost.
  cluster.isolate(['c']);
  const first = firstOn(log, 'c');
  await cluster.run(0);
  cluster.network.heal();
  await publish(log, 100, { nodeId: 'c' });
  assert.match(String(await cluster.drive(first)), /^(10|ENTRIES_COMPACTED)$/);
});

test('a replica that gets a snapshot before the answer skips nothing', async () => {
  await using log = await namedLog({ bytes: 1_000 });
  const { cluster } = log;
  await publish(log, 10);
  cluster.isolate(['c']);
  const first = firstOn(log, 'c');
  await cluster.run(5);
  await publish(log, 100);
  await cluster.run(2 * reviewsMs);
  cluster.network.heal();
  assert.equal(await cluster.drive(first), 'ENTRIES_COMPACTED');
});

for (const isLate of [false, true])
  test(`a snapshot is no error if its entries have aged out ${isLate ? 'since' : 'before'} the call`, async () => {
    await using log = await namedLog({ ms: 1_000 });
    const { cluster } = log;
    await cluster.crash('c');
    // Without sessions, the snapshot has no time. With them, it has that of the leader's base.
    await publish(log, 10, { retry: isLate });
    await cluster.run(isLate ? electionMs : 1_000 + 2 * reviewsMs);
    cluster.isolate(['c']);
    await cluster.open('c');
    const first = firstOn(log, 'c');
    await cluster.run(isLate ? 1_000 + 2 * reviewsMs : 5);
    cluster.network.heal();
    await cluster.converge(log.id);
    await cluster.run(reviewsMs);
    await publish(log, 10);
    assert.equal(await cluster.drive(first), 10);
  });

test('a correction of the time is no error if the entries were dropped before the call', async () => {
  await using log = await namedLog({ ms: 1_000 });
  const { cluster } = log;
  await publish(log, 10);
  await cluster.run(1_000 + 2 * reviewsMs);
  for (const nodeId of cluster.nodeIds) await cluster.crash(nodeId);
  const starts = cluster.nodeIds.map(async (nodeId) => {
    const behind = { time: cluster.time, onActivity: () => {}, wallOffsetMs: -20_000, rate: 1 };
    const clock = processClock(behind);
    await cluster.begin(nodeId, { clock });
    cluster.seat(nodeId).clock = clock;
  });
  await cluster.drive(Promise.all(starts));
  const firsts = cluster.nodeIds.map((nodeId) => firstOn(log, nodeId));
  await cluster.run(10 * electionMs);
  await publish(log, 10);
  assert.deepEqual(await cluster.drive(Promise.all(firsts)), [10, 10, 10]);
});

test('a late answer is no error while the log has all that followed the call', async () => {
  await using log = await shortLog();
  const { cluster } = log;
  await removeReplicas(log, 'b', 'c');
  await publish(log, 10);
  await cluster.run(5);
  cluster.isolate(['c']);
  const first = firstOn(log, 'c');
  await cluster.run(5);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
  await publish(log, 10);
  cluster.network.heal();
  assert.equal(await cluster.drive(first), 10);
});

test('a later checkpoint is no error while the log has an entry from before the call', async () => {
  await using log = await shortLog(30);
  const { cluster } = log;
  await removeReplicas(log, 'b', 'c');
  await publish(log, 100);
  await cluster.run(5);
  cluster.isolate(['c']);
  const first = firstOn(log, 'c');
  await cluster.run(5);
  await publish(log, 10);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(electionMs);
  assert.ok(statusOn(log, 'a').compactedIndex > 50);
  cluster.network.heal();
  assert.equal(await cluster.drive(first), 100);
});

test('a checkpoint at the time of the call is no error', async () => {
  await using log = await shortLog();
  const { cluster } = log;
  await publish(log, 10);
  const checkpoint = cluster.node('a').checkpoint(1);
  const firsts = cluster.nodeIds.map((nodeId) => firstOn(log, nodeId));
  await cluster.drive(checkpoint);
  firsts.push(...cluster.nodeIds.map((nodeId) => firstOn(log, nodeId)));
  await cluster.run(electionMs);
  await publish(log, 10);
  assert.deepEqual(await cluster.drive(Promise.all(firsts)), [10, 10, 10, 10, 10, 10]);
});

test('the new partition of a split can be followed as soon as a node knows of it', async () => {
  await using cluster = await counterCluster();
  const entry = { type: 'count', data: 'new' };
  await cluster.drive(cluster.node('a').replicate(1, [entry]));
  const isKnown = (nodeId: string) =>
    cluster
      .node(nodeId)
      .status()
      .partitions.some(({ partitionId }) => partitionId === 2);
  const split = cluster.node('a').splitPartition(1);
  const firsts = new Map<string, Promise<unknown>>();
  await cluster.until(() => {
    for (const nodeId of cluster.nodeIds.filter((each) => isKnown(each) && !firsts.has(each))) {
      const first = cluster.node(nodeId).entries(2, { from: 'end' }).next();
      firsts.set(
        nodeId,
        first.then(({ value }) => value?.index, codeOf),
      );
    }
    return firsts.size === 3;
  }, 'all know of the partition');
  await cluster.drive(split);
  const { index } = await cluster.drive(cluster.node('a').replicate(2, [entry]));
  assert.deepEqual(await cluster.drive(Promise.all(firsts.values())), [index, index, index]);
});

test('a node that gets its first replica before the answer skips nothing', async () => {
  await using cluster = await counterCluster({
    settings: { trailingEntries: 0, electionTicks: 50 },
  });
  const node = cluster.node('a');
  await cluster.drive(node.setMembers({ b: 'none', c: 'none' }, { partitions: [1] }));
  await cluster.drive(node.splitPartition(1));
  await cluster.run(electionMs);
  cluster.isolate(['c']);
  const first = cluster.node('c').entries(2, { from: 'end' }).next();
  const outcome = first.then(({ value }) => value?.index, codeOf);
  await cluster.run(5);
  cluster.network.heal();
  const entry = { type: 'count', data: 'new' };
  await cluster.drive(node.replicate(2, [entry]));
  await cluster.drive(node.checkpoint(2));
  await cluster.drive(node.setMembers({ c: 'voter' }, { partitions: [2] }));
  await cluster.drive(node.replicate(2, [entry]));
  assert.equal(await cluster.drive(outcome), 'ENTRIES_COMPACTED');
});
