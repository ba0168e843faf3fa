// Nodes whose transports have different values of `frameBytesMax`.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { StateMachine } from '../../../src/index.ts';
import type { NodeOptions } from '../../../src/node/shared/api/options.ts';
import type { NodeId } from '../../../src/ports/transport.ts';
import { FrameEncoder } from '../../../src/transport/frames/frame-encoder.ts';
import { codeOf, electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { ledCluster } from '../../support/session-cluster.ts';

const smallFrameBytes = 100_000;
const large = new Uint8Array(200_000);
const small = new Uint8Array(1_000);
const tooLargeFor = (nodeId: NodeId) => ({
  code: 'ENTRY_TOO_LARGE',
  mayHaveCommitted: false,
  message: new RegExp(`frameBytesMax of "${nodeId}", which is ${smallFrameBytes}`),
});

function smallFrames({ network }: NodeCluster): Partial<NodeOptions> {
  const transport = { ...network.transport(), frameBytesMax: smallFrameBytes };
  return { transport, entryBytesMax: 30_000, appendBytesMax: 30_000 };
}

/** Restarts a node, and lets "a" lead. */
async function reopen(cluster: NodeCluster, nodeId: NodeId, options?: Partial<NodeOptions>) {
  if (cluster.seat(nodeId).node !== undefined) await cluster.close(nodeId);
  await cluster.open(nodeId, options);
  await cluster.run(5 * electionMs);
  await cluster.makeLeader('a');
}

/** Counts the frames at which a network transport with the small limit would end the connection. */
function watchFrames({ network }: NodeCluster, nodeId: NodeId) {
  const counts = { oversized: 0, appends: 0 };
  const encoder = new FrameEncoder({ frameBytesMax: 2e7, frameBytesTarget: 2e7, headroomBytes: 0 });
  network.dropWhen(({ to, frame }) => {
    if (to !== nodeId) return false;
    for (const item of frame.items)
      if (item.kind === 'raft' && item.message.type === 'appendEntries') counts.appends += 1;
    if (encoder.encode(frame).frames.some(({ byteLength }) => byteLength > smallFrameBytes))
      counts.oversized += 1;
    // An exchange that never pauses would keep the virtual clock from advancing.
    return counts.appends > 1_000;
  });
  return counts;
}

async function findingsOf(cluster: NodeCluster, nodeId: NodeId, cause: string) {
  const { findings } = await cluster.drive(cluster.node(nodeId).explain());
  return findings.filter((finding) => finding.cause === cause);
}

async function dropReplica(cluster: NodeCluster, nodeId: NodeId): Promise<void> {
  await cluster.drive(cluster.node('a').setMembers({ [nodeId]: 'none' }, { partitions: [1] }));
  await cluster.run(electionMs);
}

test('the error for an option that does not fit into a frame names frameBytesMax', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  await assert.rejects(cluster.open('a', { ...smallFrames(cluster), entryBytesMax: 40_000 }), {
    code: 'INVALID_OPTION',
    message: /entryBytesMax.* frameBytesMax of at least 105536, but this one has 100000/,
  });
});

test('a write that a replica could not take is refused, and explained, until its limit is raised', async () => {
  await using cluster = await ledCluster();
  await reopen(cluster, 'c', smallFrames(cluster));
  for (const nodeId of ['a', 'b']) {
    for (const retry of [false, true]) {
      const write = cluster.node(nodeId).replicate(1, 'put', large, { retry });
      await assert.rejects(cluster.drive(write), tooLargeFor('c'));
    }
  }
  for (const nodeId of cluster.nodeIds) {
    const [finding, ...others] = await findingsOf(cluster, nodeId, 'frames-too-small');
    assert.deepEqual([finding?.nodeId, finding?.severity, others], ['c', 'warning', []]);
    assert.match(finding?.evidence[0] ?? '', /100000.* on a and b need up to 1118208/);
  }
  await reopen(cluster, 'c', {
    transport: { ...cluster.network.transport(), frameBytesMax: 1_118_208 },
  });
  await cluster.drive(cluster.node('a').replicate(1, 'put', large));
  await cluster.converge();
  assert.deepEqual(await findingsOf(cluster, 'a', 'frames-too-small'), []);
});

test('a write that is too large for a replica does not take the writes beside it along', async () => {
  await using cluster = await ledCluster();
  await reopen(cluster, 'c', smallFrames(cluster));
  for (const nodeId of ['a', 'b']) {
    for (const options of [undefined, { retry: true }]) {
      const ends = [small, small, small, large, small].map((data) =>
        cluster
          .node(nodeId)
          .replicate(1, 'put', data, options)
          .then(() => 'ok', codeOf),
      );
      const expected = ['ok', 'ok', 'ok', 'ENTRY_TOO_LARGE', 'ok'];
      assert.deepEqual(await cluster.drive(Promise.all(ends)), expected);
    }
  }
});

test('a peer that tells no limit keeps no write from being taken', async () => {
  await using cluster = await ledCluster();
  const { frameBytesMax: _, ...transport } = cluster.network.transport();
  await reopen(cluster, 'c', { transport });
  await cluster.drive(cluster.node('a').replicate(1, 'put', large));
  await cluster.converge();
  assert.deepEqual(await findingsOf(cluster, 'a', 'frames-too-small'), []);
});

test('entries that fit one by one reach a follower with smaller frames', async () => {
  await using cluster = await ledCluster();
  await reopen(cluster, 'c', smallFrames(cluster));
  const counts = watchFrames(cluster, 'c');
  const entries = Array.from({ length: 20 }, () => ({ type: 'put', data: large.slice(0, 40_000) }));
  await cluster.drive(cluster.node('a').replicate(1, entries));
  await cluster.converge();
  assert.equal(counts.oversized, 0);
  assert.equal(cluster.journal('c').entries.length, entries.length);
});

for (const limited of ['a', 'b']) {
  const whose = limited === 'a' ? 'its own' : "the follower's";
  test(`a leader pauses at a stored entry that exceeds ${whose} limit, and says so`, async () => {
    await using cluster = await ledCluster({}, { nodes: 2 });
    await cluster.drive(cluster.node('a').setMembers({ b: 'learner' }, { partitions: [1] }));
    await cluster.close('b');
    // A leader that has not heard the follower does not know its limit.
    const { index } = await cluster.drive(cluster.node('a').replicate(1, 'put', large));
    if (limited === 'a') await cluster.restart('a', smallFrames(cluster));
    const counts = watchFrames(cluster, 'b');
    await reopen(cluster, 'b', limited === 'b' ? smallFrames(cluster) : {});
    counts.appends = 0;
    for (let count = 0; count < 100; count++) {
      await cluster.drive(cluster.node('a').replicate(1, 'put', small));
      await cluster.run(electionMs / 10);
    }
    assert.ok(counts.appends < 50, `${counts.appends} appends in 10 election timeouts`);
    assert.equal(counts.oversized, 0);
    const logged = cluster.seat('a').observed.filter(({ name }) => name === 'frame-item-too-large');
    assert.equal(logged.length, 1);
    const [finding] = await findingsOf(cluster, 'b', 'entry-unsendable');
    assert.deepEqual(
      [finding?.nodeId, finding?.severity, finding?.partitionIds],
      ['b', 'warning', [1]],
    );
    const evidence = `entry ${index} .* frameBytesMax of ${limited} is ${smallFrameBytes}`;
    assert.match(finding?.evidence[0] ?? '', new RegExp(evidence));

    await reopen(cluster, limited);
    await cluster.converge();
    assert.deepEqual(await findingsOf(cluster, 'a', 'entry-unsendable'), []);
  });
}

test('a snapshot brings a follower past an entry that it cannot take', async () => {
  await using cluster = await ledCluster({ trailingBytes: 0 });
  await cluster.close('c');
  await cluster.drive(cluster.node('a').replicate(1, 'put', large));
  await reopen(cluster, 'c', smallFrames(cluster));
  assert.equal((await findingsOf(cluster, 'a', 'entry-unsendable')).length, 1);
  await cluster.drive(cluster.node('a').checkpoint(1));
  await cluster.converge();
  assert.deepEqual(await findingsOf(cluster, 'a', 'entry-unsendable'), []);
});

test('what is too large for the leader is refused before it is sent, with a replica or without', async () => {
  await using cluster = await ledCluster();
  await reopen(cluster, 'a', smallFrames(cluster));
  await dropReplica(cluster, 'c');
  const counts = watchFrames(cluster, 'a');
  for (const nodeId of ['b', 'c']) {
    for (const retry of [false, true]) {
      const write = cluster.node(nodeId).route('key').replicate('put', large, { retry });
      await assert.rejects(cluster.drive(write), tooLargeFor('a'));
    }
  }
  await assert.rejects(cluster.drive(cluster.node('c').route('key').query(large)), {
    ...tooLargeFor('a'),
    code: 'PEER_UNAVAILABLE',
  });
  const data = large.slice(0, 20_000);
  const writes = Array.from({ length: 20 }, () => cluster.node('b').replicate(1, 'put', data));
  await cluster.drive(Promise.all(writes));
  assert.equal(counts.oversized, 0);
});

test('a feed on a node without a replica gets the entries that fit, and then the cause', async () => {
  await using cluster = await ledCluster();
  await reopen(cluster, 'c', smallFrames(cluster));
  await dropReplica(cluster, 'c');
  const counts = watchFrames(cluster, 'c');
  const put = (data: Uint8Array) => cluster.drive(cluster.node('a').replicate(1, 'put', data));
  const { index } = await put(small);
  for (let count = 0; count < 5; count++) await put(large.slice(0, 40_000));
  await put(large);
  let entryCount = 0;
  const read = async (): Promise<void> => {
    for await (const _ of cluster.node('c').entries(1, { from: index })) entryCount += 1;
  };
  await assert.rejects(cluster.drive(read()), { ...tooLargeFor('c'), code: 'REQUEST_REFUSED' });
  assert.deepEqual([entryCount, counts.oversized], [6, 0]);
});

test('a feed gets an entry from the peer whose frames are large enough', async () => {
  await using cluster = await ledCluster();
  const { index } = await cluster.drive(cluster.node('a').replicate(1, 'put', large));
  await cluster.run(electionMs);
  await reopen(cluster, 'a', smallFrames(cluster));
  await dropReplica(cluster, 'c');
  // The node then takes "a" for the leader, and asks it first.
  await cluster.drive(cluster.node('c').route('key').replicate('put', small));
  const feed = cluster.node('c').entries(1, { from: index })[Symbol.asyncIterator]();
  assert.equal((await cluster.drive(feed.next())).value?.index, index);
  await feed.return?.();
});

test('the results of concurrent writes reach a node with smaller frames', async () => {
  const machine = () => ({
    apply: (entries: readonly unknown[]) => entries.map(() => large.slice(0, 40_000)),
  });
  await using cluster = await ledCluster({}, { machine });
  await reopen(cluster, 'c', smallFrames(cluster));
  await dropReplica(cluster, 'c');
  const writes = Array.from({ length: 8 }, () =>
    cluster.node('c').route('key').replicate('put', small, { retry: true }),
  );
  await cluster.drive(Promise.all(writes));
});

for (const snapshotsFrom of ['leader', 'followers'] as const)
  test(`a snapshot reaches a node whose frames are smaller than its chunks, from the ${snapshotsFrom}`, async () => {
    const states = new Map<object, Uint8Array>();
    const stateMachine = (): StateMachine => {
      const machine: StateMachine = {
        apply: () => {},
        snapshot: () => Uint8Array.from({ length: 1_500_000 }, (_, at) => at % 251),
        restore: async (data) => void states.set(machine, await data.bytes()),
      };
      return machine;
    };
    const settings = { snapshotsFrom, trailingEntries: 0 };
    await using cluster = nodeCluster({ machine: stateMachine, settings });
    await cluster.openAll();
    await cluster.close('c');
    await cluster.run(5 * electionMs);
    await cluster.makeLeader('a');
    await cluster.drive(cluster.node('a').replicate(1, 'put', small));
    await cluster.drive(cluster.node('a').checkpoint(1));
    await cluster.run(electionMs);
    await cluster.open('c', smallFrames(cluster));
    const counts = watchFrames(cluster, 'c');
    await cluster.run(10 * electionMs);
    assert.deepEqual(
      [...states.values()].map((state) => state.length),
      [1_500_000],
    );
    assert.equal(counts.oversized, 0);
  });
