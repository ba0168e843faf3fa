// One object with snapshots that serves several partitions is refused before it can lose a write,
// and nothing else is taken for that mistake.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  defineMachine,
  openNode,
  type StartOptions,
  type StateMachine,
} from '../../../src/index.ts';
import { durableWal } from '../../../src/wal/durable.ts';
import { nodeCluster } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const withSnapshots = (): StateMachine => ({
  apply() {},
  snapshot: () => new Uint8Array(1),
  async restore() {},
});
const withRanges = (): StateMachine => ({
  ...withSnapshots(),
  snapshotRange: () => new Uint8Array(1),
  async restoreRange() {},
});
const withStore = (): StateMachine => ({
  ...withSnapshots(),
  openReplicaStore() {},
  closeReplicaStore() {},
  appliedIndex: () => 0,
});
const always = (machine: StateMachine) => () => machine;

const refusal = { code: 'INVALID_OPTION', message: /returned the same object with snapshot\(\)/ };

function open(t: TestContext, options: Partial<StartOptions>) {
  return openNode({
    data: options.data ?? temporaryDirectory(t),
    tickMs: 10,
    logger() {},
    ...options,
  });
}

async function storedIn(path: string) {
  const wal = durableWal({ path });
  const contents = await wal.open();
  await wal.close();
  return contents;
}

for (const worker of [false, true]) {
  for (const make of [withSnapshots, withStore])
    test(`one object for three partitions is refused, and the directory stays new (${make.name}, worker: ${worker}) (slow)`, async (t) => {
      const options = { worker, data: temporaryDirectory(t), stateMachine: always(make()) };
      await assert.rejects(open(t, { ...options, partitions: 3 }), refusal);
      const { meta, partitions } = await storedIn(options.data);
      assert.deepEqual([meta.size, partitions], [0, []]);
      await using node = await open(t, { ...options, partitions: 1 });
      await node.replicate(1, 'write', '');
    });

  test(`a split and a new partition are refused before they begin (worker: ${worker}) (slow)`, async (t) => {
    await using node = await open(t, { worker, tickMs: 1_000, stateMachine: always(withRanges()) });
    await node.waitForReady();
    const map = node.partitionMap();
    await assert.rejects(node.splitPartition(1), refusal);
    await assert.rejects(node.createPartition(), refusal);
    assert.deepEqual(node.partitionMap(), map);
    await node.replicate(1, 'write', '');
  });

  test(`a new name whose partitions would share an object fails the start (worker: ${worker}) (slow)`, async (t) => {
    const options = { worker, partitions: 2, data: temporaryDirectory(t) };
    const machines = { audit: withRanges, counter: always(withRanges()) };
    await assert.rejects(open(t, { ...options, machines }), {
      code: 'INVALID_OPTION',
      message: /returned the same object with snapshot\(\) for .* of "counter"/,
    });
    assert.equal((await storedIn(options.data)).meta.size, 0);
  });

  test(`the factory of a new name is called once for each partition (worker: ${worker}) (slow)`, async (t) => {
    const calls: string[] = [];
    const noting = (name: string, make: () => StateMachine) => (id: number) => {
      calls.push(`${name} ${id}`);
      return make();
    };
    const machines = { one: noting('one', withSnapshots), many: noting('many', withRanges) };
    await using node = await open(t, { worker, partitions: 2, machines });
    await until(() => node.partitionIds().includes(5));
    assert.deepEqual(calls, ['many 3', 'many 4', 'one 5']);
  });

  test(`an object for one partition may get another id than expected (worker: ${worker}) (slow)`, async (t) => {
    let isReady = false;
    // While it throws, the start cannot know that this name will have two partitions.
    const late = (): StateMachine => (isReady ? withRanges() : assert.fail('not yet'));
    const machines = { late, one: always(withSnapshots()), two: always(withSnapshots()) };
    await using node = await open(t, { worker, partitions: 2, machines });
    isReady = true;
    await until(() => node.partitionIds().includes(6));
    for (const id of [3, 4, 5, 6]) await node.replicate(id, 'write', '');
  });

  test(`a plan and a refused split do not call the factory (worker: ${worker}) (slow)`, async (t) => {
    for (const make of [withRanges, withSnapshots]) {
      const ids: number[] = [];
      const stateMachine = (id: number): StateMachine => {
        ids.push(id);
        return make();
      };
      await using node = await open(t, { worker, stateMachine });
      await node.createPartition({ plan: true });
      if (make === withRanges) await node.splitPartition(1, { plan: true });
      else await assert.rejects(node.splitPartition(1), { code: 'PARTITION_REFUSED' });
      assert.deepEqual(ids, [1]);
    }
  });

  test(`new objects, one without snapshots, and one for each name are correct (worker: ${worker}) (slow)`, async (t) => {
    // Each named machine is first made for inspection, with an id that it may not get.
    const machines = {
      one: always(withSnapshots()),
      two: always(withSnapshots()),
      many: withRanges,
    };
    const stateMachine = always({ apply() {} });
    await using node = await open(t, { worker, partitions: 2, stateMachine, machines });
    await until(() => node.partitionIds().length === 7);
    await node.createPartition();
    for (const id of node.partitionIds().slice(1)) await node.replicate(id, 'write', '');
  });

  test(`the factory is called once for each partition (worker: ${worker}) (slow)`, async (t) => {
    const ids: number[] = [];
    const stateMachine = (id: number): StateMachine => {
      ids.push(id);
      return withRanges();
    };
    await using node = await open(t, { worker, stateMachine });
    await node.splitPartition(1, { plan: true });
    await node.splitPartition(1);
    await node.createPartition();
    assert.deepEqual(ids, [1, 2, 3]);
  });
}

test('a program that has run with one object is refused, and gets its state back (slow)', async (t) => {
  /** Keeps the partition of each entry as its key, and counts the entries of each. */
  class Counts implements StateMachine {
    byPartition: Record<number, number> = {};
    apply: StateMachine['apply'] = (entries) => {
      for (const { partitionId: id } of entries)
        this.byPartition[id] = (this.byPartition[id] ?? 0) + 1;
    };
    snapshot = (): Uint8Array => Buffer.from(JSON.stringify(this.byPartition));
    restore: NonNullable<StateMachine['restore']> = async (data) => {
      this.byPartition = JSON.parse(Buffer.from(await data.bytes()).toString()) as never;
    };
  }
  const options = { data: temporaryDirectory(t), partitions: 2, trailingEntries: 0 };
  const asBefore = (machine: Counts) => ({
    ...options,
    stateMachine: () => new Proxy(machine, {}),
  });
  {
    await using node = await open(t, asBefore(new Counts()));
    for (const id of [1, 1, 2]) await node.replicate(id, 'count', '');
    for (const id of [1, 2]) await node.checkpoint(id);
    // A checkpoint resolves before its snapshot is stored, and closing would drop that snapshot.
    // The log is compacted only afterwards.
    await until(() =>
      node
        .status()
        .partitions.slice(1)
        .every(({ compactedIndex }) => compactedIndex > 0),
    );
    await node.replicate(2, 'count', '');
  }
  const before = await storedIn(options.data);
  await assert.rejects(open(t, { ...options, stateMachine: always(new Counts()) }), refusal);
  assert.deepEqual(await storedIn(options.data), before);
  const shared = new Counts();
  await (await open(t, asBefore(shared))).close();
  assert.deepEqual(shared.byPartition, { 1: 2, 2: 2 });
  const own = [new Counts(), new Counts()] as const;
  await (await open(t, { ...options, stateMachine: (id) => own[id === 1 ? 0 : 1] })).close();
  assert.deepEqual([own[0].byPartition[1], own[1].byPartition[2]], [2, 2]);
});

test("a peer's split is refused, and its new partition stops only that replica of the mistaken node", async () => {
  const shared = withRanges();
  const machine = (nodeId: string) => (nodeId === 'c' ? shared : withRanges());
  await using cluster = nodeCluster({ machine });
  await cluster.openAll();
  await cluster.leader();
  await assert.rejects(cluster.drive(cluster.node('a').splitPartition(1)), {
    code: 'PARTITION_REFUSED',
    message: /new object for each partition, which "c" lacks/,
  });
  await cluster.drive(cluster.node('a').createPartition());
  await cluster.drive(cluster.node('a').replicate(2, 'write', ''));
  await cluster.drive(cluster.node('c').replicate(1, 'write', ''));
  const { findings } = await cluster.drive(cluster.node('c').explain());
  const stopped = findings.find(({ cause }) => cause === 'replica-stopped');
  assert.deepEqual(stopped?.partitionIds, [2]);
  assert.match(JSON.stringify(stopped), refusal.message);
});

test('a partition runs the last machine that was made for its id, also after a failed split', async () => {
  const service = defineMachine({ keyed: true, initial: () => new Map(), commands: {} });
  const lastMade = new Map<string, StateMachine>();
  await using cluster = nodeCluster({
    machine(nodeId, partitionId) {
      const machine = service();
      lastMade.set(`${nodeId} ${partitionId}`, machine);
      return machine;
    },
  });
  await cluster.openAll();
  await cluster.makeLeader('a', 0);
  let isFailing = true;
  cluster.network.dropWhen(
    ({ frame }) =>
      isFailing && frame.items.some((item) => item.kind === 'call' && item.topic === 'commit-map'),
  );
  await cluster.driveFailure(cluster.node('b').splitPartition(1, { timeoutMs: 2_000 }));
  assert.ok(lastMade.has('c 2'), 'the split has come so far that each node made its machine');
  isFailing = false;
  await cluster.drive(cluster.node('c').splitPartition(1, { plan: true }));
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.run(1_000);
  for (const { nodeId, layers } of cluster.seats.values())
    assert.ok(layers?.replicas.partitions.get(2)?.machine === lastMade.get(`${nodeId} 2`), nodeId);
});
