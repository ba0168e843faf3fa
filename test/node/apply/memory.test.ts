// A node refuses writes that may add data before any replica's node runs out of memory, and says so
// in good time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { isKommanderError } from '../../../src/base/errors.ts';
import { defineMachine } from '../../../src/index.ts';
import { ampleLimits } from '../../../src/node/replica/memory/memory-usage.ts';
import { noticeElectionsMax } from '../../../src/node/replica/memory/notices.ts';
import { askedMax } from '../../../src/node/replica/memory/state-sizes.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import type { MemoryReading } from '../../../src/ports/memory-gauge.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { codeOf, electionMs, nodeCluster, text } from '../../support/node-cluster.ts';

const mib = 1_048_576;

/** Counts the bytes that it was given. An entry of the type `clear` frees them. */
interface Heap extends StateMachine {
  bytes: number;
  spareHeapBytes: number;
}

function heapMachine(): Heap {
  const machine: Heap = {
    bytes: 0,
    spareHeapBytes: 0,
    apply(entries) {
      for (const { type, data } of entries)
        machine.bytes = type === 'clear' ? 0 : machine.bytes + data.byteLength;
    },
    snapshot: () => new Uint8Array(machine.bytes),
    async restore(data) {
      machine.bytes = 0;
      for await (const piece of data) machine.bytes += piece.byteLength;
    },
    snapshotRange: () => new Uint8Array(0),
    restoreRange() {},
    memoryUse: () => ({ stateBytes: machine.bytes, spareHeapBytes: machine.spareHeapBytes }),
    freesMemory: (type) => type === 'clear',
  };
  return machine;
}

/** Each node has a heap of 100 MiB and a container of 1,000. A byte of state takes ten of heap. */
async function opened(settings: Partial<NodeOptions> = {}, partitions = 1) {
  const machines = new Map<string, Heap>();
  const others = new Map<string, Partial<MemoryReading>>();
  const cluster = nodeCluster({
    partitions,
    settings,
    machine(nodeId, partitionId) {
      machines.set(`${nodeId}${partitionId}`, heapMachine());
      return machineOf(nodeId, partitionId);
    },
  });
  const machineOf = (nodeId: string, partitionId = 1): Heap =>
    machines.get(`${nodeId}${partitionId}`) as Heap;
  const gaugeOf = (nodeId: string): Partial<NodeOptions> => ({
    memoryGauge: {
      read: () => ({
        heapBytes: 10 * (machineOf(nodeId)?.bytes ?? 0),
        heapLimitBytes: 100 * mib,
        residentBytes: 0,
        residentLimitBytes: 1_000 * mib,
        ...others.get(nodeId),
      }),
    },
  });
  await cluster.drive(Promise.all(cluster.nodeIds.map((id) => cluster.begin(id, gaugeOf(id)))));
  await cluster.makeLeader('a');
  return Object.assign(cluster, {
    machineOf,
    gaugeOf,
    async set(nodeId: string, reading: Partial<MemoryReading>) {
      others.set(nodeId, reading);
      await cluster.run(2 * electionMs);
    },
    outcome: (writing: Promise<unknown>) => cluster.drive(writing.then(() => 'written', codeOf)),
    add: (nodeId: string, partitionId = 1, options = {}) =>
      cluster.node(nodeId).replicate(partitionId, 'add', text('x'), options),
    async findings() {
      return (await cluster.drive(cluster.node('a').explain())).findings;
    },
  });
}

test('while one replica is full, every node refuses writes that add data, and all else goes on (slow)', async () => {
  await using cluster = await opened();
  await cluster.set('c', { heapBytes: 80 * mib });
  const lastIndex = (): unknown => cluster.node('a').status().partitions[1]?.lastIndex;
  const before = lastIndex();
  const error = await cluster.driveFailure(cluster.add('b'));
  assert.ok(isKommanderError(error, 'MEMORY_FULL') && !error.mayHaveCommitted);
  assert.deepEqual(error.details, {
    nodeId: 'c',
    partitionId: 1,
    reason: 'heap',
    bytesMax: 100 * mib,
  });
  const b = cluster.node('b');
  const mixed = ['clear', 'add'].map((type) => ({ type, data: text('x') }));
  for (const refused of [
    () => cluster.add('a'),
    () => cluster.add('c', 1, { retry: true }),
    () => cluster.add('a', 1, { autoCommit: false }),
    () => b.route('key').replicate('add', text('x')),
    () => b.replicate(1, mixed),
  ])
    assert.equal(await cluster.outcome(refused()), 'MEMORY_FULL');
  assert.equal(lastIndex(), before);
  await cluster.drive(b.read(1));
  await cluster.drive(b.replicate(1, 'clear', text(''), { retry: true }));
  await cluster.drive(cluster.add('b', 1, { frees: true }));
  await cluster.drive(b.checkpoint(1));
  await cluster.drive(b.splitPartition(1));
});

test('a write that has taken effect can be repeated while memory is full (slow)', async () => {
  await using cluster = await opened();
  const { index } = await cluster.drive(cluster.add('b', 1, { idempotencyKey: 'first' }));
  await cluster.set('c', { heapBytes: 80 * mib });
  assert.equal(
    (await cluster.drive(cluster.add('a', 1, { idempotencyKey: 'first' }))).index,
    index,
  );
  assert.equal(
    await cluster.outcome(cluster.add('a', 1, { idempotencyKey: 'next' })),
    'MEMORY_FULL',
  );
});

test('a quota holds for a typed state, and deletes end its refusal (slow)', async () => {
  const notes = defineMachine({
    initial: (): string[] => [],
    apply: (texts, note: string) => {
      if (note === '') texts.splice(0);
      else texts.push(note);
    },
    frees: (note) => note === '',
  });
  await using cluster = nodeCluster({ machine: () => notes(), settings: { quotaBytes: 100_000 } });
  await cluster.openAll();
  const book = cluster.node(await cluster.leader()).partition(1, notes);
  const add = () => cluster.drive(book.replicate('x'.repeat(10_000)).then(() => 'written', codeOf));
  let count = 0;
  for (; count < 20 && (await add()) === 'written'; count++) await cluster.run(electionMs);
  assert.equal(count, 10);
  await cluster.drive(book.replicate(''));
  await cluster.run(10 * electionMs);
  assert.equal(await add(), 'written');
});

test('a finding warns before the refusal, which ends by itself a little below where it began (slow)', async () => {
  await using cluster = await opened();
  const seen = async (heapMib: number): Promise<string> => {
    await cluster.set('c', { heapBytes: heapMib * mib });
    const causes = (await cluster.findings()).map(({ cause, nodeId }) => `${cause} ${nodeId}`);
    return [await cluster.outcome(cluster.add('b')), ...causes].join();
  };
  assert.equal(await seen(63), 'written');
  assert.equal(await seen(65), 'written,memory-nearly-full c');
  assert.equal(await seen(79), 'written,memory-nearly-full c');
  assert.equal(await seen(81), 'MEMORY_FULL,memory-full c');
  assert.equal(await seen(77), 'MEMORY_FULL,memory-full c');
  assert.equal(await seen(75), 'written,memory-nearly-full c');
  const events = cluster.seat('c').observed.filter(({ name }) => name.startsWith('memory-'));
  assert.deepEqual(
    events.map(({ level, name }) => `${level} ${name}`),
    ['error memory-full', 'info memory-freed'],
  );
});

test('the container counts, and so does the heap that a snapshot needs (slow)', async () => {
  await using cluster = await opened();
  await cluster.set('b', { residentBytes: 850 * mib });
  assert.match((await cluster.driveFailure(cluster.add('a'))).message, /b.*memory of 1000 MiB/);
  await cluster.set('b', { heapBytes: 60 * mib });
  assert.equal(await cluster.outcome(cluster.add('a')), 'written');
  cluster.machineOf('b').spareHeapBytes = 30 * mib;
  await cluster.run(2 * electionMs);
  assert.equal(await cluster.outcome(cluster.add('a')), 'MEMORY_FULL');
});

test('a full node stops no partition of which it has no replica, and a move ends the refusal (slow)', async () => {
  await using cluster = await opened({}, 2);
  await cluster.set('c', { heapBytes: 90 * mib });
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [2] }));
  await cluster.run(10 * electionMs);
  assert.equal(await cluster.outcome(cluster.add('a', 2)), 'written');
  assert.equal(await cluster.outcome(cluster.add('c', 2, { retry: true })), 'written');
  assert.equal(await cluster.outcome(cluster.add('a', 1)), 'MEMORY_FULL');
});

test('a partition that is created or split off on a full node refuses its first write (slow)', async () => {
  await using cluster = await opened({}, 2);
  const a = cluster.node('a');
  await cluster.drive(a.setMembers({ b: 'none' }, { partitions: [1] }));
  await cluster.drive(a.setMembers({ c: 'none' }, { partitions: [2] }));
  await cluster.set('c', { heapBytes: 90 * mib });
  const outcomesIn = async (adding: Promise<{ partitionId: number }>): Promise<unknown[]> => {
    const { partitionId } = await cluster.drive(adding);
    const knowing = cluster.nodeIds.filter((id) =>
      cluster.node(id).partitionIds().includes(partitionId),
    );
    const writes = knowing.map((id) => cluster.add(id, partitionId, { retry: true }));
    const outcomes = writes.map((write) => write.then(() => 'written', codeOf));
    return [...new Set(await cluster.drive(Promise.all(outcomes)))];
  };
  // The changes fall on different moments between two regular notices.
  for (let round = 0; round < 4; round++) {
    assert.deepEqual(await outcomesIn(a.createPartition()), ['MEMORY_FULL']);
    assert.deepEqual(await outcomesIn(a.splitPartition(1)), ['MEMORY_FULL']);
    assert.deepEqual(await outcomesIn(a.splitPartition(2)), ['written']);
    await cluster.run(0.3 * electionMs);
  }
});

test('a full node tells at its next tick that it has got another replica (slow)', async () => {
  await using cluster = await opened({}, 2);
  await cluster.set('c', { heapBytes: 90 * mib });
  const place = (c: 'none' | 'learner') =>
    cluster.drive(cluster.node('a').setMembers({ c }, { partitions: [2] }));
  for (let round = 0; round < 3; round++) {
    await place('none');
    await cluster.run(10.3 * electionMs);
    assert.equal(await cluster.outcome(cluster.add('a', 2)), 'written');
    await place('learner');
    await cluster.run(0.3 * electionMs);
    assert.equal(await cluster.outcome(cluster.add('a', 2)), 'MEMORY_FULL');
  }
});

test('the refusal for a node that has gone or is silent ends (slow)', async () => {
  await using cluster = await opened();
  await cluster.set('c', { heapBytes: 90 * mib });
  cluster.isolate(['c']);
  await cluster.run((noticeElectionsMax + 2) * electionMs);
  assert.equal(await cluster.outcome(cluster.add('a')), 'written');
  await cluster.set('b', { heapBytes: 90 * mib });
  await cluster.crash('b');
  await cluster.run(electionMs);
  assert.notEqual(await cluster.outcome(cluster.add('a')), 'MEMORY_FULL');
});

test('a burst of writes is refused before it has filled the heap (slow)', async () => {
  await using cluster = await opened();
  await cluster.set('a', { heapBytes: 72 * mib });
  const data = new Uint8Array(mib);
  const writes = Array.from({ length: 30 }, () => cluster.node('a').replicate(1, 'add', data));
  const outcomes = await cluster.drive(Promise.allSettled(writes));
  assert.equal(outcomes.filter(({ status }) => status === 'fulfilled').length, 10);
});

test('a burst of writes measures a heap with much room less often than one with little (slow)', async () => {
  await using cluster = await opened();
  const readCountOf = async (reading: Partial<MemoryReading>): Promise<number> => {
    let count = 0;
    await cluster.set('a', {
      ...reading,
      get residentBytes() {
        count += 1;
        return 0;
      },
    });
    count = 0;
    const data = new Uint8Array(65_536);
    const writes = Array.from({ length: 64 }, () => cluster.node('a').replicate(1, 'clear', data));
    const burstCount = count;
    await cluster.drive(Promise.all(writes));
    return burstCount;
  };
  const large = { heapLimitBytes: 4_096 * mib, residentLimitBytes: 8_192 * mib };
  assert.equal(await readCountOf(large), 1);
  assert.equal(await readCountOf({ ...large, heapLimitBytes: 200 * mib }), 16);
});

test('memoryGuard: false refuses nothing, but still warns, and keeps a quota', async () => {
  await using cluster = await opened({ memoryGuard: false, quotaBytes: 1_000 });
  await cluster.set('c', { heapBytes: 99 * mib });
  assert.equal(await cluster.outcome(cluster.add('c')), 'written');
  assert.equal((await cluster.findings())[0]?.cause, 'memory-nearly-full');
  await cluster.drive(cluster.node('a').replicate(1, 'add', new Uint8Array(999)));
  await cluster.run(electionMs);
  assert.match((await cluster.driveFailure(cluster.add('b'))).message, /has reached its quota/);
  await cluster.drive(cluster.node('a').replicate(1, 'clear', text('')));
  await cluster.run(electionMs);
  assert.equal(await cluster.outcome(cluster.add('b')), 'written');
});

test('status, overview and metrics show the memory and the size of each state', async () => {
  await using cluster = await opened({}, 2);
  await cluster.drive(cluster.node('a').replicate(1, 'add', new Uint8Array(mib)));
  await cluster.drive(cluster.node('a').replicate(2, 'add', new Uint8Array(7)));
  await cluster.run(electionMs);
  const node = cluster.node('b');
  const { memory, partitions } = node.status();
  assert.deepEqual([memory.process?.heapBytes, memory.fullness], [10 * mib, 0.125]);
  assert.deepEqual([partitions[1]?.stateBytes, partitions[2]?.stateBytes], [mib, 7]);
  const overview = await cluster.drive(node.overview());
  assert.equal(overview.partitions[1]?.stateBytes, mib);
  assert.deepEqual(overview.nodes[2]?.report?.memory, memory);
  const values = (name: string): unknown =>
    node.metrics().flatMap((each) => (each.name === name ? each.points.map((p) => p.value) : []));
  assert.deepEqual(values('kommander.memory.used'), [10 * mib, 0]);
  assert.deepEqual(values('kommander.memory.limit'), [100 * mib, 1_000 * mib]);
  assert.deepEqual(values('kommander.partition.state.size'), [mib, 7]);
});

test('many machines are asked for their sizes a few at a time, and all in the end', async () => {
  const partitions = askedMax.all + 2;
  let askedCount = 0;
  const memoryUse = () => ({ stateBytes: 1, spareHeapBytes: ++askedCount });
  await using cluster = nodeCluster({
    nodes: 1,
    partitions,
    machine: () => ({ ...heapMachine(), memoryUse }),
  });
  await cluster.openAll();
  assert.ok(askedCount < askedMax.all);
  await cluster.run(2 * electionMs);
  assert.equal(cluster.node('a').status({ limit: 0 }).memory.stateBytes, partitions);
});

for (const stored of ['snapshot', 'log']) {
  test(`a node whose ${stored} does not fit says at its start what it needs, and starts with that (slow)`, async () => {
    await using cluster = await opened();
    for (let count = 0; count < 28; count++)
      await cluster.drive(cluster.node('a').replicate(1, 'add', new Uint8Array(mib / 4)));
    if (stored === 'snapshot') await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(5 * electionMs);
    await cluster.close('c');
    await cluster.set('c', { heapLimitBytes: 40 * mib });
    const error = await cluster.driveFailure(cluster.begin('c', cluster.gaugeOf('c')));
    assert.ok(isKommanderError(error, 'MEMORY_FULL'), String(error));
    assert.match(error.message, /heap of 40 MiB: it needs about \d+ MiB.*--max-old-space-size=\d+/);
    const { neededBytes = 0 } = error.details;
    assert.ok(neededBytes > 88 * mib && neededBytes < 130 * mib, `${neededBytes / mib} MiB`);
    await cluster.set('c', { heapLimitBytes: neededBytes });
    await cluster.restart('c', cluster.gaugeOf('c'));
    assert.equal(await cluster.outcome(cluster.add('c')), 'written');
  });
}

test('a replica that is sent a snapshot which does not fit stops, and refuses nothing (slow)', async () => {
  await using cluster = await opened({ trailingEntries: 0 });
  await cluster.close('c');
  for (let count = 0; count < 7; count++)
    await cluster.drive(cluster.node('a').replicate(1, 'add', new Uint8Array(mib)));
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.set('c', { heapLimitBytes: 40 * mib });
  const node = await cluster.open('c', cluster.gaugeOf('c'));
  await cluster.until(() => node.status().partitions[1]?.stopped !== undefined, 'it stops');
  assert.match(node.status().partitions[1]?.stopped ?? '', /does not fit into its heap/);
  await cluster.run(2 * electionMs);
  assert.equal(await cluster.outcome(cluster.add('a')), 'written');
});

test('a node with gigabytes of room measures only after many entries, or in its round', async () => {
  let [count, limitBytes] = [0, 2 * ampleLimits.roomBytes];
  const read = (): MemoryReading => {
    count += 1;
    const limits = { heapLimitBytes: limitBytes, residentLimitBytes: limitBytes };
    return { heapBytes: mib, residentBytes: mib, ...limits };
  };
  const settings = { memoryGauge: { read }, tickMs: 10, electionTicks: 10 };
  const cluster = nodeCluster({ nodes: 1, settings });
  await cluster.openAll();
  await cluster.makeLeader('a');
  async function countInTenTicks(entryCount: number): Promise<number> {
    await cluster.run(100);
    count = 0;
    const entries = Array.from({ length: entryCount }, () => ({ type: 'add', data: text('x') }));
    for (let tick = 0; tick < 10; tick++)
      await Promise.all([cluster.node('a').replicate(1, entries), cluster.run(10)]);
    return count;
  }
  assert.equal(await countInTenTicks(1), 1);
  assert.equal(await countInTenTicks(ampleLimits.entryCount), 10);
  limitBytes = ampleLimits.roomBytes;
  assert.equal(await countInTenTicks(1), 10);
});
