// Lease reads and bounded reads: when they need no other node, and everything that must end that.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { promiseMsMax } from '../../../src/node/replica/reads/promises.ts';
import type { ReadOptions } from '../../../src/node/shared/api/calls.ts';
import { isolateAtChange } from '../../support/changing-cluster.ts';
import { counterCluster } from '../../support/counter-cluster.ts';
import {
  electionMs,
  type NodeCluster,
  type NodeClusterOptions,
  text,
} from '../../support/node-cluster.ts';
import { talking } from '../../support/quiet-cluster.ts';

const lease = { consistency: 'lease' } as const;
const bounded = { consistency: 'bounded', maxStalenessMs: 1_000 } as const;
const promiseMs = electionMs / 2;

/** "a" leads. */
async function led(options: NodeClusterOptions = {}): Promise<NodeCluster> {
  const cluster = await counterCluster(options);
  await cluster.makeLeader('a');
  await cluster.converge();
  return cluster;
}

/**
 * The first request makes the voters store the length of their promises. The second one is granted
 * now.
 */
async function askForLease(cluster: NodeCluster, pauseMs = promiseMs): Promise<void> {
  await cluster.drive(cluster.node('a').read(1, lease));
  await cluster.run(pauseMs);
  await cluster.drive(cluster.node('a').read(1, lease));
}

async function leased(options?: NodeClusterOptions, pauseMs?: number): Promise<NodeCluster> {
  const cluster = await led(options);
  await askForLease(cluster, pauseMs);
  assert.ok(await isAtOnce(cluster));
  return cluster;
}

/** Whether a read succeeds before its node has had a turn. */
async function isAtOnce(
  cluster: NodeCluster,
  options: ReadOptions = lease,
  nodeId = 'a',
): Promise<boolean> {
  const aborter = new AbortController();
  const read = cluster.node(nodeId).read(1, { ...options, signal: aborter.signal });
  aborter.abort();
  return read.then(
    () => true,
    () => false,
  );
}

/** Collects the topics of the calls except gossip, and `round` for each question to the quorum. */
function requestsOf(cluster: NodeCluster): string[] {
  const requests: string[] = [];
  cluster.network.dropWhen(({ frame }) => {
    for (const item of frame.items) {
      if (item.kind === 'call' && item.topic !== 'news') requests.push(item.topic);
      if (item.kind === 'raft' && item.message.type === 'heartbeat' && item.message.readRound)
        requests.push('round');
    }
    return false;
  });
  return requests;
}

async function msUntilSuccessor(cluster: NodeCluster): Promise<number> {
  const startMs = cluster.time.monotonicMs();
  await cluster.until(() => ['b', 'c'].some((id) => cluster.node(id).isLeader(1)), 'another leads');
  return cluster.time.monotonicMs() - startMs;
}

test('reads renew a lease ahead, a few times per lease, and its partition sleeps meanwhile', async () => {
  await using cluster = await leased();
  const requests = requestsOf(cluster);
  for (let ms = 0; ms < 4 * promiseMs; ms += 2) {
    await cluster.run(2);
    assert.ok(await isAtOnce(cluster));
  }
  assert.deepEqual(new Set(requests), new Set(['lease-promise']));
  assert.ok(requests.length <= 2 * 3 * 4);
  assert.deepEqual(await talking(cluster, 20), []);
});

test('a lease ends a tenth before the promises, and nobody is elected before those end', async () => {
  await using cluster = await leased();
  cluster.isolate(['a'], 'cut');
  for (const nodeId of ['b', 'c']) cluster.node(nodeId).forgetLeader(1);
  await cluster.run(0.9 * promiseMs);
  assert.ok(await isAtOnce(cluster));
  await cluster.run(1);
  assert.ok(!(await isAtOnce(cluster)));
  assert.ok((await msUntilSuccessor(cluster)) >= 0.1 * promiseMs - 1);
});

test('a dead leader is replaced soon after the promises end', async () => {
  await using cluster = await leased();
  await cluster.crash('a');
  const outageMs = await msUntilSuccessor(cluster);
  assert.ok(outageMs >= promiseMs && outageMs < electionMs, `${outageMs}`);
});

test('a voter that has promised does not vote for one that has not', async () => {
  await using cluster = await led();
  cluster.network.dropWhen(({ to, lane }) => to === 'c' && lane === 'bulk');
  await askForLease(cluster);
  cluster.isolate(['a'], 'cut');
  assert.ok((await msUntilSuccessor(cluster)) >= promiseMs);
});

test('a voter that misses heartbeats but still promises does not vote for itself', async () => {
  await using cluster = await led();
  await cluster.restart('a', { electionTicks: 60 });
  await cluster.restart('c', { electionPriority: 0 });
  await cluster.converge();
  await cluster.makeLeader('a');
  await askForLease(cluster, electionMs);
  assert.ok(await isAtOnce(cluster));
  cluster.network.dropWhen(({ from, to, lane, frame }) => {
    if (from !== 'a' && to !== 'a') return false;
    return from === 'c' || to === 'c' || lane !== 'bulk' || frame.items[0]?.kind === 'raft';
  });
  cluster.node('c').forgetLeader(1);
  while (await isAtOnce(cluster)) {
    assert.ok(!cluster.node('b').isLeader(1));
    await cluster.run(2);
  }
});

for (const isSuspended of [false, true]) {
  const how = isSuspended ? 'its monotonic clock stands still' : 'its wall clock is set back';
  test(`a pause ends a lease and a bound, even if ${how} and promises have waited through it`, async () => {
    await using cluster = await leased();
    const clock = cluster.seat('a').clock ?? assert.fail();
    await cluster.run(promiseMs / 2);
    cluster.network.dropWhen(({ frame }) => {
      if (frame.items.some(({ kind }) => kind === 'call')) clock.pause({ isSuspended });
      return false;
    });
    assert.ok(await isAtOnce(cluster));
    await cluster.run(promiseMs - 2);
    assert.ok(clock.isPaused);
    if (!isSuspended) clock.jumpWall(-1_000);
    cluster.network.dropWhen(undefined);
    clock.resume();
    await cluster.time.settle();
    assert.ok(cluster.node('a').isLeader(1));
    assert.ok(!(await isAtOnce(cluster)));
    assert.ok(!(await isAtOnce(cluster, { ...bounded, maxStalenessMs: promiseMs })));
  });
}

test('voters keep their promises, which are limited, through a restart with shorter timeouts (slow)', async () => {
  await using cluster = await leased({ settings: { tickMs: 500 } }, promiseMsMax / 2);
  cluster.isolate(['a']);
  for (const nodeId of ['b', 'c']) await cluster.restart(nodeId, { tickMs: 10 });
  const outageMs = await msUntilSuccessor(cluster);
  assert.ok(outageMs >= promiseMsMax && outageMs < promiseMsMax + 5 * electionMs, `${outageMs}`);
});

test('a voter promises nothing before a restart would know of it', async () => {
  await using cluster = await led();
  for (const nodeId of ['b', 'c']) cluster.seat(nodeId).disk.hold();
  await askForLease(cluster);
  assert.ok(!(await isAtOnce(cluster)));
});

test('a lease is as short as the promises of its voters', async () => {
  await using cluster = await led();
  for (const nodeId of ['b', 'c']) await cluster.restart(nodeId, { electionTicks: 4 });
  await cluster.makeLeader('a');
  await askForLease(cluster);
  assert.ok(await isAtOnce(cluster));
  await cluster.run(19);
  assert.ok(!(await isAtOnce(cluster)));
});

test('a transfer ends the lease and does not wait for the promises', async () => {
  await using cluster = await leased();
  cluster.network.dropWhen(({ to }) => to === 'a');
  cluster
    .node('a')
    .transferLeadership(1, 'b')
    .catch(() => {});
  assert.ok((await msUntilSuccessor(cluster)) < promiseMs / 2);
  assert.ok(cluster.node('a').isLeader(1));
  assert.ok(!(await isAtOnce(cluster)));
});

test('after an aborted transfer, whose order may still arrive, the term has no lease (slow)', async () => {
  await using cluster = await leased();
  cluster.network.setLink('a', 'b', 'drop');
  await cluster.driveFailure(cluster.node('a').transferLeadership(1, 'b'));
  cluster.network.heal();
  await askForLease(cluster);
  assert.ok(cluster.node('a').isLeader(1));
  assert.ok(!(await isAtOnce(cluster)));
});

test('a sole voter needs no promise, until a change of the members is proposed', async () => {
  await using cluster = await led();
  const node = cluster.node('a');
  await cluster.drive(node.setMembers({ b: 'learner', c: 'learner' }, { partitions: [1] }));
  assert.ok(await isAtOnce(cluster));
  cluster.seat('a').disk.latencyMs = 30;
  const change = node.changeMembership(1, [{ kind: 'addVoter', nodeId: 'b' }]);
  await isolateAtChange(cluster, 'a');
  assert.ok(!(await isAtOnce(cluster)));
  assert.deepEqual(node.status().partitions[1]?.confState.voters, [1]);
  await cluster.drive(change);
  assert.ok(!(await isAtOnce(cluster)));
});

test('a follower uses the lease of its leader, but not for a linearizable read', async () => {
  await using cluster = await leased({ nodes: 5 });
  const follower = cluster.node('b');
  const requests = requestsOf(cluster);
  await cluster.drive(follower.read(1, lease));
  assert.deepEqual(requests.splice(0), ['lease-index']);
  await cluster.drive(Promise.all([follower.read(1), follower.read(1, lease)]));
  assert.deepEqual(requests, ['round', 'round', 'round', 'round']);
  await assert.rejects(follower.read(1, { ...lease, forward: false }), { code: 'NOT_LEADER' });
});

test('a node without a replica passes the consistency on', async () => {
  await using cluster = await led();
  await cluster.drive(cluster.node('a').setMembers({ c: 'none' }, { partitions: [1] }));
  await askForLease(cluster);
  const requests = requestsOf(cluster);
  for (const options of [lease, { ...bounded, maxStalenessMs: 99.5 }])
    await cluster.drive(cluster.node('c').query(1, text('k'), options));
  assert.ok(!requests.includes('round'));
  await cluster.drive(cluster.node('c').query(1, text('k'), { ...bounded, maxStalenessMs: 0 }));
  assert.ok(requests.includes('round'));
});

test('a node that is cut off serves bounded reads until their bound, whatever its time of day (slow)', async () => {
  await using cluster = await led();
  cluster.seat('b').clock?.jumpWall(-30_000);
  assert.ok(!(await isAtOnce(cluster, bounded, 'b')));
  await cluster.drive(cluster.node('b').read(1, bounded));
  cluster.isolate(['b']);
  await cluster.run(900);
  assert.ok(await isAtOnce(cluster, bounded, 'b'));
  await cluster.run(10);
  const late = cluster.node('b').read(1, { ...bounded, timeoutMs: 20 });
  await assert.rejects(cluster.drive(late), { code: 'NO_LEADER' });
});

test('a follower that hears its leader but lacks entries is not within the bound', async () => {
  await using cluster = await led();
  cluster.network.dropWhen(({ to, lane }) => to === 'b' && lane === 'bulk');
  await cluster.drive(cluster.node('a').replicate(1, 'count', text('k')));
  const read = cluster.node('b').read(1, { ...bounded, timeoutMs: 20 });
  await assert.rejects(cluster.drive(read), { code: 'READ_TIMEOUT' });
  assert.ok(!(await isAtOnce(cluster, bounded, 'b')));
});

test('steady bounded reads never wait, and ask the quorum about twice per bound (slow)', async () => {
  await using cluster = await led({ nodes: 5 });
  await cluster.drive(cluster.node('b').read(1, bounded));
  const requests = requestsOf(cluster);
  for (let ms = 0; ms < 2_000; ms += 100) {
    await cluster.run(100);
    assert.ok(await isAtOnce(cluster, bounded, 'b'));
  }
  await cluster.run(1);
  assert.equal(requests.length, 4 * 4);
});

test('bounded reads keep at most one request ahead, and none in a full queue', async () => {
  await using cluster = await led({ settings: { queuedEntriesMax: 2 } });
  const node = cluster.node('b');
  await cluster.drive(node.read(1, bounded));
  cluster.isolate(['b']);
  await cluster.run(500);
  const wait = () => assert.rejects(node.read(1, { timeoutMs: 10 }), { code: 'NO_LEADER' });
  await cluster.drive(Promise.all([wait(), wait(), node.read(1, bounded)]));
  await cluster.drive(Promise.all([node.read(1, bounded), node.read(1, bounded), wait()]));
});

test('maxStalenessMs goes with bounded reads only, and an aborted signal ends every read', async () => {
  await using cluster = await leased();
  const node = cluster.node('a');
  const bounds = [undefined, -1, Number.NaN, 2 ** 31, '5' as never];
  for (const options of [
    ...bounds.map((maxStalenessMs) => ({ ...bounded, maxStalenessMs })),
    { maxStalenessMs: 5 },
    { ...lease, maxStalenessMs: 5 },
  ])
    await assert.rejects(node.read(1, options), { details: { argument: 'maxStalenessMs' } });
  for (const options of [lease, bounded, { consistency: 'local' } as const])
    await assert.rejects(node.read(1, { ...options, signal: AbortSignal.abort() }), {
      code: 'ABORTED',
    });
});
