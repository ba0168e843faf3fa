// The way out of an entry that stops every replica: the node names it, and an operator skips it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { encode } from '../../../src/base/codec.ts';
import { isKommanderError } from '../../../src/base/errors.ts';
import { sleep } from '../../../src/base/sleep.ts';
import { hashOfKey } from '../../../src/cluster/hash-ranges.ts';
import { type CommandContext, command, defineMachine, query } from '../../../src/index.ts';
import { markDirty } from '../../../src/node/replica/turns.ts';
import { metaKeys } from '../../../src/node/shared/formats/meta.ts';
import { encodePayload } from '../../../src/node/shared/formats/payload.ts';
import {
  applicationEntries,
  sessionPayload,
} from '../../../src/node/shared/formats/session-entries.ts';
import { skipsCodec, skipsMax, withoutSkipped } from '../../../src/node/shared/formats/skips.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { EntryKind, LogEntry } from '../../../src/raft/types.ts';
import { skipEntry } from '../../../src/tools.ts';
import { memoryWal } from '../../../src/wal/memory.ts';
import { backedUp, restored } from '../../support/backups.ts';
import { nodeCluster, text } from '../../support/node-cluster.ts';
import { keyMachine, storeCluster } from '../../support/own-stores.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';
import { named, skip, skipEverywhere, stopOf } from '../../support/skipping.ts';

type State = Map<string, number>;

const byKey = { key: (key: string) => key };
const overflow = (): number => overflow() + 1;

function counters({ isBroken = true } = {}) {
  const add = (state: State, key: string): number => {
    state.set(key, (state.get(key) ?? 0) + 1);
    if (key === 'bad' && isBroken) overflow();
    return state.get(key) ?? 0;
  };
  return defineMachine({
    initial: (): State => new Map(),
    keyed: true,
    commands: {
      add: command(byKey, add),
      soon: command(byKey, (_state: State, key, { setTimer }: CommandContext) => {
        setTimer('t', { afterMs: 500 }, 'add', key);
      }),
    },
    queries: { count: query(byKey, (state: State, key) => state.get(key) ?? 0) },
  });
}

const ignore = (): void => {};

test('a skipped command leaves the others of its entry, and its repetition is told (slow)', async () => {
  const service = counters();
  await using cluster = nodeCluster({ settings: { stateMachine: service } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const on = (nodeId: string) => cluster.node(nodeId).service(service);
  await cluster.drive(on('a').add('x'));
  for (const key of ['x', 'bad', 'y']) on('a').add(key).catch(ignore);
  await skipEverywhere(cluster);
  assert.match(stopOf(cluster, 'a')?.message ?? '', /the command "add", entry 1:\d+:\d+; to skip/);
  assert.ok(stopOf(cluster, 'a')?.cause instanceof RangeError);
  for (const nodeId of cluster.nodeIds) {
    await cluster.restart(nodeId);
    const counts = Promise.all(['x', 'bad', 'y'].map((key) => on(nodeId).count(key)));
    assert.deepEqual(await cluster.drive(counts), [2, 0, 1]);
  }

  for (const seat of cluster.seats.values()) seat.observed.length = 0;
  on('a').add('bad', { idempotencyKey: 'k' }).catch(ignore);
  await skipEverywhere(cluster);
  const error = await cluster.driveFailure(on('b').add('bad', { idempotencyKey: 'k' }));
  assert.ok(isKommanderError(error, 'COMMAND_SKIPPED'));
  assert.equal(error.mayHaveCommitted, false);
});

test('only the entry at which a node has stopped can be skipped there', async () => {
  const service = counters();
  await using cluster = nodeCluster({ nodes: 1, settings: { stateMachine: service } });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').service(service).add('x'));
  await cluster.crash('a');
  await assert.rejects(skip(cluster, 'a', '1:2:1'), /has not stopped at any entry/);
  await cluster.driveFailure((await cluster.open('a')).service(service).add('bad'));
  const entry = await named(cluster, 'a');
  const [, index, term] = entry.split(':').map(Number) as [number, number, number];
  for (const wrong of [`1:${index - 1}:${term}`, `2:${index}:${term}`, `1:${index}:${term + 1}`])
    await assert.rejects(skip(cluster, 'a', wrong), new RegExp(`has stopped in .* ${entry}$`));
  await assert.rejects(skip(cluster, 'a', '42'), { code: 'INVALID_OPTION' });

  await cluster.open('a', { stateMachine: counters({ isBroken: false }) });
  await cluster.run(500);
  await cluster.crash('a');
  await assert.rejects(skip(cluster, 'a', entry), /has not stopped at any entry/);
});

test('a skipped timer is dropped, and the others of its entry fire (slow)', async () => {
  const service = counters();
  await using cluster = nodeCluster({ settings: { stateMachine: service } });
  await cluster.openAll();
  const on = (nodeId: string) => cluster.node(nodeId).service(service);
  await cluster.drive(Promise.all(['a', 'bad', 'c'].map((key) => on('a').soon(key))));
  await skipEverywhere(cluster);
  const { message } = must(cluster.nodeIds.map((id) => stopOf(cluster, id)).find(Boolean), 'stop');
  assert.match(message, /"add" of the timer "t" of the key "bad", entry 1:\d+:\d+:1;/);
  for (const nodeId of cluster.nodeIds) {
    const counts = Promise.all(['a', 'bad', 'c'].map((key) => on(nodeId).count(key)));
    assert.deepEqual(await cluster.drive(counts), [1, 0, 1]);
  }
});

test('a replica that was away or is new learns the skip before it gets the entry (slow)', async () => {
  const [service, mended] = [counters(), counters({ isBroken: false })];
  const settings = { stateMachine: service };
  await using cluster = nodeCluster({ nodes: 4, firstMembers: 3, settings });
  await cluster.openAll();
  await cluster.makeLeader('a');
  await cluster.drive(cluster.node('a').service(service).add('x'));
  await cluster.crash('c');
  cluster.node('a').service(service).add('bad').catch(ignore);
  await skipEverywhere(cluster);
  await cluster.open('c', { stateMachine: mended });
  await cluster.open('d', { stateMachine: mended, join: [cluster.seat('a').endpoint] });
  await cluster.drive(cluster.node('a').service(service).add('x'));
  await cluster.converge();
  for (const nodeId of ['c', 'd']) {
    const handle = cluster.node(nodeId).service(mended);
    assert.deepEqual(
      await cluster.drive(Promise.all([handle.count('x'), handle.count('bad')])),
      [2, 0],
    );
    assert.equal(cluster.seat(nodeId).observed.filter((e) => e.name === 'skip-decided').length, 1);
  }
});

for (const [broken, loser] of [
  ['a', 'a'],
  ['bc', 'a'],
] as const) {
  test(`if ${broken} skip what the others have applied, the minority stops (slow)`, async () => {
    const machine = (nodeId: string) => counters({ isBroken: broken.includes(nodeId) })();
    await using cluster = nodeCluster({ machine });
    await cluster.openAll();
    await cluster.makeLeader(broken === 'a' ? 'b' : 'a');
    const { type, data } = counters().encode({ name: 'add', input: 'bad' } as never);
    cluster.node('b').replicate(1, type, data).catch(ignore);
    await cluster.run(50);
    for (const nodeId of broken) await skip(cluster, nodeId, await named(cluster, nodeId));
    for (const nodeId of broken) await cluster.open(nodeId);
    await cluster.until(
      () => /unlike most voters/.test(stopOf(cluster, loser)?.message ?? ''),
      'stop',
    );
    await cluster.drive(cluster.node('b').read(1));
    assert.ok(cluster.seat('b').observed.some(({ name }) => name === 'skip-disputed'));
  });
}

test('the batch of a machine of bytes is taken apart, and feeds and backups follow', async (t) => {
  let seen: string[] = [];
  const machine = (): StateMachine => {
    seen = [];
    return {
      apply(entries) {
        for (const { type } of entries) seen.push(type);
        if (seen.includes('bad')) throw new Error('planted');
      },
    };
  };
  await using cluster = nodeCluster({ nodes: 1, machine });
  await cluster.openAll();
  await cluster.leader();
  const inputs = ['one', 'bad', 'two'].map((type) => ({ type, data: text('') }));
  const error = await cluster.driveFailure(cluster.node('a').replicate(1, inputs));
  assert.match(error.message, /one of the entries 2 to 4/);
  await cluster.run(500);
  await cluster.crash('a');
  cluster.seat('a').observed.length = 0;
  await cluster.open('a');
  assert.equal(await named(cluster, 'a'), '1:3:1');
  assert.equal(await skip(cluster, 'a', '1:3:1'), 'a command of the type "bad"');
  const node = await cluster.open('a');
  assert.deepEqual(seen, ['one', 'two']);
  const feed = node.entries(1)[Symbol.asyncIterator]();
  const types = [await cluster.drive(feed.next()), await cluster.drive(feed.next())];
  assert.deepEqual(
    types.map(({ value }) => value?.type),
    ['one', 'two'],
  );
  await feed.return?.();
  await cluster.leader();

  node.replicate(1, [inputs[1], inputs[2]] as typeof inputs, { idempotencyKey: 'k' }).catch(ignore);
  await cluster.run(100);
  await cluster.crash('a');
  cluster.seat('a').observed.length = 0;
  await cluster.open('a').catch(ignore);
  await skip(cluster, 'a', await named(cluster, 'a'));
  await cluster.open('a');
  const { directory } = await backedUp(t, cluster, 'a');
  await using _fresh = await restored(directory, { nodes: 1, machine });
  assert.deepEqual(seen, ['one', 'two', 'two']);
});

for (const half of ['first', 'second']) {
  test(`a split that fails for its ${half} half is given up, and its source keeps all keys (slow)`, async () => {
    const keys = Array.from({ length: 16 }, (_, at) => `key${at}`);
    let badKey: string | undefined;
    const service = defineMachine({
      initial: (): State => new Map(),
      commands: { set: command(byKey, (state: State, key) => void state.set(key, 1)) },
      queries: { has: query(byKey, (state: State, key) => state.has(key)) },
      split(state: State, has: (key: string) => boolean): State {
        if (badKey !== undefined && has(badKey)) throw new Error('planted');
        return new Map([...state].filter(([key]) => has(key)));
      },
      merge: (state: State, other: State) => {
        for (const [key, value] of other) state.set(key, value);
      },
    });
    await using cluster = nodeCluster({ settings: { stateMachine: service } });
    await cluster.openAll();
    const on = (nodeId: string) => cluster.node(nodeId).service(service);
    await cluster.drive(Promise.all(keys.map((key) => on('a').set(key))));
    const before = cluster.node('a').partitionMap().partitions;
    badKey = must(
      keys.find(
        (key) =>
          hashOfKey(key, cluster.node('a').partitionMap().keyRouting) < 2 ** 31 ===
          (half === 'first'),
      ),
      'a key',
    );
    cluster.node('a').splitPartition(1).catch(ignore);
    const waiting: Promise<unknown>[] = [];
    await skipEverywhere(cluster, (nodeId) => {
      for (const key of keys) waiting.push(on(nodeId).set(key), on(nodeId).has(key));
    });
    await cluster.drive(Promise.all(waiting));
    await cluster.until(() => cluster.node('a').partitionMap().changes.length === 0, 'given up');
    assert.deepEqual(cluster.node('a').partitionMap().partitions, before);
    for (const nodeId of cluster.nodeIds) {
      await cluster.restart(nodeId);
      const found = await cluster.drive(Promise.all(keys.map((key) => on(nodeId).has(key))));
      assert.ok(found.every(Boolean));
    }
    await cluster.drive(on('b').set('last'));
    await cluster.converge();

    await using fresh = nodeCluster({ nodes: 1, seed: 2, settings: { stateMachine: service } });
    await recoverInto(fresh, await storesOf(cluster, 'b'));
    const node = fresh.node('a');
    const hasAll = async (): Promise<boolean> => {
      const asked = [...keys, 'last'].map((key) => node.service(service).has(key));
      return (await fresh.drive(Promise.all(asked))).every(Boolean);
    };
    assert.ok(await hasAll());
    badKey = undefined;
    const { partitionId } = must(node.partitionMap().partitions[0], 'there is a partition');
    await fresh.drive(node.splitPartition(partitionId));
    assert.ok(await hasAll());
  });
}

test('writes that wait at the target of a split go to its source once a single node has given it up', async () => {
  await using cluster = storeCluster(
    { nodes: 1 },
    (store): StateMachine => ({
      ...keyMachine(store, true),
      // Meanwhile the partition map gives the keys to the target.
      async restoreRange() {
        await sleep(cluster.time, 100);
        throw new Error('planted');
      },
    }),
  );
  await cluster.openAll();
  cluster.node('a').splitPartition(1).catch(ignore);
  await skip(cluster, 'a', await named(cluster, 'a'));
  const node = await cluster.open('a');
  assert.equal(node.partitionMap().changes[0]?.phase, 'settling');
  // Any event, such as the end of a sync, can give the target a turn before a tick drops it.
  const { replicas } = must(cluster.seat('a').layers, 'the node is open');
  const target = must(replicas.partitions.get(2), 'the target has a replica');
  node.on('partitionsChanged', () => markDirty(replicas, target));
  const keys = Array.from({ length: 16 }, (_, at) => `key${at}`);
  await cluster.drive(Promise.all(keys.map((key) => node.route(key).replicate('put', key))));
  assert.deepEqual(node.partitionMap().changes, []);
  assert.deepEqual(cluster.store('a', 1).keys.toSorted(), keys.toSorted());
});

test('a node keeps a bounded number of skips', async () => {
  const skips = Array.from({ length: skipsMax }, (_, at) => ({
    partitionId: 1,
    index: at + 1,
    term: 1,
    what: 'it',
  }));
  const wal = memoryWal();
  await wal.open();
  await wal.write({
    writes: [],
    meta: new Map([[metaKeys.skips, encode(skipsCodec, skips)]]),
    sync: true,
  });
  await wal.close();
  assert.equal(await skipEntry({ wal, entry: '1:1:1' }), 'it');
  await assert.rejects(skipEntry({ wal, entry: '2:1:1' }), /1024 skips, the maximum/);
});

test('a command is skipped although the placeholder with its index was read earlier', () => {
  const id = { session: 's', sequence: 1, stamp: 1, fingerprint: 0 };
  const commands = ['one', 'bad', 'two'].map((type) => ({ type, data: text('') }));
  const bytes = encodePayload(sessionPayload({ kind: 'write', id, isBatch: true, commands }));
  const entry = new LogEntry(9, 2, EntryKind.normal, bytes, 0, bytes.byteLength);
  const left = (term: number): string[] =>
    withoutSkipped([{ partitionId: 1, index: 8, term, what: '' }], [], [entry])
      .flatMap((each) => applicationEntries(each))
      .map(({ index, type }) => `${index} ${type}`);
  assert.deepEqual(left(2), ['7 one', '9 two']);
  assert.deepEqual(left(1), ['7 one', '8 bad', '9 two']);
});
