// Watches of the key-value store in virtual time: every change once, whatever happens to
// partitions, replicas and readers.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { KommanderError } from '../../src/base/errors.ts';
import { seededRandom } from '../../src/base/random.ts';
import { evenRanges, hashEnd } from '../../src/cluster/hash-ranges.ts';
import { KeyValueMachine } from '../../src/server/keys/store/machine.ts';
import { pageBytes } from '../../src/server/keys/store/watch-queries.ts';
import { handoversMax } from '../../src/server/keys/watch/history.ts';
import { formatRevision } from '../../src/server/keys/watch/revision.ts';
import { unavailableMsMax } from '../../src/server/keys/watch/source.ts';
import { shortRevisionSpansMax } from '../../src/server/keys/watch/watcher.ts';
import { keepAliveMs } from '../../src/server/keys/watch/watches.ts';
import { keys } from '../support/counter-cluster.ts';
import { seedsOf } from '../support/test-size.ts';
import { changesIn, type SeenEvent, watchCluster, watchesMax } from '../support/watch-cluster.ts';

const gone = { code: 'REVISION_GONE' };

test('a watch shows the later writes to its prefix that took effect, and continues after any of them (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 3 });
  await cluster.writeAll(['key-0'], 'before');
  const { events } = (await cluster.watch('b', { prefix: 'key-' })).flow();
  await cluster.writeAll([...keys, 'other'], '1');
  await cluster.drive(cluster.write('key-1', 'refused', 0));
  await cluster.writeAll(['key-2', 'key-absent']);
  const wanted = cluster.written.slice(1).filter(({ key }) => key !== 'other');
  assert.equal(wanted.length, keys.length + 1);
  assert.deepEqual(changesIn(events), changesIn(wanted));
  for (const [at, { id: from }] of events.entries()) {
    const resumed = (await cluster.watch('c', { prefix: 'key-', from })).flow();
    await cluster.run(1);
    assert.deepEqual(changesIn(resumed.events), changesIn(events.slice(at + 1)));
  }
});

for (const seed of seedsOf(1, 100)) {
  test(`each key keeps its order through splits and merges, with or without a replica (seed ${seed}) (slow)`, async () => {
    await using cluster = await watchCluster({ nodes: 4, partitions: 2, seed });
    const random = seededRandom(seed);
    const node = cluster.node('a');
    await cluster.drive(node.setMembers({ d: 'none' }, { partitions: [1, 2] }));
    const steady = [(await cluster.watch('b')).flow(), (await cluster.watch('d')).flow()];
    const hopped: SeenEvent[] = [];
    let from = '0';
    let isOver = false;
    const writers = keys.map(async (key, at) => {
      for (let count = 1; !isOver; count++) {
        await cluster.write(
          key,
          count % 4 === 0 ? undefined : `${count}`,
          count % 3 ? undefined : 0,
        );
        await new Promise<void>((resolve) => cluster.time.setTimer(3 + at * at, resolve));
      }
    });
    for (let step = 0; step < 10; step++) {
      const hopper = (await cluster.watch('abcd'.charAt(random.below(4)), { from })).flow();
      const ids = node
        .partitionMap()
        .partitions.toSorted(
          (one, other) => (one.range?.fromHash ?? 0) - (other.range?.fromHash ?? 0),
        )
        .map(({ partitionId }) => partitionId);
      const at = random.below(ids.length);
      const [id = 0, neighbour] = [ids[at], ids[at + random.below(3) - 1]];
      const isSplit = neighbour === undefined || neighbour === id;
      await cluster.drive(isSplit ? node.splitPartition(id) : node.mergePartitions(id, neighbour));
      await cluster.run(random.below(30));
      hopper.leave();
      hopped.push(...hopper.events.slice(0, 1 + random.below(hopper.events.length)));
      from = hopped.at(-1)?.id ?? '';
    }
    isOver = true;
    await cluster.drive(Promise.all(writers));
    const rest = (await cluster.watch('c', { from })).flow();
    const late = (await cluster.watch('d', { from: '0' })).flow();
    await cluster.run(1_000);
    for (const { events } of [...steady, late, { events: [...hopped, ...rest.events] }])
      assert.deepEqual(changesIn(events), changesIn(cluster.written));
  });
}

test('the new partition of a split knows its past before its parent has finished', async (t) => {
  await using cluster = await watchCluster({ nodes: 1 });
  await cluster.writeAll(keys, '1');
  const slowly = () => new Promise<void>((resolve) => cluster.time.setTimer(500, resolve));
  t.mock.method(KeyValueMachine.prototype, 'restoreRange', slowly);
  const split = cluster.node('a').splitPartition(1);
  await cluster.run(100);
  const { events } = (await cluster.watch('a', { from: '0' })).flow();
  await cluster.drive(split);
  await cluster.run(10);
  assert.deepEqual(changesIn(events), changesIn(cluster.written));
});

test('a watch follows a partition that moves to another node for a merge (slow)', async () => {
  await using cluster = await watchCluster({ partitions: 2, settings: { trailingEntries: 0 } });
  const node = cluster.node('a');
  const readers = [];
  for (const nodeId of cluster.nodeIds) readers.push((await cluster.watch(nodeId)).flow());
  await cluster.drive(node.setMembers({ a: 'none', b: 'none' }, { partitions: [1] }));
  await cluster.drive(node.setMembers({ a: 'none', c: 'none' }, { partitions: [2] }));
  await cluster.writeAll(keys, '1');
  await cluster.drive(cluster.node('b').checkpoint(2));
  const merge = node.mergePartitions(1, 2);
  for (const value of '2345') await cluster.writeAll(keys, value);
  await cluster.drive(merge);
  await cluster.run(1_000);
  for (const { events } of readers) assert.deepEqual(changesIn(events), changesIn(cluster.written));
});

test('a restart keeps the history since the last checkpoint, and other replicas supply the rest (slow)', async () => {
  await using cluster = await watchCluster();
  const reader = (await cluster.watch('b')).flow();
  await cluster.writeAll(keys, '1');
  const from = reader.leave();
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.writeAll(keys, '2');
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.writeAll(keys);
  await cluster.start('ab');
  const all = (await cluster.watch('a', { from: '0' })).flow();
  await cluster.run(30);
  assert.deepEqual(changesIn(all.events), changesIn(cluster.written));
  await cluster.start('abc');
  const rest = (await cluster.watch('c', { from })).flow();
  await cluster.run(30);
  assert.deepEqual(changesIn(rest.events), changesIn(cluster.written.slice(keys.length)));
  await assert.rejects(cluster.watch('c', { from: '0' }), gone);
});

test('a list with writes and a split in its middle is complete at ready, and repeats nothing', async () => {
  await using cluster = await watchCluster({ nodes: 1 });
  await cluster.writeAll([...keys, 'other'], 'x'.repeat(pageBytes / 4));
  const reader = await cluster.watch('a', { prefix: 'key-', isListing: true });
  await reader.step();
  await reader.step();
  assert.deepEqual(
    reader.events.map(({ name }) => name),
    ['reset', 'put', 'put', 'put', 'put'],
  );
  await cluster.writeAll(['key-', 'key-0', 'key-9'], 'new');
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.writeAll(['key-1', 'key-8']);
  const { events } = reader.flow();
  await cluster.run(10);
  const unlisted = ['other', 'key-8', 'key-9'];
  const wanted = cluster.written.filter(
    ({ key = '' }, at) => at > keys.length || !unlisted.includes(key),
  );
  assert.deepEqual(changesIn(events), changesIn(wanted));
  assert.deepEqual(
    events.filter(({ id }) => id),
    [{ name: 'ready', id: events.at(-1)?.id }],
  );
});

test('a reader that falls out of the history is told, and one of a quiet prefix never does (slow)', async () => {
  await using cluster = await watchCluster({ nodes: 1 }, 65_536);
  const slow = await cluster.watch('a');
  const quiet = (await cluster.watch('a', { prefix: 'quiet' })).flow();
  for (let count = 0; count < 5; count++) await cluster.writeAll(keys, 'x'.repeat(1_000));
  slow.flow();
  await cluster.run(keepAliveMs);
  assert.deepEqual(changesIn(slow.events), ['REVISION_GONE']);
  assert.deepEqual(
    quiet.events.map(({ name }) => name),
    ['ready', 'progress'],
  );
  await cluster.watch('a', { from: quiet.leave() });
  await assert.rejects(cluster.watch('a', { from: quiet.events[0]?.id }), gone);
});

test('a node that is behind a revision catches up, and an impossible revision is refused (slow)', async () => {
  await using cluster = await watchCluster();
  await cluster.makeLeader('a');
  const first = (await cluster.watch('a')).flow();
  cluster.isolate(['c']);
  await cluster.writeAll(keys, '1');
  cluster.time.setTimer(20, () => cluster.network.heal());
  const { events } = (await cluster.watch('c', { from: first.leave() })).flow();
  await cluster.writeAll(['last'], '2');
  assert.deepEqual(changesIn(events), changesIn(cluster.written.slice(-1)));
  const issuer = cluster.node('a').status();
  const from = formatRevision([{ endHash: hashEnd, value: 1_000 }], issuer);
  await assert.rejects(cluster.watch('c', { from }), gone);
  const spans = evenRanges(2 * handoversMax).map(({ endHash }) => ({ endHash, value: 0 }));
  await assert.rejects(cluster.watch('c', { from: formatRevision(spans, issuer) }), gone);
});

test('a watch ends when its node is cut off, or its credentials are withdrawn (slow)', async () => {
  await using cluster = await watchCluster();
  const cutOff = (await cluster.watch('c')).flow();
  function authorize(): void {
    throw new KommanderError('', { code: 'NOT_AUTHENTICATED', details: { reason: 'wrong-token' } });
  }
  const refused = (await cluster.watch('a', { authorize })).flow();
  cluster.isolate(['c'], 'cut');
  await cluster.run(unavailableMsMax + 1_000);
  assert.deepEqual(changesIn([...cutOff.events, ...refused.events]), [
    'NO_LEADER',
    'NOT_AUTHENTICATED',
  ]);
});

test('watchers are limited, share their queries, and leave nothing running (slow)', async (t) => {
  await using cluster = await watchCluster({ nodes: 1 });
  const readers = [];
  while (readers.length < watchesMax) readers.push((await cluster.watch('a')).flow());
  await assert.rejects(cluster.watch('a'), { code: 'QUEUE_FULL' });
  readers.pop()?.leave();
  readers.push((await cluster.watch('a')).flow());
  await cluster.run(1);
  const queries = t.mock.method(cluster.node('a'), 'query');
  await cluster.writeAll(['key'], '1');
  assert.ok(readers.every(({ events }) => changesIn(events).length === 1));
  for (const reader of readers) reader.leave();
  await cluster.writeAll(['key'], '2');
  assert.equal(queries.mock.callCount(), 1);
});

test('at the limit, the address with the most watches loses its newest to another address (slow)', async () => {
  await using cluster = await watchCluster({ nodes: 1 });
  const readers = [];
  while (readers.length < watchesMax) readers.push((await cluster.watch('a')).flow());
  const other = { address: '10.0.0.2' };
  for (let count = 0; count < watchesMax / 2; count++) (await cluster.watch('a', other)).flow();
  await assert.rejects(cluster.watch('a', other), { code: 'QUEUE_FULL' });
  await assert.rejects(cluster.watch('a'), { code: 'QUEUE_FULL' });
  assert.deepEqual(
    readers.map(({ events }) => events.at(-1)?.name === 'failure'),
    readers.map((_, at) => at >= watchesMax / 2),
  );
});

test('a long revision is sent only with the last change of a page', async () => {
  await using cluster = await watchCluster({ nodes: 1, partitions: 2 });
  const [key = '', other = ''] = [1, 2].map((id) =>
    keys.find((each) => cluster.node('a').partitionOf(each) === id),
  );
  await cluster.writeAll([key, key, key, other], '1');
  const short = Array.from({ length: shortRevisionSpansMax }, (_, at) => ({
    endHash: hashEnd - shortRevisionSpansMax + at,
    value: at % 2,
  }));
  const spans = [...short, { endHash: hashEnd, value: 0 }];
  const from = formatRevision(spans, cluster.node('a').status());
  const { events } = (await cluster.watch('a', { from })).flow();
  await cluster.run(10);
  assert.deepEqual(
    events.slice(0, 4).map(({ id }) => id !== undefined),
    [true, false, false, true],
  );
});

test('a revision is gone in a cluster that was emptied and formed again with the same members (slow)', async () => {
  await using former = await watchCluster({ seed: 1 });
  const { events } = (await former.watch('a')).flow();
  await former.writeAll(['key-0'], 'old');
  await using cluster = await watchCluster({ seed: 2 });
  await cluster.writeAll(keys, 'new');
  assert.equal(cluster.node('b').status().clusterId, former.node('a').status().clusterId);
  await assert.rejects(cluster.watch('b', { from: events.at(-1)?.id }), gone);
});
