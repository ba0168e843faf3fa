// Where a feed begins: at the first kept entry, at a time, or at the end.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type FeedEntry, openNode } from '../../../src/index.ts';
import { processClock } from '../../../src/testing/simulation/platform/process-clock.ts';
import { timestampsPerMs } from '../../../src/time/timestamp.ts';
import { opened } from '../../support/backups.ts';
import { dateOf } from '../../support/continuous-backups.ts';
import { codeOf } from '../../support/node-cluster.ts';
import {
  namedLog,
  numberOf,
  numbersFrom,
  type PlainLog,
  publish,
  removeReplicas,
  reviewsMs,
  span,
} from '../../support/plain-logs.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

async function nextNumber({ cluster }: PlainLog, feed: AsyncIterator<FeedEntry, void>) {
  return numberOf(must((await cluster.drive(feed.next())).value ?? undefined, 'a feed has no end'));
}

test('a time finds the first entry that is not older, on any node (slow)', async () => {
  await using log = await namedLog({ bytes: 15_000 });
  await removeReplicas(log, 'c');
  const times: Date[] = [];
  for (let round = 0; round < 10; round++) {
    await log.cluster.run(30);
    times.push(dateOf(log.cluster));
    await publish(log, 20, { retry: round % 2 === 0 });
  }
  await log.cluster.run(reviewsMs);
  for (const nodeId of 'abc') {
    const [first = 0] = await numbersFrom(log, nodeId);
    assert.ok(first > 30 && first <= 50, `${nodeId} begins at ${first}`);
    for (const [round, time] of times.entries())
      assert.deepEqual(
        await numbersFrom(log, nodeId, time),
        span(Math.max(first, 20 * round), 200),
      );
  }
});

test('a time is found with a few reads of a long log (slow)', async () => {
  await using log = await namedLog(undefined, { nodes: 1 });
  await publish(log, 700, { bytes: 100_000, retry: false });
  await log.cluster.run(5);
  const from = dateOf(log.cluster);
  await publish(log, 300, { bytes: 100_000, retry: false });
  await log.cluster.run(reviewsMs);
  await log.cluster.restart('a');
  const { disk } = log.cluster.seat('a');
  const before = disk.readCount;
  assert.equal(await nextNumber(log, log.cluster.node('a').entries(log.id, { from })), 700);
  assert.ok(disk.readCount - before <= 14, `${disk.readCount - before} reads`);
});

test('a time in the future waits for its entries', async () => {
  await using log = await namedLog(undefined, { nodes: 1 });
  const from = new Date(log.cluster.time.wallMs() + 200);
  const first = log.cluster.node('a').entries(log.id, { from }).next();
  await publish(log, 3);
  await log.cluster.run(200);
  await publish(log, 1);
  assert.equal(await nextNumber(log, { next: () => first }), 3);
});

test('the end is where the log ended at the call, even if the feed is read later', async () => {
  await using log = await namedLog();
  await removeReplicas(log, 'c');
  for (const nodeId of 'abc') {
    await publish(log, 15, { nodeId });
    const feed = log.cluster.node(nodeId).entries(log.id, { from: 'end' });
    await publish(log, 2, { nodeId });
    assert.equal(await nextNumber(log, feed), log.count - 2, nodeId);
  }
});

test('the end does not depend on the clocks for writes that follow through another node', async (t) => {
  await using log = await namedLog();
  const { cluster } = log;
  await publish(log, 10);
  // As if the clock of b were ahead, by less than its peers would correct.
  const b = must(cluster.seat('b').layers, 'it is open').replicas.time.hybridClock;
  const ahead = b.now() + 500 * timestampsPerMs;
  t.mock.method(b, 'now', () => ahead, { times: 1 });
  const feed = cluster.node('b').entries(log.id, { from: 'end' });
  await cluster.run(20);
  await publish(log, 10);
  await publish(log, 10, { nodeId: 'b' });
  await cluster.run(600);
  await publish(log, 10);
  assert.equal(await nextNumber(log, feed), 10);
});

test('a feed from the end that is read too late fails, and skips nothing', async () => {
  await using log = await namedLog({ bytes: 1_000 });
  const feed = log.cluster.node('b').entries(log.id, { from: 'end' });
  await publish(log, 100);
  await log.cluster.run(reviewsMs);
  assert.equal((await log.cluster.driveFailure(feed.next())).code, 'ENTRIES_COMPACTED');
});

test('the end of a replica that is behind is that of the leader', async () => {
  await using log = await namedLog();
  await log.cluster.crash('c');
  await publish(log, 20);
  await log.cluster.run(5);
  const first = (await log.cluster.open('c')).entries(log.id, { from: 'end' }).next();
  await log.cluster.run(500);
  await publish(log, 1);
  assert.equal(await nextNumber(log, { next: () => first }), 20);
});

test('a feed from the end skips no later write on a node that has started with a clock ahead', async () => {
  await using log = await namedLog();
  const { cluster } = log;
  await publish(log, 5);
  await cluster.close('c');
  await cluster.run(3_000);
  cluster.isolate(['c']);
  const wallOffsetMs = 3_600_000;
  const clock = processClock({ time: cluster.time, onActivity: () => {}, wallOffsetMs, rate: 1 });
  const feed = (await cluster.open('c', { clock })).entries(log.id, { from: 'end' });
  cluster.network.heal();
  await cluster.run(reviewsMs);
  await publish(log, 1, { nodeId: 'c' });
  const first = feed.next();
  await cluster.run(reviewsMs);
  await publish(log, 1);
  assert.equal(await nextNumber(log, { next: () => first }), 5);
});

test('a feed from the first entry does not begin among those that are about to go', async () => {
  await using log = await namedLog({ bytes: 1_000 }, { nodes: 1 });
  const { cluster, id } = log;
  await publish(log, 100);
  const partition = must(cluster.seat('a').layers?.replicas.partitions.get(id), 'it is there');
  await cluster.until(() => (partition.namedLog?.dueIndex ?? 0) > 0, 'entries are due');
  assert.equal(partition.raft.log.compactedIndex, 0);
  assert.deepEqual(await numbersFrom(log, 'a'), span(90, 100));
});

for (const from of ['first', new Date(0)] as const) {
  test(`a feed from ${from === 'first' ? 'the first entry' : 'a time'} skips nothing for a limit that was lifted while its node was away (slow)`, async () => {
    await using log = await namedLog({ ms: 3_000 });
    const { cluster, id } = log;
    await publish(log, 20);
    await cluster.converge(id);
    cluster.isolate(['c']);
    await cluster.leader(0).catch(() => {});
    await cluster.drive(cluster.node('a').setRetention(id, {}));
    await cluster.run(5_000);
    await publish(log, 1);
    cluster.network.heal();
    assert.equal(await nextNumber(log, cluster.node('c').entries(id, { from })), 0);
  });
}

test('a feed that waits for the confirmation of the limits ends at its signal', async () => {
  await using log = await namedLog({ bytes: 1_000 });
  const { cluster, id } = log;
  await cluster.makeLeader('b', 0);
  await cluster.run(reviewsMs);
  await publish(log, 100);
  const replica = must(cluster.seat('c').layers?.replicas.partitions.get(id), 'it is open');
  const isDue = () => (replica.namedLog?.dueIndex ?? 0) > replica.raft.log.compactedIndex;
  await cluster.until(isDue, 'entries are due');
  await cluster.crash('b');
  const ending = new AbortController();
  let outcome: unknown = 'waits';
  const first = cluster.node('c').entries(id, { from: 'first', signal: ending.signal }).next();
  void first.catch(codeOf).then((result) => (outcome = result));
  await cluster.run(20);
  assert.equal(outcome, 'waits');
  ending.abort();
  await cluster.run(1);
  assert.equal(outcome, 'ABORTED');
});

test('a survivor without a leader still gives its entries from the first', async () => {
  await using log = await namedLog({ bytes: 1_000 });
  await publish(log, 30);
  await log.cluster.run(reviewsMs);
  for (const nodeId of 'ab') await log.cluster.crash(nodeId);
  assert.deepEqual(await numbersFrom(log, 'c'), span(20, 30));
  const ending = log.cluster.node('c').entries(log.id, { from: 'end', timeoutMs: 1_000 }).next();
  assert.match((await log.cluster.driveFailure(ending)).code ?? '', /NO_LEADER|READ_TIMEOUT/);
});

test('all three also work on a compacted partition with a state machine', async () => {
  await using cluster = await opened({ settings: { trailingEntries: 10 } });
  await cluster.makeLeader('a');
  const log = { cluster, id: 1, count: 0 };
  await publish(log, 30, { retry: false });
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(50);
  const time = dateOf(cluster);
  const fromEnd = cluster.node('b').entries(1, { from: 'end' });
  await publish(log, 5, { retry: false, nodeId: 'b' });
  assert.deepEqual(await numbersFrom(log, 'b'), span(21, 35));
  assert.deepEqual(await numbersFrom(log, 'b', new Date(0)), span(21, 35));
  assert.deepEqual(await numbersFrom(log, 'b', time), span(30, 35));
  assert.equal(await nextNumber(log, fromEnd), 30);
});

test('a position of another form or under another name is refused, and other names are logged', async () => {
  await using log = await namedLog(undefined, { nodes: 1 });
  const node = log.cluster.node('a');
  await publish(log, 1);
  const froms = [0, -1, 1.5, '1', 'last', '2027-01-01', new Date(Number.NaN), null, 1n];
  const names = ['fromIndex', 'after', 'since', 'offset', 'startIndex', 'form', 'From', 'index'];
  for (const options of [
    ...froms.map((from) => ({ from })),
    ...names.map((name) => ({ [name]: 1 })),
  ])
    await assert.rejects(node.entries(log.id, options as never).next(), {
      code: 'INVALID_ARGUMENT',
    });
  for (const options of [{ from: 1, after: 5 }, { user: 'ada' }, { since: undefined }])
    assert.equal(await nextNumber(log, node.entries(log.id, options as never)), 0);
  const logged = log.cluster.seat('a').observed.filter(({ name }) => name === 'option-unknown');
  assert.deepEqual(
    logged.map(({ fields }) => fields.option),
    ['after', 'user'],
  );
});

test('a node in a worker thread has named logs, and all starts of a feed (slow)', async (t) => {
  const stateMachine = (id: number) => ({ apply: () => assert.equal(id, 1) });
  const options = { data: temporaryDirectory(t), worker: true, stateMachine, logger() {} };
  await using node = await openNode(options);
  const patient = { timeoutMs: 60_000 };
  const { partitionId } = await node.createPartition({ name: 'orders' });
  assert.equal(node.partitionNamed('orders'), partitionId);
  await node.setRetention(partitionId, { ms: 3_600_000 }, patient);
  await node.replicate(partitionId, 'message', '0', patient);
  const feeds = (['first', new Date(0), 'end'] as const).map((from) =>
    node.entries(partitionId, { from }),
  );
  await node.replicate(partitionId, 'message', '1', patient);
  const firsts = await Promise.all(feeds.map((feed) => feed.next()));
  assert.deepEqual(
    firsts.map(({ value }) => value && numberOf(value)),
    [0, 0, 1],
  );
  for (const feed of feeds) await feed.return();
});
