// A node that hears its leader but cannot store or apply: it never looks current, and takes nothing
// that it cannot hand over.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { utf8Text } from '../../../src/base/bytes.ts';
import { UntypedKommanderError } from '../../../src/base/errors.ts';
import { verdictLimits } from '../../../src/node/replica/lag/lag-verdict.ts';
import type { ReadOptions } from '../../../src/node/shared/api/calls.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { newContext } from '../../../src/recipes/calls/context.ts';
import { waitFor } from '../../../src/recipes/calls/state-waits.ts';
import { openRecipes, recipeMachine } from '../../../src/recipes/index.ts';
import { linkOf } from '../../../src/recipes/node/partition.ts';
import { queueOf } from '../../../src/recipes/queues/queue.ts';
import { virtualClock } from '../../../src/testing/virtual-clock.ts';
import { journal } from '../../support/journal.ts';
import {
  codeOf,
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  nodeCluster,
  text,
} from '../../support/node-cluster.ts';
import { sized } from '../../support/test-size.ts';
import { changesIn, watchCluster } from '../../support/watch-cluster.ts';

interface Ward extends NodeCluster {
  /**
   * What `apply` and `restore` of a node wait for, by node, or by node and partition as in `a1`.
   */
  readonly delays: Map<string, () => Promise<void>>;
  /** @returns what ends it */
  hang(place: string): () => void;
  write(value: string, nodeId?: string, partitionId?: number): Promise<unknown>;
  /** The nodes that want no clients. */
  unready(): string;
}

/** Node a leads. A query is answered with the last entry. */
async function ward(options: NodeClusterOptions = {}): Promise<Ward> {
  const delays: Ward['delays'] = new Map();
  const machine = (nodeId: string, partitionId: number): StateMachine => {
    const inner = journal();
    const after = <Result>(work: () => Result) =>
      (delays.get(nodeId) ?? delays.get(nodeId + partitionId))?.().then(work) ?? work();
    return {
      apply: (entries) => after(() => inner.apply(entries)) as never,
      restore: async (data) => await after(() => inner.restore(data)),
      snapshot: inner.snapshot,
      query: () => text(inner.entries.at(-1)?.text ?? ''),
    };
  };
  const cluster = nodeCluster({ machine, ...options });
  await cluster.openAll();
  await cluster.makeLeader('a');
  return {
    ...cluster,
    delays,
    hang(place) {
      const { promise, resolve } = Promise.withResolvers<void>();
      delays.set(place, () => promise);
      return () => {
        if (delays.delete(place)) resolve();
      };
    },
    write: (value, nodeId = 'b', partitionId = 1) =>
      cluster.drive(cluster.node(nodeId).replicate(partitionId, 't', text(value), { retry: true })),
    unready: () => cluster.nodeIds.filter((id) => cluster.node(id).status().lagging).join(''),
  };
}

const isLagging = (cluster: NodeCluster, nodeId: string) =>
  cluster.node(nodeId).status().partitions[1]?.lagging;

async function lastOf(cluster: NodeCluster, nodeId: string, options?: ReadOptions) {
  return utf8Text((await cluster.drive(cluster.node(nodeId).query(1, text(''), options))).answer);
}

/** Each returns its cure. */
const diskTroubles: Record<string, (cluster: NodeCluster, nodeId: string) => () => void> = {
  'a full disk'(cluster, nodeId) {
    const { disk } = cluster.seat(nodeId);
    disk.fill();
    return () => disk.makeRoom();
  },
  'a disk that hangs'(cluster, nodeId) {
    const { disk } = cluster.seat(nodeId);
    disk.hold();
    return () => disk.release();
  },
};
const troubles: Record<string, (cluster: Ward, nodeId: string) => () => void> = {
  ...diskTroubles,
  'an apply that hangs': (cluster, nodeId) => cluster.hang(nodeId),
};
const consistencies: readonly ReadOptions[] = [
  { consistency: 'linearizable' },
  { consistency: 'lease' },
  { consistency: 'bounded', maxStalenessMs: 100 },
  { consistency: 'local' },
];

const quickRoles = ['follower', 'learner', 'leader'];
for (const [trouble, begin] of Object.entries(troubles)) {
  for (const role of sized([quickRoles.shift()], ['follower', 'learner', 'leader'])) {
    test(`a ${role} with ${trouble} uses its peers or fails in time, and recovers (slow)`, async () => {
      await using cluster = await ward();
      const sick = role === 'leader' ? 'a' : 'c';
      const node = cluster.node(sick);
      if (role === 'learner') await cluster.drive(cluster.node('a').setMembers({ c: 'learner' }));
      const next = node.entries(1).next();
      // The partition falls asleep.
      await cluster.run(2 * electionMs);
      const cure = begin(cluster, sick);
      await cluster.write('one');
      assert.equal(await lastOf(cluster, sick), 'one');
      assert.equal(
        utf8Text(must((await cluster.drive(next, electionMs)).value ?? undefined, 'an entry').data),
        'one',
      );
      await cluster.until(() => cluster.unready() === sick, 'it is unready', 3 * electionMs);
      assert.equal(node.isLeader(1), false);

      await cluster.write('two', sick);
      for (const options of consistencies) {
        assert.equal(await lastOf(cluster, sick, options), 'two');
        const error = await cluster.driveFailure(node.read(1, { ...options, timeoutMs: 20 }));
        assert.equal(error.code, 'READ_TIMEOUT');
      }
      assert.equal(await lastOf(cluster, sick, { consistency: 'local', forward: false }), '');
      const plain = await cluster.driveFailure(
        node.replicate(1, 't', text('three'), { timeoutMs: 20 }),
      );
      assert.match(plain.message, /took the write lags.*may still commit/);

      cure();
      await cluster.until(
        () => cluster.unready() === '' && !isLagging(cluster, sick),
        'it is well',
        5 * electionMs,
      );
      assert.equal(await lastOf(cluster, sick, { consistency: 'local', forward: false }), 'three');
      const names = cluster
        .seat(sick)
        .observed.filter(({ fields }) => fields.partitionId === 1)
        .map(({ name }) => name);
      assert.deepEqual(
        names.filter((name) => name.startsWith('replica-')),
        ['replica-lagging', 'replica-caught-up'],
      );
    });
  }
}

test('a replica that lags answers local reads, and local queries when it is cut off', async () => {
  await using cluster = await ward();
  cluster.seat('c').disk.fill();
  await cluster.write('one');
  await cluster.until(() => isLagging(cluster, 'c') === true, 'it lags');
  await cluster.drive(cluster.node('c').read(1, { consistency: 'local' }), 1);
  cluster.isolate(['c'], 'cut');
  await cluster.run(2 * electionMs);
  assert.equal(await lastOf(cluster, 'c', { consistency: 'local' }), '');
});

test('a retried write waits for a leader with a full disk to hand over, but not when all are full (slow)', async () => {
  await using cluster = await ward();
  const write = () => cluster.node('b').replicate(1, 't', text('x'), { retry: true });
  await cluster.drive(write());
  cluster.seat('a').disk.fill();
  await cluster.drive(write());
  assert.equal(cluster.node('a').isLeader(1), true);
  await cluster.drive(write());
  assert.equal(cluster.node('a').isLeader(1), false);

  for (const nodeId of 'bc') cluster.seat(nodeId).disk.fill();
  await cluster.driveFailure(cluster.node('b').replicate(1, 't', text('x'), { timeoutMs: 20 }));
  assert.equal((await cluster.driveFailure(write(), 7 * electionMs)).code, 'DISK_FULL');
});

test('a leader whose apply hangs does not keep a node without a replica waiting', async () => {
  await using cluster = await ward();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await cluster.run(electionMs);
  cluster.hang('a');
  const writing = cluster.node('c').route('k').replicate('t', text('one'));
  assert.equal((await cluster.driveFailure(writing, 4 * electionMs)).code, 'PROPOSAL_TIMEOUT');
  assert.equal(await lastOf(cluster, 'c'), 'one');
});

test('a replica whose restore takes long lags, and its queries go to the leader (slow)', async () => {
  await using cluster = await ward();
  cluster.isolate(['c'], 'cut');
  await cluster.write('one');
  await cluster.run(2 * electionMs);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.run(2 * electionMs);
  cluster.hang('c');
  cluster.network.heal();
  await cluster.until(() => cluster.unready() === 'c', 'it is unready', 10 * electionMs);
  assert.equal(await lastOf(cluster, 'c', { consistency: 'local' }), 'one');
});

/** Writes to each partition in every election timeout. */
async function load(cluster: Ward, elections: number, look: () => void): Promise<void> {
  for (let count = 0; count < 2 * elections; count++) {
    for (const partitionId of cluster.node('a').partitionIds().slice(1))
      cluster.node('a').replicate(partitionId, 't', text('x')).catch(codeOf);
    await cluster.run(electionMs / 2);
    look();
  }
}

const taking = (cluster: Ward, ms: number) => () =>
  new Promise<void>((resolve) => cluster.time.setTimer(ms, resolve));

test('load that slows all replicas alike makes none of them lag (slow)', async () => {
  await using cluster = await ward();
  for (const nodeId of cluster.nodeIds) cluster.delays.set(nodeId, taking(cluster, 4 * electionMs));
  await load(cluster, 10, () => assert.ok(cluster.nodeIds.every((id) => !isLagging(cluster, id))));
  assert.equal(await cluster.leader(), 'a');
});

test('nodes that each lag in another partition all stay ready (slow)', async () => {
  await using cluster = await ward({ partitions: 3 });
  await load(cluster, 1, () => {});
  for (const place of ['a2', 'b3', 'c1']) cluster.hang(place);
  await load(cluster, 10, () => assert.notEqual(cluster.unready(), 'abc'));
  assert.ok(isLagging(cluster, 'c'));
  assert.equal(cluster.unready(), '');
});

test('a replica that is far behind but moves makes its node unready only after a while (slow)', async () => {
  await using cluster = await ward();
  cluster.seat('c').disk.latencyMs = 0.9 * electionMs;
  cluster.delays.set('c', taking(cluster, 0.9 * electionMs));
  let laggingCount = 0;
  await load(cluster, 2 * verdictLimits.lastingVerdicts, () => {
    if (isLagging(cluster, 'c') && cluster.unready() === '') laggingCount += 1;
  });
  assert.ok(laggingCount >= 2 * verdictLimits.lastingVerdicts, String(laggingCount));
  assert.equal(cluster.unready(), 'c');
});

test('nodes whose disks are all full stay ready, since they serve reads (slow)', async () => {
  await using cluster = await ward();
  for (const { disk } of cluster.seats.values()) disk.fill();
  await load(cluster, 8, () => {});
  assert.equal(cluster.unready(), '');
});

test('a follower with a full disk notices that it has lost its leader (slow)', async () => {
  await using cluster = await ward();
  cluster.seat('c').disk.fill();
  await cluster.write('one');
  cluster.isolate(['c']);
  await cluster.run(6 * electionMs);
  assert.equal(cluster.node('c').leaderOf(1), undefined);
  const feed = cluster.node('c').entries(1, { timeoutMs: electionMs });
  assert.equal((await cluster.driveFailure(feed.next())).code, 'NO_LEADER');
});

test('a feed whose own disk does not answer reads uses a peer, and waits for the disk without one', async () => {
  await using cluster = await ward();
  await cluster.write('one');
  await cluster.run(3 * electionMs);
  const node = await cluster.restart('c');
  await cluster.converge();
  cluster.seat('c').disk.holdReads();
  const first = (timeoutMs: number) => node.entries(1, { timeoutMs }).next();
  assert.equal((await cluster.drive(first(1_000), 2 * electionMs)).value?.type, 't');
  cluster.isolate(['c'], 'cut');
  await cluster.run(electionMs);
  assert.equal((await cluster.driveFailure(first(electionMs))).code, 'NO_LEADER');
  const patient = first(1_000);
  await cluster.run(3 * electionMs);
  cluster.seat('c').disk.release();
  assert.equal((await cluster.drive(patient)).value?.type, 't');
});

test('a wait of the recipes ends when its replica stops for want of memory', async () => {
  const error = new UntypedKommanderError('no room', { code: 'MEMORY_FULL' });
  const node = { status: () => ({ partitions: [{ stopped: error.message }] }) };
  const link = linkOf(node as never, {} as never, virtualClock());
  const context = newContext(link, new AbortController().signal);
  await assert.rejects(
    waitFor(context, {}, () => Promise.reject(error)),
    error,
  );
});

test('after a take whose answer is lost, the next one waits for a current state', async () => {
  const asked: unknown[] = [];
  const answers = [
    new UntypedKommanderError('late', { code: 'PROPOSAL_TIMEOUT' }),
    new UntypedKommanderError('the end', { code: 'NODE_CLOSED' }),
  ];
  const partition = {
    async query(_name: string, _call: unknown, { consistency }: ReadOptions) {
      asked.push(consistency);
      return { ready: 1 };
    },
    replicate: () => Promise.reject(must(answers.shift(), 'an answer is left')),
  };
  const clock = virtualClock();
  const link = linkOf({ nodeId: 'a' } as never, partition as never, clock);
  const context = newContext(link, new AbortController().signal);
  await Promise.all([assert.rejects(queueOf(context, 'q').take(), /the end/), clock.run(200)]);
  assert.deepEqual(asked, ['local', 'linearizable']);
});

for (const [trouble, begin] of Object.entries(diskTroubles).slice(0, sized(1, 2))) {
  test(`a watch at a node with ${trouble} goes on, also over a split (slow)`, async () => {
    await using cluster = await watchCluster();
    await cluster.makeLeader('a');
    await cluster.makeLeader('a', 0);
    const reader = (await cluster.watch('c')).flow();
    begin(cluster, 'c');
    await cluster.writeAll(['k', 'l', 'm', 'n'], 'one');
    await cluster.run(4 * electionMs);
    assert.deepEqual(changesIn(reader.events), changesIn(cluster.written));
    await cluster.drive(cluster.node('a').splitPartition(1));
    await cluster.writeAll(['k', 'l', 'm', 'n'], 'two');
    await cluster.run(6 * electionMs);
    assert.deepEqual(changesIn(reader.events), changesIn(cluster.written));
  });

  test(`recipes work at a node with ${trouble}, from the call that meets it first (slow)`, async () => {
    await using cluster = await ward({ settings: { stateMachine: recipeMachine } });
    const [a, c] = [recipesOf(cluster, 'a'), recipesOf(cluster, 'c')];
    const held = await cluster.drive(c.lock('l', { leaseMs: 1_200 }).acquire());
    const change = c.map('m').watch().next();
    await cluster.drive(a.queue('q').push('mail'));
    await cluster.run(electionMs);
    begin(cluster, 'c');
    const job = await cluster.drive(c.queue('q').take());
    assert.equal(job.attempt, 1);
    await cluster.drive(job.done());
    assert.equal(await cluster.drive(c.sequence('s').next()), 1);
    await cluster.drive(a.map('m').set('key', 'new'));
    assert.equal((await cluster.drive(change)).value?.value, 'new');
    await cluster.run(1_200);
    assert.ok(held.isHeld());
    await cluster.drive(held.release());
    assert.ok(await cluster.drive(a.lock('l').tryAcquire()));
  });
}

function recipesOf(cluster: NodeCluster, nodeId: string) {
  return openRecipes(cluster.node(nodeId), { clock: must(cluster.seat(nodeId).clock, 'it runs') });
}

test('a lease is not held after a suspend, and its signal follows without the cluster (slow)', async () => {
  await using cluster = await ward({ settings: { stateMachine: recipeMachine } });
  const c = recipesOf(cluster, 'c');
  const acquire = (name: string) => cluster.drive(c.lock(name, { leaseMs: 1_200 }).acquire());
  const [asked, unasked] = [await acquire('one'), await acquire('two')];
  const clock = must(cluster.seat('c').clock, 'it runs');
  cluster.isolate(['c']);
  clock.pause({ isSuspended: true });
  await cluster.run(1_200);
  clock.resume();
  assert.equal(asked.isHeld(), false);
  await cluster.run(450);
  assert.equal(codeOf(unasked.signal.reason), 'LEASE_LOST');
});
