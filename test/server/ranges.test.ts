// The key-value store of one real node in virtual time, while it is split and merged: by itself,
// and during listings.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { staticDiscovery } from '../../src/discovery/static.ts';
import {
  askEach,
  askedPartitionsMax,
  surveyMsMax,
} from '../../src/http/operators/partition-survey.ts';
import { type KommanderNode, openNode } from '../../src/index.ts';
import { recipeMachine } from '../../src/recipes/index.ts';
import { calmPeriods, type ResizeLimits } from '../../src/resizing/plan.ts';
import { lookMs, looksPerSurvey, resizesMax, startResizing } from '../../src/resizing/resizing.ts';
import { resizedKeys } from '../../src/server/keys/resizing.ts';
import { commandEntryType, encodeCommand } from '../../src/server/keys/store/command.ts';
import { movesMax, surveySizes } from '../../src/server/keys/store/key-partitions.ts';
import { listAllKeys } from '../../src/server/keys/store/listing.ts';
import { KeyValueMachine } from '../../src/server/keys/store/machine.ts';
import { answeredKeysMax } from '../../src/server/keys/store/requests.ts';
import { virtualClock } from '../../src/testing/virtual-clock.ts';
import { systemClock } from '../../src/time/system-clock.ts';
import { memoryNetwork } from '../../src/transport/memory.ts';
import { memoryWal } from '../../src/wal/memory.ts';
import { fakeError, fakeService } from './fake-node.ts';

interface Store {
  readonly node: KommanderNode;
  readonly machines: ReadonlyMap<number, KeyValueMachine>;
  /** Name and reason. */
  readonly events: string[];
  readonly put: (keys: readonly string[], bytes?: number) => Promise<unknown>;
  /** Lets this many looks happen, each to its end. */
  readonly look: (count?: number) => Promise<void>;
  readonly finish: <Result>(work: Promise<Result>) => Promise<Result>;
}

async function openStore(
  t: TestContext,
  partitions: number,
  limits: Partial<ResizeLimits> = {},
): Promise<Store> {
  const clock = virtualClock();
  const machines = new Map<number, KeyValueMachine>();
  const events: string[] = [];
  async function finish<Result>(work: Promise<Result>): Promise<Result> {
    let isOver = false;
    void Promise.allSettled([work]).then(() => {
      isOver = true;
    });
    for (let count = 0; !isOver && count < 10_000; count++) await clock.run(10);
    assert.ok(isOver, 'the work ends');
    return work;
  }
  const node = await finish(
    openNode({
      ...{ nodeId: 'a', listen: 'a:1', partitions, keyRouting: 'prefix', clock, seed: 1 },
      wal: memoryWal(),
      transport: memoryNetwork().transport(),
      discovery: staticDiscovery({ a: 'a:1' }),
      machines: { recipes: recipeMachine },
      machinesOnDemand: true,
      stateMachine(id) {
        const machine = new KeyValueMachine();
        machines.set(id, machine);
        return machine;
      },
    }),
  );
  t.after(() => finish(node.close()));
  await finish(Promise.all(node.partitionIds().map((id) => node.read(id))));
  const looks = { nowMs: 0, next: (): unknown => undefined };
  const context = { node, machines, signal: t.signal, limits: { partitionsMin: 1, ...limits } };
  startResizing({
    ...context,
    machine: resizedKeys(context),
    observer: ({ name, fields }) => void events.push(`${name}: ${String(fields.reason)}`),
    clock: {
      monotonicMs: () => looks.nowMs,
      setTimer(_delayMs, next) {
        looks.next = next;
        return { cancel() {} };
      },
    },
  });
  return {
    ...{ node, machines, events, finish },
    put(keys, bytes = 0) {
      const put = { operation: 'put', value: new Uint8Array(bytes), ifIndex: undefined } as const;
      const writes = keys.map((key) =>
        node.route(key).replicate(commandEntryType, encodeCommand({ ...put, key })),
      );
      return finish(Promise.all(writes));
    },
    async look(count = 1) {
      for (let done = 0; done < count; done++) {
        looks.nowMs += lookMs;
        await finish(Promise.resolve(looks.next()));
      }
    },
  };
}

function keysOf(count: number, prefix = 'k'): string[] {
  return Array.from({ length: count }, (_, at) => `${prefix}${1_000 + at}`);
}

const looksUntilMerges = (calmPeriods + 1) * looksPerSurvey;

test('a large partition is split into equal parts, which stay until they have become small (slow)', async (t) => {
  const { node, machines, events, put, look } = await openStore(t, 1, {
    splitBytes: 20_000,
    partitionsMin: 3,
  });
  await put(keysOf(64), 1_000);
  await look(2 * looksUntilMerges);
  assert.deepEqual(
    [...machines.values()].map(({ keyCount }) => keyCount),
    [16, 16, 16, 16],
  );
  assert.equal(events[0], 'partition-split: it has 66368 bytes, more than 20000');
  await put(keysOf(64));
  await look((calmPeriods - 1) * looksPerSurvey);
  assert.equal(events.length, 3);
  await look(2 * looksUntilMerges);
  assert.match(events[3] ?? '', /^partitions-merged: together they had at most 1184 bytes/);
  assert.equal(node.partitionMap().partitions.length, 3);
});

test('resizing neither counts nor changes the partition of the recipes (slow)', async (t) => {
  const limits = { splitBytes: 20_000, partitionsMin: 1 };
  const { node, events, put, look, finish } = await openStore(t, 1, limits);
  const recipes = node.partition(recipeMachine);
  const push = { kind: 'queue.push', name: 'q', value: 'x'.repeat(50_000) };
  await finish(recipes.replicate(push));
  const owners = () =>
    node.partitionMap().partitions.flatMap(({ range, machine = 'keys' }) => (range ? machine : []));
  await put(keysOf(32), 1_000);
  await look(2);
  assert.deepEqual(owners(), ['keys', 'recipes', 'keys']);
  await put(keysOf(32));
  await look(2 * looksUntilMerges);
  assert.deepEqual(owners().sort(), ['keys', 'recipes']);
  assert.deepEqual(
    events.map((each) => each.split(':')[0]),
    ['partition-split', 'partitions-merged'],
  );
  assert.equal(await finish(recipes.replicate(push)), 2);
});

test('a busy partition is split between its busy keys, and a busy key is left alone', async (t) => {
  const { node, events, put, look } = await openStore(t, 1, { splitWritesPerSecond: 2 });
  await put(keysOf(50));
  for (let count = 0; count < 8; count++) {
    await put([...keysOf(20, 'x/'), ...keysOf(20, 'y/')]);
    await look();
  }
  assert.notEqual(node.partitionOf('x'), node.partitionOf('y'));
  const refusal =
    'partition-not-split: it has 4 writes per second, more than 2, but most belong to one prefix';
  assert.deepEqual(events, [
    'partition-split: it has 8 writes per second, more than 2',
    refusal,
    refusal,
  ]);
});

test('a look begins a bounded number of changes, and failed ones wait for the next survey (slow)', async (t) => {
  const count = 2 * resizesMax + 2;
  const { node, events, put, look } = await openStore(t, count, { splitBytes: 100 });
  node.splitPartition = () => Promise.reject(fakeError('PARTITION_BUSY'));
  node.mergePartitions = () => Promise.reject(fakeError('PARTITION_BUSY'));
  await look(looksUntilMerges);
  assert.equal(events.splice(0).length, resizesMax);
  await put(keysOf(400), 100);
  await look();
  assert.equal(events.length, resizesMax);
  await look(looksPerSurvey - 1);
  assert.equal(events.length, count);
  await look();
  assert.equal(
    events.filter((each) => each.startsWith('resize-failed')).length,
    count + resizesMax,
  );
});

test('a listing has every key once, whatever is split or merged between its queries (slow)', async (t) => {
  const { node, put, finish } = await openStore(t, 1);
  const keys = keysOf(answeredKeysMax + 50);
  await put(keys);
  const list = async (
    limit: number,
    changes: (undefined | (() => Promise<unknown>))[],
  ): Promise<string[]> => {
    const query: typeof node.query = async (...given) => {
      await changes.shift()?.();
      return node.query(...given);
    };
    const selection = { prefix: '', after: undefined, limit };
    const listed = await finish(
      listAllKeys({ ...node, query }, selection, { signal: t.signal, consistency: 'local' }),
    );
    assert.equal(changes.length, 0);
    return listed.map(({ key }) => key);
  };
  assert.deepEqual(await list(1_000, []), keys);
  assert.deepEqual(await list(1_000, [undefined, () => node.splitPartition(1)]), keys);
  assert.deepEqual(await list(1_000, [undefined, () => node.mergePartitions(1, 2)]), keys);
  assert.deepEqual(
    await list(20, [() => node.splitPartition(1), () => node.splitPartition(1)]),
    keys.slice(0, 20),
  );
});

test('a listing fails when the map never rests, or a partition does not answer', async (t) => {
  const { node, calls, fail } = fakeService(1);
  const map = node.partitionMap();
  node.partitionMap = () => ({
    ...map,
    partitions: map.partitions.map((each) => ({ ...each, rangeVersion: calls.length })),
  });
  const selection = { prefix: '', after: undefined, limit: 1 };
  await assert.rejects(listAllKeys(node, selection, { signal: t.signal, consistency: 'local' }), {
    code: 'PARTITION_MOVED',
  });
  assert.equal(calls.length, movesMax);
  fail(fakeError('NO_LEADER'));
  await assert.rejects(listAllKeys(node, selection, { signal: t.signal, consistency: 'local' }), {
    code: 'NO_LEADER',
  });
});

test('a survey ends with what it has when its time is over', async (t) => {
  const { node, calls } = fakeService(3);
  t.mock.method(systemClock, 'monotonicMs', () => (calls.length * surveyMsMax) / 2);
  assert.deepEqual([...(await surveySizes(node, [1, 2, 3], t.signal)).keys()], [1, 2]);
});

test('a bounded number of partitions is asked at a time', async () => {
  const asked: string[] = [];
  const asking = askEach(keysOf(100), async (key) => void asked.push(key));
  assert.equal(asked.length, askedPartitionsMax);
  await asking;
  assert.deepEqual(asked, keysOf(100));
});
