// Applying leaves the event loop its turns, however many commands wait. The commands take virtual
// time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { sliceMs } from '../../../src/base/time-budget.ts';
import { type CommittedEntry, defineMachine, type StateMachine } from '../../../src/index.ts';
import { watchLimits } from '../../../src/node/replica/apply/batch-size.ts';
import { batchLimits } from '../../../src/node/replica/state/apply.ts';
import { sqlite } from '../../../src/sqlite/index.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

/** The rest of a budget, and then one call that takes twice its time. */
const blockedMsMax = 3 * sliceMs + 5;
const settings = { tickMs: 100 };

/** Spends time as a command does, and finds the longest time without a turn of the event loop. */
class Work {
  longestMs = 0;
  cluster: NodeCluster | undefined;
  #blockedMs = 0;

  readonly spend = (ms = 1): void => {
    const { time } = this.cluster as NodeCluster;
    if (this.#blockedMs === 0) time.defer(() => (this.#blockedMs = 0));
    time.stall(ms);
    this.#blockedMs += ms;
    this.longestMs = Math.max(this.longestMs, this.#blockedMs);
  };

  check(): void {
    assert.ok(this.longestMs > 0, 'no command has run');
    assert.ok(this.longestMs <= blockedMsMax, `blocked for ${this.longestMs} ms`);
  }
}

type Apply = (entries: readonly CommittedEntry[], work: Work) => ReturnType<StateMachine['apply']>;

const eachInTurn = (entries: readonly CommittedEntry[], work: Work): number[] =>
  entries.map(({ index }) => {
    work.spend();
    return index;
  });

async function opened(work: Work, apply: Apply | undefined, partitions = 1): Promise<NodeCluster> {
  const machine =
    apply && (() => ({ apply: (all: readonly CommittedEntry[]) => apply(all, work) }));
  work.cluster = nodeCluster({ nodes: 1, partitions, settings, machine });
  await work.cluster.openAll();
  for (let id = 1; id <= partitions; id++) await work.cluster.leader(id);
  return work.cluster;
}

function puts(count: number): { type: string; data: Uint8Array }[] {
  return Array.from({ length: count }, () => ({ type: 'put', data: text('x') }));
}

const machines: Record<string, Apply> = {
  'of bytes': eachInTurn,
  'that only seems to wait': (entries, work) =>
    Promise.resolve().then(() => eachInTurn(entries, work)),
  'that works after a wait': async (entries, work) => {
    await sleep((work.cluster as NodeCluster).time, 3 * watchLimits.everyMs);
    return eachInTurn(entries, work);
  },
};
for (const [name, apply] of Object.entries(machines)) {
  test(`a machine ${name} leaves the event loop its turns, as leader and at a restart`, async () => {
    const work = new Work();
    await using cluster = await opened(work, apply);
    await cluster.drive(cluster.node('a').replicate(1, puts(400)));
    work.check();
    await cluster.close('a');
    work.longestMs = 0;
    await cluster.open('a');
    work.check();
  });
}

test('listeners without a machine leave the event loop its turns', async () => {
  const work = new Work();
  await using cluster = await opened(work, undefined);
  cluster.node('a').on('entryReplicated', () => work.spend());
  await cluster.drive(cluster.node('a').replicate(1, puts(300)));
  await cluster.drive(cluster.node('a').replicate(1, puts(300), { retry: true }));
  work.check();
});

for (const name of ['memory', 'SQLite']) {
  test(`groups of commands leave the event loop its turns, with a state in ${name} (slow)`, async () => {
    const work = new Work();
    const initial = name === 'memory' ? () => ({}) : sqlite({ schema: 'CREATE TABLE t (n)' });
    const echo = (_: unknown, input: number): number => {
      work.spend();
      return input;
    };
    const service = defineMachine({ initial: initial, commands: { echo } });
    await using cluster = nodeCluster({
      nodes: 1,
      settings: { ...settings, stateMachine: service },
    });
    work.cluster = cluster;
    await cluster.openAll();
    await cluster.leader();
    const inputs = Array.from({ length: 300 }, (_, at) => at);
    const handle = cluster.node('a').service(service);
    assert.deepEqual(await cluster.drive(Promise.all(inputs.map((at) => handle.echo(at)))), inputs);
    work.check();
  });
}

test('all partitions share one budget, and a long backlog starves no other partition', async () => {
  const work = new Work();
  const order: number[] = [];
  const apply: Apply = (entries) => {
    order.push(...entries.map(({ partitionId }) => partitionId));
    return eachInTurn(entries, work);
  };
  await using cluster = await opened(work, apply, 8);
  const writes = [300, 20, 20, 20, 20, 20, 20, 20].map((count, at) =>
    cluster.node('a').replicate(at + 1, puts(count)),
  );
  await cluster.drive(Promise.all(writes));
  work.check();
  assert.ok(order.lastIndexOf(8) < 300, 'the last partition has waited for the first');
});

test('no read sees a part of an entry whose commands take several calls', async () => {
  const work = new Work();
  let appliedCount = 0;
  const reads: Promise<number>[] = [];
  const read = (): void => {
    const reading = work.cluster?.node('a').read(1, { consistency: 'local' });
    reads.push(Promise.resolve(reading).then(() => appliedCount));
  };
  await using cluster = await opened(work, (entries) => {
    if (appliedCount > 0 && reads.length === 0) work.cluster?.time.defer(read);
    appliedCount += entries.length;
    return eachInTurn(entries, work);
  });
  const { index, result } = await cluster.drive(
    cluster.node('a').replicate(1, puts(200), { retry: true }),
  );
  assert.deepEqual(
    result,
    puts(200).map((_, at) => index - 199 + at),
  );
  assert.deepEqual(new Set(await cluster.drive(Promise.all(reads))), new Set([200]));
  work.check();
});

/** The sizes of the batches in which a machine gets `count` entries. */
async function batchesOf(count: number, apply: Apply): Promise<number[]> {
  const sizes: number[] = [];
  await using cluster = await opened(new Work(), (entries, work) => {
    sizes.push(entries.length);
    return apply(entries, work);
  });
  await cluster.drive(cluster.node('a').replicate(1, puts(count), { timeoutMs: 60_000 }));
  return sizes;
}

test('a batch has at most 256 commands, however quick the last ones were', async () => {
  const { firstCount, countMax } = batchLimits;
  assert.deepEqual(await batchesOf(700, () => {}), [firstCount, 128, countMax, countMax, 28]);
});

test('a machine that takes long for every call, whatever its size, gets large batches', async () => {
  const sizes = await batchesOf(1_000, (_, work) => work.spend(100));
  assert.equal(Math.max(...sizes), batchLimits.countMax);
});

test('a machine that waits for its store gets ever larger batches, however long it waits', async () => {
  const { everyMs, countMax } = watchLimits;
  for (const waitMs of [2 * everyMs + 1, 2 * everyMs * countMax]) {
    const sizes = await batchesOf(1_000, (_, { cluster }) =>
      sleep((cluster as NodeCluster).time, waitMs),
    );
    assert.ok(Math.max(...sizes) > batchLimits.countMax, `${sizes}`);
  }
});
