// A cluster that is slow, or whose leader does not get through: the election timeout grows and
// shrinks, and a leader gives way only to nodes that are doing better.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { timeoutLimits } from '../../../src/node/replica/elections/delays.ts';
import { stallLimits } from '../../../src/node/replica/leadership/stalls.ts';
import type { FrameItem, TransportContext } from '../../../src/ports/transport.ts';
import type { MemoryDelivery } from '../../../src/transport/memory.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const patient = { timeoutMs: 600 * electionMs };

async function ledByA(options: Parameters<typeof nodeCluster>[0] = {}) {
  const cluster = nodeCluster(options);
  await cluster.openAll();
  for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
  await write(cluster, 'a');
  await cluster.converge();
  return cluster;
}

function write(cluster: NodeCluster, nodeId: string) {
  return cluster.drive(cluster.node(nodeId).replicate(1, 'put', text('x'), patient));
}

function termOf(cluster: NodeCluster): number {
  const terms = [...cluster.seats.values()].map(({ node }) => node?.status().partitions[1]?.term);
  return Math.max(...terms.map((term) => term ?? 0));
}

function givenAway(cluster: NodeCluster, nodeId: string) {
  const { observed } = cluster.seat(nodeId);
  return observed.filter(({ name }) => name === 'leadership-given-away');
}

/** The election timeouts from the silence of `a` until another node leads. */
async function failover(cluster: NodeCluster): Promise<number> {
  // Awake, the followers count from the last heartbeat.
  await write(cluster, 'a');
  const sinceMs = cluster.time.monotonicMs();
  cluster.isolate(['a']);
  await cluster.until(() => ['b', 'c'].some((id) => cluster.node(id).isLeader(1)), 'another leads');
  return (cluster.time.monotonicMs() - sinceMs) / electionMs;
}

async function pause(cluster: NodeCluster, nodeIds: string, elections: number): Promise<void> {
  for (const nodeId of nodeIds) cluster.seat(nodeId).clock?.pause();
  await cluster.run(elections * electionMs);
  for (const nodeId of nodeIds) cluster.seat(nodeId).clock?.resume();
}

function setLatency(cluster: NodeCluster, nodeIds: string, elections: number): void {
  for (const nodeId of nodeIds) cluster.seat(nodeId).disk.latencyMs = elections * electionMs;
}

function hasEntries(item: FrameItem): boolean {
  const message = item.kind === 'raft' ? item.message : undefined;
  return message?.type === 'appendEntries' && message.entries.length > 0;
}

function isVote(item: FrameItem): boolean {
  return (
    item.kind === 'raft' && item.message.type === 'requestVoteResponse' && !item.message.preVote
  );
}

const bulkOfA = ({ from, lane }: MemoryDelivery) => from === 'a' && lane === 'bulk';

for (const elections of [1.5, 20]) {
  test(`the leader stays and writes go on where every sync takes ${elections} election timeouts${elections > 2 ? ' (slow)' : ''}`, async () => {
    await using cluster = await ledByA();
    const term = termOf(cluster);
    setLatency(cluster, 'abc', elections);
    for (const nodeId of 'abc') assert.equal((await write(cluster, nodeId)).term, term);
    assert.deepEqual(givenAway(cluster, 'a'), []);
  });
}

for (const isArriving of [false, true]) {
  test(`a leader whose entries miss one voter ${isArriving ? 'stays while its snapshot reaches' : 'gives way if its snapshot misses'} the other (slow)`, async () => {
    await using cluster = await ledByA({ settings: { trailingEntries: 0 } });
    await cluster.crash('c');
    await write(cluster, 'a');
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(3 * electionMs);
    cluster.network.dropWhen((each) => bulkOfA(each) && (each.to === 'b' || !isArriving));
    await cluster.open('c');
    void Promise.allSettled([cluster.node('a').replicate(1, 'put', text('y'))]);
    await cluster.run(8 * electionMs);
    assert.equal(cluster.node('a').isLeader(1), isArriving);
  });
}

test('a leader with a slow disk stays if no quorum without it is quicker', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  setLatency(cluster, 'ab', 3);
  for (const nodeId of 'abc') assert.equal((await write(cluster, nodeId)).term, term);
});

test('a leader with a quick disk waits for slow followers (slow)', async () => {
  await using cluster = await ledByA();
  setLatency(cluster, 'bc', 3.5);
  for (let count = 0; count < 3; count++) await write(cluster, 'a');
  assert.deepEqual(givenAway(cluster, 'a'), []);
});

test('a leader that lags because its disk is a little slower than slow ones stays (slow)', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  setLatency(cluster, 'bc', 5);
  setLatency(cluster, 'a', 9);
  for (let count = 0; count < 3; count++) assert.equal((await write(cluster, 'a')).term, term);
  assert.deepEqual(givenAway(cluster, 'a'), []);
});

test('a leader whose disk hangs gives way to slow disks (slow)', async () => {
  await using cluster = await ledByA();
  setLatency(cluster, 'bc', 2);
  cluster.seat('a').disk.hold();
  const { term } = await write(cluster, 'b');
  await cluster.until(() => givenAway(cluster, 'a').length > 0, 'a gives way');
  assert.equal((await write(cluster, 'b')).term, term + 1);
});

test('slow disks elect a new leader (slow)', async () => {
  await using cluster = await ledByA();
  setLatency(cluster, 'bc', 6);
  await cluster.crash('a');
  await cluster.leader();
  await write(cluster, 'b');
});

test('a pre-vote is granted without waiting for the disk, so that slow disks split no vote', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  setLatency(cluster, 'bc', 0.9);
  void Promise.allSettled([cluster.node('a').checkpoint(0)]);
  await cluster.run(1);
  await cluster.crash('a');
  await cluster.until(() => termOf(cluster) > term, 'an election begins', electionMs / 2);
  await cluster.leader();
  assert.equal(termOf(cluster), term + 1);
});

test('a retried write on slow disks takes no longer than another (slow)', async () => {
  await using cluster = await ledByA();
  setLatency(cluster, 'abc', 3);
  await write(cluster, 'a');
  const writes = [];
  for (let count = 0; count < 12; count++) {
    const options = { retry: true, timeoutMs: 10 * electionMs };
    writes.push(cluster.node(count % 2 === 0 ? 'a' : 'b').replicate(1, 'put', text('y'), options));
    await cluster.run(electionMs / 2);
  }
  const results = await cluster.drive(Promise.all(writes));
  assert.ok(results.every(({ repeated }) => repeated !== true));
});

test('a retried write whose message is lost is sent again in time, also just after a stall', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 9);
  await cluster.run(electionMs / 5);
  cluster.network.dropWhen(({ from, lane }) => from === 'b' && lane === 'bulk');
  const options = { retry: true, timeoutMs: 5 * electionMs };
  const written = cluster.node('b').replicate(1, 'put', text('y'), options);
  await cluster.run(electionMs);
  cluster.network.dropWhen(undefined);
  await cluster.drive(written);
});

test('nodes that stand still together keep their leader, also if some take longer', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  for (const [quick, slow] of [
    ['a', 'bc'],
    ['bc', 'a'],
  ] as const) {
    for (const nodeId of slow) cluster.seat(nodeId).clock?.pause();
    await pause(cluster, quick, 5);
    await pause(cluster, slow, 4);
    assert.equal((await write(cluster, 'b')).term, term);
  }
});

test('nodes that stand still briefly, one after the other, keep their leader (slow)', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  for (const nodeId of 'bcabcabca') {
    await write(cluster, 'a');
    await pause(cluster, nodeId, 3.8);
  }
  assert.equal((await write(cluster, 'a')).term, term);
});

test('a silent leader is waited for about as long as a recent short stall', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 3.8);
  await cluster.run(1.5 * electionMs);
  const elections = await failover(cluster);
  assert.ok(elections >= 4 && elections <= 6, `${elections}`);
});

test('a leader that has answered since a long stall is not waited for any longer than before', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 9);
  await cluster.run(1.5 * electionMs);
  assert.ok((await failover(cluster)) <= 2);
  await cluster.until(() => !cluster.node('a').isLeader(1), 'a steps down', electionMs);
});

test('a leader whose node answers is not waited for, however slow the own disk is', async () => {
  await using cluster = await ledByA();
  setLatency(cluster, 'abc', 0.9);
  const keepWriting = async () => {
    for (let count = 0; count < 6; count++) await cluster.node('a').checkpoint(0, patient);
  };
  void Promise.allSettled([keepWriting()]);
  await write(cluster, 'a');
  const isOfPartition = (item: FrameItem) => item.kind === 'raft' && item.partitionId === 1;
  const { transport } = cluster.seat('a');
  assert.ok(transport !== undefined);
  const send = transport.send.bind(transport);
  transport.send = (peer, lane, frame) =>
    send(peer, lane, { ...frame, items: frame.items.filter((item) => !isOfPartition(item)) });
  // The write keeps the partition awake.
  void Promise.allSettled([cluster.node('a').replicate(1, 'put', text('y'))]);
  const isForgotten = () => cluster.node('b').leaderOf(1) !== 'a';
  await cluster.until(isForgotten, 'b gives a up', 2 * electionMs);
});

test('a leader whose connections are closed steps down as quickly after a stall as before', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 9);
  await write(cluster, 'a');
  cluster.isolate(['a'], 'cut');
  await cluster.until(() => !cluster.node('a').isLeader(1), 'a steps down', 2.5 * electionMs);
});

for (const history of ['a pause', 'slow disks'])
  test(`a leader whose disk hangs gives way as quickly after ${history} as before`, async () => {
    await using cluster = await ledByA();
    if (history === 'a pause') await pause(cluster, 'abc', 9);
    else setLatency(cluster, 'abc', 9);
    await write(cluster, 'a');
    await cluster.converge();
    setLatency(cluster, 'abc', 0.01);
    await cluster.run(1.5 * electionMs);
    cluster.seat('a').disk.hold();
    await write(cluster, 'b');
    await cluster.until(() => givenAway(cluster, 'a').length > 0, 'a gives way', 2 * electionMs);
  });

test('a leader whose entries do not arrive gives way as quickly after slow disks as before (slow)', async () => {
  await using cluster = await ledByA();
  setLatency(cluster, 'abc', 9);
  await write(cluster, 'a');
  await cluster.converge();
  setLatency(cluster, 'abc', 0);
  cluster.network.dropWhen(bulkOfA);
  void Promise.allSettled([cluster.node('a').replicate(1, 'put', text('y'))]);
  await cluster.until(() => !cluster.node('a').isLeader(1), 'a gives way', 3 * electionMs);
});

test('a replica that stops hands its leadership over', async () => {
  await using cluster = await ledByA({
    machine: (nodeId) => ({
      apply(entries) {
        if (nodeId === 'a' && entries[0]?.type === 'fatal') throw new Error('broken');
      },
    }),
  });
  const failing = cluster.node('a').replicate(1, 'fatal', text('x'));
  await assert.rejects(cluster.drive(failing), { code: 'APPLY_FAILED' });
  await cluster.until(
    () => ['b', 'c'].some((id) => cluster.node(id).isLeader(1)),
    'another leads',
    electionMs / 4,
  );
});

test('the election timeout has a bound, however long the stall was (slow)', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 500);
  const elections = await failover(cluster);
  assert.ok(elections >= timeoutLimits.scaleMax && elections <= 2 * timeoutLimits.scaleMax);
});

test('a lost connection is answered as quickly after a stall as before', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 5);
  await write(cluster, 'a');
  await cluster.crash('a');
  await cluster.until(
    () => ['b', 'c'].some((id) => cluster.node(id).isLeader(1)),
    'another leads',
    electionMs,
  );
});

test('so it is by followers that have slept since the stall', async () => {
  await using cluster = await ledByA();
  await cluster.run(2 * electionMs);
  await pause(cluster, 'abc', 5);
  await cluster.run(electionMs / 2);
  await cluster.crash('a');
  await cluster.drive(cluster.leader(), electionMs);
});

for (const nodes of [1, 3])
  test(`a stall at the start does not delay the first election of ${nodes}`, async () => {
    await using cluster = nodeCluster({ nodes });
    await cluster.openAll();
    await pause(cluster, cluster.nodeIds.join(''), 5);
    await cluster.drive(cluster.leader(), 4 * electionMs);
  });

test('a quorum that returns after an outage is found quickly, also after a stall (slow)', async () => {
  await using cluster = await ledByA();
  await pause(cluster, 'abc', 8);
  for (const nodeId of 'abc') cluster.isolate([nodeId]);
  await cluster.run(50 * electionMs);
  cluster.network.heal();
  await cluster.drive(cluster.leader(), 3 * electionMs);
});

test('a candidate repeats its request until the votes arrive, and its voter waits (slow)', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  cluster.network.dropWhen(({ frame }) => frame.items.some(isVote));
  await cluster.crash('a');
  await cluster.run(20 * electionMs);
  assert.equal(termOf(cluster), term + 1);
  cluster.network.dropWhen(undefined);
  const knowsLeader = (nodeId: string): boolean => cluster.node(nodeId).leaderOf(1) !== undefined;
  await cluster.until(() => ['b', 'c'].every(knowsLeader), 'both know a leader', electionMs);
});

test('a candidate campaigns again when it has waited for the longest timeout (slow)', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  cluster.network.dropWhen(({ frame }) => frame.items.some(isVote));
  await cluster.crash('a');
  await cluster.run((2 * timeoutLimits.scaleMax + 1) * electionMs);
  assert.ok(termOf(cluster) > term + 1);
});

test('voters whose round trip takes eight timeouts elect a leader after few split votes (slow)', async () => {
  for (let seed = 1; seed <= 4; seed++) {
    await using cluster = await ledByA({ seed });
    const term = termOf(cluster);
    for (const nodeId of 'bc') {
      const { transport } = cluster.seat(nodeId);
      assert.ok(transport !== undefined);
      const send = transport.send.bind(transport);
      transport.send = (peer, lane, frame) => {
        cluster.time.setTimer(4 * electionMs, () => send(peer, lane, frame));
        return true;
      };
    }
    await cluster.run(6 * electionMs);
    await cluster.crash('a');
    await cluster.drive(cluster.leader(), 70 * electionMs);
    await write(cluster, 'b');
    assert.ok(termOf(cluster) <= term + 3);
  }
});

test('a leader keeps its term while the voter that it needs is blocked again and again (slow)', async () => {
  await using cluster = await ledByA();
  await cluster.crash('c');
  // As a log store does whose syncs block the event loop.
  let isBlocked = false;
  cluster.network.dropWhen(({ to, frame }) => {
    const isStored = (item: FrameItem) =>
      hasEntries(item) ||
      (item.kind === 'raft' && item.message.type === 'requestVote' && !item.message.preVote);
    if (to !== 'b' || isBlocked || !frame.items.some(isStored)) return false;
    isBlocked = true;
    cluster.seat('b').clock?.pause();
    cluster.time.setTimer(3 * electionMs, () => {
      cluster.seat('b').clock?.resume();
      cluster.time.setTimer(electionMs / 10, () => (isBlocked = false));
    });
    return false;
  });
  const terms = [];
  for (let count = 0; count < 8; count++) {
    const options = { ...patient, retry: true };
    terms.push(
      (await cluster.drive(cluster.node('a').replicate(1, 'put', text('x'), options))).term,
    );
    await cluster.run(electionMs / 5);
  }
  assert.equal(new Set(terms.slice(3)).size, 1, `${terms}`);
});

test('a leader whose entries do not arrive gives way, stays away, and is named by every node', async () => {
  await using cluster = await ledByA();
  const term = termOf(cluster);
  cluster.network.dropWhen((each) => bulkOfA(each) && each.frame.items.some(hasEntries));
  const sinceMs = cluster.time.monotonicMs();
  const once = cluster.node('b').replicate(1, 'put', text('y'), { ...patient, retry: true });
  assert.equal((await cluster.drive(once)).term, term + 1);
  assert.ok(cluster.time.monotonicMs() - sinceMs <= 4 * electionMs);
  assert.deepEqual(givenAway(cluster, 'a')[0]?.fields.unreached, ['b', 'c']);
  for (const nodeId of 'abc') {
    const { findings } = await cluster.drive(cluster.node(nodeId).explain());
    assert.deepEqual(
      findings.map((each) => [each.cause, each.nodeId, each.summary]),
      [
        [
          'link-cut',
          'a',
          'the entries of node a did not reach b and c, although its heartbeats did',
        ],
      ],
    );
  }
});

test('such a leader does not win the next election with its longer log (slow)', async () => {
  for (let seed = 1; seed <= 6; seed++) {
    await using cluster = await ledByA({ seed });
    const term = termOf(cluster);
    const isHandOver = (item: FrameItem) =>
      item.kind === 'raft' && item.message.type === 'timeoutNow';
    cluster.network.dropWhen((each) => bulkOfA(each) || each.frame.items.some(isHandOver));
    void Promise.allSettled([cluster.node('a').replicate(1, 'put', text('y'))]);
    await cluster.until(() => termOf(cluster) > term, 'there is an election');
    assert.notEqual(await cluster.leader(), 'a');
  }
});

test('the balancer gives it no leadership, until its failure is forgotten (slow)', async () => {
  await using cluster = await ledByA({ partitions: 3 });
  const node = cluster.node('b');
  const ledCount = () => [1, 2, 3].filter((id) => cluster.node('a').isLeader(id)).length;
  cluster.network.dropWhen((each) => bulkOfA(each) && each.frame.items.some(hasEntries));
  await cluster.drive(node.replicate(1, 'put', text('y'), { ...patient, retry: true }));
  cluster.network.dropWhen(undefined);
  await cluster.drive(node.setBalance({ paused: false }));
  await cluster.run((stallLimits.memoryElections - 50) * electionMs);
  assert.equal(ledCount(), 0);
  await cluster.run(100 * electionMs);
  assert.equal(ledCount(), 1);
  assert.deepEqual((await cluster.drive(node.explain())).findings, []);
});

test('it stays if the others are no quorum, and explain says whom it does not reach', async () => {
  await using cluster = await ledByA();
  await cluster.crash('c');
  cluster.network.dropWhen((each) => bulkOfA(each) && each.frame.items.some(hasEntries));
  const written = cluster.node('a').replicate(1, 'put', text('y'), patient);
  await cluster.run(10 * electionMs);
  assert.deepEqual(givenAway(cluster, 'a'), []);
  const { findings } = await cluster.drive(cluster.node('b').explain());
  assert.match(
    `${findings.find(({ cause }) => cause === 'link-cut')?.summary}`,
    /a did not reach b,/,
  );
  cluster.network.dropWhen(undefined);
  await cluster.drive(written);
});

test('it stays while parts of its entries arrive', async () => {
  await using cluster = nodeCluster();
  const contexts: TransportContext[] = [];
  const opened = cluster.nodeIds.map((nodeId) => {
    const transport = cluster.network.transport();
    const open = transport.open.bind(transport);
    transport.open = (context) => {
      contexts.push(context);
      return open(context);
    };
    return cluster.begin(nodeId, { transport });
  });
  await cluster.drive(Promise.all(opened));
  await cluster.makeLeader('a');
  const term = termOf(cluster);
  cluster.network.dropWhen(bulkOfA);
  const written = cluster.node('a').replicate(1, 'put', text('y'), patient);
  for (let part = 0; part < 10; part++) {
    for (const context of contexts) context.receiving?.('a', 'bulk');
    await cluster.run(1.5 * electionMs);
  }
  cluster.network.dropWhen(undefined);
  assert.equal((await cluster.drive(written)).term, term);
});

test('it is not blamed for followers whose disks were full or hung (slow)', async () => {
  for (const [begin, end] of [
    ['fill', 'makeRoom'],
    ['hold', 'release'],
  ] as const) {
    // The small window lets the queue of a hung disk become full.
    await using cluster = await ledByA({ settings: { inflightMessagesMax: 1 } });
    const term = termOf(cluster);
    for (const nodeId of 'bc') cluster.seat(nodeId).disk[begin]();
    // A follower that knows its disk to be full drops the entry, and needs it again afterwards.
    void Promise.allSettled([cluster.node('a').checkpoint(0)]);
    await cluster.run(electionMs / 2);
    const written = cluster.node('a').replicate(1, 'put', text('y'), patient);
    await cluster.run(60 * electionMs);
    setLatency(cluster, 'bc', 0.4);
    for (const nodeId of 'bc') cluster.seat(nodeId).disk[end]();
    await cluster.drive(written);
    await cluster.run(5 * electionMs);
    assert.equal(termOf(cluster), term);
    assert.deepEqual(givenAway(cluster, 'a'), []);
    const { findings } = await cluster.drive(cluster.node('a').explain());
    assert.ok(!findings.some(({ cause }) => cause === 'link-cut'));
  }
});

test('a follower that is slow to answer a probe gets its entries once (slow)', async () => {
  await using cluster = await ledByA();
  cluster.isolate(['c'], 'cut');
  await write(cluster, 'a');
  setLatency(cluster, 'c', 5);
  let count = 0;
  cluster.network.dropWhen(({ to, frame }) => {
    if (to === 'c') count += frame.items.filter(hasEntries).length;
    return false;
  });
  cluster.network.heal();
  await cluster.converge();
  assert.equal(count, 1);
});

test('a retried write leaves a silent leader as soon as there is another', async () => {
  await using cluster = await ledByA();
  await cluster.drive(cluster.node('b').replicate(1, 'put', text('y'), { retry: true }));
  cluster.network.dropWhen(({ from, to, lane }) => from === 'b' && to === 'a' && lane === 'bulk');
  const written = cluster.node('b').replicate(1, 'put', text('z'), { retry: true });
  await cluster.run(1);
  await cluster.drive(cluster.node('a').transferLeadership(1, 'c'));
  await cluster.drive(written, electionMs / 2);
});

test('the followers know of a commit before its entry blocks the leader', async () => {
  const known: number[] = [];
  await using cluster: NodeCluster = await ledByA({
    machine: (nodeId) => ({
      apply(entries) {
        if (nodeId !== 'a' || entries[0]?.type !== 'slow') return;
        known.push(sentCommitIndex - entries[0].index);
      },
    }),
  });
  let sentCommitIndex = 0;
  const { transport } = cluster.seat('a');
  assert.ok(transport !== undefined);
  const send = transport.send.bind(transport);
  transport.send = (peer, lane, frame) => {
    // As with HTTP/2, a frame leaves in a later turn of the event loop.
    for (const item of frame.items)
      if (item.kind === 'raft' && item.message.type === 'appendEntries') {
        const { leaderCommit } = item.message;
        cluster.time.defer(() => (sentCommitIndex = Math.max(sentCommitIndex, leaderCommit)));
      }
    return send(peer, lane, frame);
  };
  for (let count = 0; count < 6; count++) {
    await cluster.drive(cluster.node('a').replicate(1, 'slow', text('x')));
    await cluster.run(electionMs / 5);
  }
  assert.deepEqual(known, [0, 0, 0, 0, 0, 0]);
});
