// Replicas are compared at checkpoints, after writes and on demand; a difference is reported, and
// one call repairs it.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Bytes } from '../../../src/base/bytes.ts';
import { KommanderError } from '../../../src/base/errors.ts';
import { defineMachine } from '../../../src/index.ts';
import { differencesMax } from '../../../src/node/api/diagnosis/state-rules.ts';
import { comparisonDelayMs } from '../../../src/node/replica/divergence/schedule.ts';
import { samplingsMax, smallBytesMax } from '../../../src/node/replica/divergence/state-sample.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import {
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';

/** A machine of bytes that opts in. Tests change `words` behind its back. */
interface Words extends StateMachine {
  words: string[];
  digestCount: number;
}

function wordsMachine(): Words {
  const machine: Words = {
    words: [],
    digestCount: 0,
    apply: (entries) => entries.map(({ data }) => machine.words.push(Buffer.from(data).toString())),
    snapshot: () => utf8Bytes(JSON.stringify(machine.words)),
    async restore(data) {
      machine.words = JSON.parse(Buffer.from(await data.bytes()).toString()) as string[];
    },
    stateDigest() {
      machine.digestCount += 1;
      return utf8Bytes(JSON.stringify(machine.words));
    },
  };
  return machine;
}

/** Slow ticks, so that a minute is cheap. */
const slow = { tickMs: 250, electionTicks: 4 };

async function opened(options: NodeClusterOptions = {}) {
  const machines = new Map<string, Words>();
  const cluster = nodeCluster({
    machine(nodeId, partitionId) {
      const machine = wordsMachine();
      machines.set(`${nodeId}${partitionId}`, machine);
      return machine;
    },
    ...options,
  });
  await cluster.openAll();
  await cluster.makeLeader('a');
  const machineOf = (nodeId: string, partitionId = 1): Words =>
    machines.get(`${nodeId}${partitionId}`) as Words;
  const write = async (word: string, partitionId = 1): Promise<number> => {
    const writing = cluster.node('a').replicate(partitionId, 'word', text(word));
    const { index } = await cluster.drive(writing);
    await cluster.converge(partitionId);
    return index;
  };
  return Object.assign(cluster, { machineOf, write });
}

function logged(cluster: NodeCluster, name: string): string[] {
  return cluster.nodeIds.flatMap((nodeId) =>
    cluster.seat(nodeId).observed.flatMap((event) => (event.name === name ? nodeId : [])),
  );
}

async function causes(cluster: NodeCluster, nodeId = 'a'): Promise<string[]> {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  return findings.map(({ cause }) => cause);
}

function metric(cluster: NodeCluster, nodeId: string, name: string): number[] | undefined {
  const metrics = cluster.node(nodeId).metrics();
  return metrics.find((each) => each.name === name)?.points.map(({ value }) => value);
}

test('verify finds equal replicas equal, from any node, and writes nothing', async () => {
  await using cluster = await opened();
  const index = await cluster.write('one');
  assert.deepEqual(await cluster.drive(cluster.node('c').verify()), {
    outcome: 'equal',
    partitions: [
      {
        ...{ partitionId: 1, index, groups: [['a', 'b', 'c']], agreedIndex: undefined },
        ...{ path: undefined, outcome: 'equal', skipped: [] },
      },
    ],
  });
  assert.equal(cluster.node('a').status().partitions[1]?.lastIndex, index);
});

test('a difference is logged once on every replica, counted, and explained with the last agreement', async () => {
  await using cluster = await opened();
  const agreedIndex = await cluster.write('one');
  await cluster.drive(cluster.node('a').verify(1));
  cluster.machineOf('b').words.push('stray');
  const index = await cluster.write('two');
  for (let count = 0; count < 2; count++) {
    const { outcome, partitions } = await cluster.drive(cluster.node('a').verify(1));
    assert.equal(outcome, 'different');
    assert.deepEqual(partitions[0]?.groups, [['a', 'c'], ['b']]);
  }
  assert.deepEqual(logged(cluster, 'replicas-differ'), ['a', 'b', 'c']);
  assert.deepEqual(metric(cluster, 'c', 'kommander.comparisons'), [1, 2]);
  assert.deepEqual(metric(cluster, 'c', 'kommander.differing_replicas'), [1]);
  const { findings } = await cluster.drive(cluster.node('c').explain());
  assert.equal(findings.length, 1);
  const [{ cause, nodeId, partitionIds, evidence, nextStep }] = findings as [(typeof findings)[0]];
  assert.deepEqual([cause, nodeId, partitionIds], ['replicas-differ', 'b', [1]]);
  assert.equal(
    evidence[0],
    `at index ${index} they had 2 different states; they last agreed at index ${agreedIndex}`,
  );
  assert.match(nextStep, /kommander rebuild 1 --node b --from a/);
  assert.deepEqual(cluster.machineOf('b').words, ['one', 'stray', 'two'], 'nothing is overwritten');
});

test('every checkpoint compares the replicas, with one digest on each', async () => {
  await using cluster = await opened();
  await cluster.write('one');
  cluster.machineOf('c').words.push('stray');
  await cluster.drive(cluster.node('b').checkpoint(1));
  await cluster.until(() => logged(cluster, 'replicas-differ').length === 3, 'all know', 1_000);
  assert.deepEqual(
    cluster.nodeIds.map((nodeId) => cluster.machineOf(nodeId).digestCount),
    [1, 1, 1],
  );
});

test('a small state is compared within a minute of a write, and not again while it is idle (slow)', async () => {
  await using cluster = await opened({ settings: slow });
  await cluster.write('one');
  cluster.machineOf('c').words.push('stray');
  await cluster.run(60_000);
  assert.deepEqual(logged(cluster, 'replicas-differ'), ['a', 'b', 'c']);
  await cluster.run(120_000);
  assert.equal(cluster.machineOf('a').digestCount, 1);
});

test('a follower that comes back from a restart with another state asks for a comparison (slow)', async () => {
  await using cluster = await opened({ settings: slow });
  await cluster.write('one');
  await cluster.run(60_000);
  await cluster.restart('c');
  cluster.machineOf('c').words.push('stray');
  await cluster.run(60_000);
  assert.deepEqual(logged(cluster, 'replicas-differ'), ['a', 'b', 'c']);
});

test('a large state is compared only at checkpoints and on demand (slow)', async () => {
  await using cluster = await opened({ settings: slow });
  for (const nodeId of cluster.nodeIds)
    cluster.machineOf(nodeId).words.push(nodeId.repeat(smallBytesMax));
  for (let count = 0; count < 2; count++) {
    await cluster.write('one');
    await cluster.run(3 * comparisonDelayMs);
  }
  assert.equal(cluster.machineOf('b').digestCount, 1, 'the first attempt has shown the size');
  assert.deepEqual(logged(cluster, 'replicas-differ'), []);
  assert.equal((await cluster.drive(cluster.node('a').verify())).outcome, 'different');
});

test('compareReplicas: false leaves only verify (slow)', async () => {
  await using cluster = await opened({ settings: { ...slow, compareReplicas: false } });
  await cluster.write('one');
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(60_000);
  assert.equal(cluster.machineOf('a').digestCount, 0);
  assert.equal((await cluster.drive(cluster.node('a').verify())).outcome, 'equal');
});

test('replicas that are written without a pause are compared at one index (slow)', async () => {
  await using cluster = await opened();
  let isWriting = true;
  const writers = cluster.nodeIds.map(async (nodeId) => {
    const node = cluster.node(nodeId);
    while (isWriting) {
      const batch = [1, 2, 3].map(() => ({ type: 'word', data: text(nodeId) }));
      await node.replicate(1, batch, { retry: nodeId === 'b' });
      await new Promise<void>((resolve) => cluster.time.setTimer(1, resolve));
    }
  });
  for (let count = 0; count < 20; count++) {
    await cluster.run(count % 3);
    assert.equal((await cluster.drive(cluster.node('b').verify(1))).outcome, 'equal');
  }
  isWriting = false;
  await cluster.drive(Promise.all(writers));
});

test('more comparisons at once than a replica keeps raise no alarm', async () => {
  await using cluster = await opened();
  await cluster.write('one');
  const calls = Array.from({ length: 2 * samplingsMax }, () => cluster.node('a').verify(1));
  const outcomes = (await cluster.drive(Promise.all(calls))).map(({ outcome }) => outcome);
  assert.ok(outcomes.includes('equal') && !outcomes.includes('different'), outcomes.join());
});

test('a replica that is down or stuck is named, and a difference outlasts its silence (slow)', async () => {
  await using cluster = await opened();
  await cluster.write('one');
  cluster.machineOf('c').words.push('stray');
  await cluster.drive(cluster.node('a').verify(1));
  cluster.machineOf('c').stateDigest = () => new Promise(() => {});
  const stuck = await cluster.drive(cluster.node('b').verify(1, { timeoutMs: 1_000 }));
  assert.equal(stuck.outcome, 'incomplete');
  assert.deepEqual(stuck.partitions[0]?.skipped, [
    { nodeId: 'c', reason: 'it did not reach the index and compute its digest in time' },
  ]);
  await cluster.crash('c');
  await cluster.run(300);
  const { partitions } = await cluster.drive(cluster.node('b').verify(1));
  assert.deepEqual(partitions[0]?.skipped, [
    { nodeId: 'c', reason: 'there is no contact with it' },
  ]);
  assert.ok((await causes(cluster)).includes('replicas-differ'));
});

test('a digest that fails is a finding, and the replica goes on', async () => {
  await using cluster = await opened();
  const sound = { ...cluster.machineOf('b') };
  cluster.machineOf('b').stateDigest = () => assert.fail('no digest today');
  assert.equal((await cluster.drive(cluster.node('a').verify())).outcome, 'incomplete');
  await cluster.write('one');
  assert.deepEqual(await causes(cluster), ['digest-failed']);
  Object.assign(cluster.machineOf('b'), sound);
  assert.equal((await cluster.drive(cluster.node('a').verify())).outcome, 'equal');
  assert.deepEqual(await causes(cluster), []);
});

test('a digest that lacks room on the disk is not blamed on the state', async () => {
  await using cluster = await opened();
  cluster.machineOf('b').stateDigest = () => {
    throw new KommanderError('the database has no room', { code: 'DISK_FULL' });
  };
  const { outcome, partitions } = await cluster.drive(cluster.node('a').verify(1));
  assert.equal(outcome, 'incomplete');
  assert.deepEqual(partitions[0]?.skipped, [{ nodeId: 'b', reason: 'the database has no room' }]);
  assert.deepEqual(await causes(cluster), []);
});

const orders = defineMachine({
  initial: () => ({ orders: new Map<string, { seats: number[] }>() }),
  apply: (state, name: string) => void state.orders.set(name, { seats: [3, 1, 2] }),
  split: (state, keeps) => ({ orders: new Map([...state.orders].filter(([name]) => keeps(name))) }),
  merge(state, other) {
    for (const [name, order] of other.orders) state.orders.set(name, order);
  },
});

test('typed states stay equal through a split, a merge and restarts, and an unguarded sort is found with its path (slow)', async () => {
  const machines = new Map<string, ReturnType<typeof orders>>();
  const machine = (nodeId: string, partitionId: number): StateMachine => {
    const made = orders();
    machines.set(`${nodeId} ${partitionId}`, made);
    return made;
  };
  await using cluster = nodeCluster({ machine });
  await cluster.openAll();
  const names = Array.from({ length: 1_000 }, (_, count) => `order ${count}`);
  const verified = () => cluster.drive(cluster.node('a').verify());
  await cluster.drive(cluster.node('a').partition(1, orders).replicateAll(names, { retry: true }));
  await cluster.drive(cluster.node('a').splitPartition(1));
  await cluster.restart('b');
  await cluster.run(500);
  assert.equal((await verified()).outcome, 'equal');
  await cluster.drive(cluster.node('a').mergePartitions(1, 2));
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.restart('c');
  await cluster.run(500);
  assert.equal((await verified()).outcome, 'equal');
  assert.deepEqual(logged(cluster, 'replicas-differ'), []);

  machines
    .get('b 1')
    ?.state.orders.get('order 777')
    ?.seats.sort((one, other) => one - other);
  const [{ groups, path } = assert.fail()] = (await verified()).partitions;
  assert.deepEqual([groups, path], [[['a', 'c'], ['b']], '$.orders.get("order 777").seats[0]']);
});

test('a replica that gives no digest at present is left out, without an alarm', async () => {
  await using cluster = await opened();
  cluster.machineOf('b').stateDigest = () => undefined;
  const [{ outcome, groups } = assert.fail()] = (await cluster.drive(cluster.node('a').verify()))
    .partitions;
  assert.deepEqual([outcome, groups], ['incomplete', [['a', 'c']]]);
  assert.deepEqual(await causes(cluster), []);
});

test('a large typed state is not read to its end after a write (slow)', async () => {
  await using cluster = nodeCluster({ nodes: 1, machine: () => orders(), settings: slow });
  await cluster.openAll();
  const shop = cluster.node('a').partition(1, orders);
  const sizeAfter = async (names: readonly string[]): Promise<number | undefined> => {
    for (const name of names) await cluster.drive(shop.replicate(name));
    await cluster.run(60_000);
    return cluster.node('a').status().partitions[1]?.stateBytes;
  };
  const smallBytes = await sizeAfter(['x'.repeat(1_000)]);
  assert.ok(smallBytes !== undefined && smallBytes > 1_000, 'a small state is measured');
  assert.equal(
    await sizeAfter(['a', 'b', 'c', 'd', 'e'].map((letter) => letter.repeat(1_000_000))),
    smallBytes,
  );
});

test('a machine without stateDigest is not compared', async () => {
  await using cluster = nodeCluster();
  await cluster.openAll();
  assert.equal((await cluster.drive(cluster.node('a').verify())).outcome, 'notOffered');
});

test('one mistake in many partitions makes few findings', async () => {
  await using cluster = await opened({ partitions: differencesMax + 3 });
  for (let id = 1; id <= differencesMax + 3; id++) cluster.machineOf('b', id).words.push('stray');
  await cluster.drive(cluster.node('a').verify());
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.deepEqual(
    findings.map(({ partitionCount }) => partitionCount),
    [...Array<number>(differencesMax).fill(1), 3],
  );
});

for (const nodeId of ['a', 'b']) {
  test(`a rebuilt ${nodeId === 'a' ? 'leader' : 'follower'} has the trusted state, also after a crash, while writes go on`, async () => {
    await using cluster = await opened();
    await cluster.write('one');
    cluster.machineOf(nodeId).words.push('stray');
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.until(() => logged(cluster, 'replicas-differ').length === 3, 'all know');
    const writing = (async () => {
      for (let count = 0; count < 30; count++) {
        await cluster.node('c').replicate(1, 'word', text(`${count}`), { retry: true });
        await new Promise<void>((resolve) => cluster.time.setTimer(1, resolve));
      }
    })();
    const { outcome } = await cluster.drive(cluster.node('c').rebuild(1, { nodeId, from: 'c' }));
    assert.equal(outcome, 'equal');
    assert.deepEqual(await causes(cluster), []);
    await cluster.drive(writing);
    await cluster.restart(nodeId);
    await cluster.converge();
    const expected = ['one', ...Array.from({ length: 30 }, (_, count) => `${count}`)];
    assert.deepEqual(cluster.machineOf(nodeId).words, expected);
  });
}

test('an idle replica is rebuilt at the index of its own checkpoint, from a minority too', async () => {
  await using cluster = await opened();
  await cluster.write('one');
  cluster.machineOf('c').words.push('trusted');
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.converge();
  const first = await cluster.drive(cluster.node('a').rebuild(1, { nodeId: 'b', from: 'c' }));
  assert.deepEqual(first.groups, [['b', 'c'], ['a']]);
  await cluster.restart('b');
  assert.deepEqual(cluster.machineOf('b').words, ['one', 'trusted']);
});

test('a rebuild copies a change that the idle trusted replica has had since its checkpoint', async () => {
  await using cluster = await opened();
  await cluster.write('one');
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(100);
  cluster.machineOf('c').words.push('trusted');
  await cluster.drive(cluster.node('a').rebuild(1, { nodeId: 'b', from: 'c' }));
  assert.deepEqual(cluster.machineOf('b').words, ['one', 'trusted']);
});

test('a rebuild that cannot be done says why, changes nothing, and lets the replica go on (slow)', async () => {
  await using cluster = await opened();
  await cluster.write('one');
  cluster.machineOf('b').words.push('stray');
  const codeOf = async (partitionId: number, options: object): Promise<string | undefined> =>
    (await cluster.driveFailure(cluster.node('a').rebuild(partitionId, options as never))).code;
  assert.equal(await codeOf(1, { nodeId: 'b' }), 'INVALID_ARGUMENT');
  assert.equal(await codeOf(1, { nodeId: 'b', from: 'b' }), 'INVALID_ARGUMENT');
  assert.equal(await codeOf(0, { nodeId: 'b', from: 'a' }), 'INVALID_ARGUMENT');
  assert.equal(await codeOf(1, { nodeId: 'b', from: 'x' }), 'UNKNOWN_NODE');
  assert.equal(await codeOf(9, { nodeId: 'b', from: 'a' }), 'UNKNOWN_PARTITION');
  await cluster.crash('c');
  assert.equal(await codeOf(1, { nodeId: 'b', from: 'c' }), 'PEER_UNAVAILABLE');
  await cluster.write('two');
  assert.deepEqual(cluster.machineOf('b').words, ['one', 'stray', 'two']);
});
