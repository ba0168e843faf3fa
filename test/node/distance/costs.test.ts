// Each kind of call has a cost in round trips (R) and durable writes (S), and no window adds more
// than a tenth to it (docs/operate/regions.md).
// Slow: thousands of calls in virtual time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { command, defineMachine, query } from '../../../src/index.ts';
import { Lane } from '../../../src/ports/transport.ts';
import {
  type Distances,
  distantCluster,
  durationOf,
  openLoop,
  percentile,
} from '../../support/distant-cluster.ts';
import { codeOf, text } from '../../support/node-cluster.ts';

const data = text('entry');
const machine = () => ({ apply() {} });
const counter = defineMachine({
  initial: () => ({ count: 0 }),
  commands: { add: command({}, (state) => ++state.count) },
  queries: { get: query({}, (state) => state.count) },
});
const withService = { machine, settings: { machines: { counter } } };

const layouts: (Distances & { syncMs: number; nodes?: number })[] = [
  { roundTripMs: 2, syncMs: 1 },
  { roundTripMs: 30, syncMs: 0.1 },
  { roundTripMs: 150, syncMs: 0.5 },
  { roundTripMs: 2, far: { c: 150 }, syncMs: 0.5 },
  { roundTripMs: 30, far: { c: 150 }, syncMs: 0.5, nodes: 5 },
];

for (const layout of layouts) {
  test(`calls under load cost their round trips and syncs: ${JSON.stringify(layout)}`, async () => {
    const { roundTripMs: quorumMs, syncMs, nodes = 3 } = layout;
    const forwardMs = layout.far?.c ?? quorumMs;
    await using cluster = await distantCluster(layout, { ...withService, nodes });
    const [a, c] = [cluster.node('a'), cluster.node('c')];
    await cluster.drive(a.service(counter).add());
    // A write may find the disks of the leader and of the follower busy.
    const writeMs = quorumMs + 3 * syncMs;
    // Among three voters, a follower and its leader are a quorum.
    const followerReadMs = forwardMs + (nodes === 3 ? 0 : quorumMs);
    const calls: [string, number, () => Promise<unknown>][] = [
      ['a write', writeMs, () => a.replicate(1, 'put', data)],
      ['a forwarded write', forwardMs + writeMs, () => c.replicate(1, 'put', data)],
      ['a command', writeMs, () => a.service(counter).add()],
      ['a forwarded command', forwardMs + writeMs, () => c.service(counter).add()],
      ['a read', quorumMs, () => a.service(counter).get()],
      ['a read on a follower', followerReadMs, () => c.service(counter).get()],
    ];
    const excesses: string[] = [];
    for (const [name, costMs, call] of calls) {
      for (const perSecond of [100, 3_000]) {
        await cluster.run(500);
        const durations = await openLoop(cluster, { perSecond, count: perSecond / 4 }, call);
        const tookMs = percentile(durations, 0.99);
        if (tookMs > 1.1 * costMs + 2)
          excesses.push(`${name}, ${perSecond} a second: ${tookMs} ms, not ${costMs}`);
      }
    }
    assert.deepEqual(excesses, []);
  });
}

test('a read is answered although that takes longer than half an election timeout', async () => {
  await using cluster = await distantCluster({ roundTripMs: 300 }, { machine, nodes: 5 });
  const tookMs = await cluster.drive(durationOf(cluster, () => cluster.node('c').read(1)));
  assert.equal(Math.round(tookMs), 600);
});

test('the requests of reads become rarer while they are not answered', async () => {
  await using cluster = await distantCluster({ roundTripMs: 2 }, { machine });
  const contexts = new Set<number>();
  cluster.network.dropWhen(({ frame }) => {
    const requests = frame.items.flatMap((item) =>
      item.kind === 'raft' && item.message.type === 'readIndex' ? item.message.context : [],
    );
    for (const context of requests) contexts.add(context);
    return requests.length > 0;
  });
  cluster.time.setTimer(2_000, () => cluster.network.dropWhen(undefined));
  await openLoop(cluster, { perSecond: 1_000, count: 2_000 }, () => cluster.node('c').read(1));
  assert.ok(contexts.size < 100, `${contexts.size} requests`);
});

for (const nodeId of ['a', 'c']) {
  test(`a live query on ${nodeId} shows a write one round trip after that node`, async () => {
    await using cluster = await distantCluster({ roundTripMs: 100 }, withService);
    const service = cluster.node(nodeId).service(counter);
    const answers = service.get.live()[Symbol.asyncIterator]();
    await cluster.drive(answers.next());
    for (const pauseMs of [1_000, 0, 30, 70, 150, 240, 6_000, 20_000]) {
      const next = answers.next();
      await cluster.run(pauseMs);
      const count = await cluster.drive(service.add());
      const lagMs = await cluster.drive(durationOf(cluster, () => next));
      assert.equal((await next).value, count);
      assert.ok(lagMs <= 102, `${lagMs} ms after a pause of ${pauseMs} ms`);
    }
  });
}

for (const nodeId of ['a', 'b']) {
  test(`lost writes through ${nodeId} fail once an entry of a later term is committed`, async () => {
    await using cluster = await distantCluster({ roundTripMs: 2 }, { machine, nodes: 5 });
    cluster.isolate(['a', 'b']);
    const write = () => cluster.node(nodeId).replicate(1, 'put', data, { timeoutMs: 30_000 });
    const outcomes = Promise.all(Array.from({ length: 20 }, () => write().catch(codeOf)));
    await cluster.run(3_000);
    cluster.network.heal();
    await cluster.converge();
    assert.deepEqual(new Set(await cluster.drive(outcomes, 51)), new Set(['PROPOSAL_LOST']));
  });
}

test('a write whose entry was only replaced on its node may still succeed (Figure 8)', async () => {
  await using cluster = await distantCluster({ roundTripMs: 2 }, { nodes: 5 }, (nodeId) => ({
    electionPriority: 'cd'.includes(nodeId) ? 0 : 3,
  }));
  const { network } = cluster;
  const a = cluster.node('a');
  const lastIndex = () => a.status().partitions[1]?.lastIndex ?? 0;
  const firstIndex = lastIndex() + 1;
  cluster.isolate(['a', 'b']);
  const writes = Promise.all(
    [1, 2, 3].map(() => a.replicate(1, 'put', data, { timeoutMs: 30_000 })),
  );
  network.dropWhen(({ from, to, lane }) => from === 'e' && to !== 'a' && lane === Lane.bulk);
  await cluster.until(() => cluster.node('e').isLeader(1), 'e leads');
  network.heal();
  await cluster.until(() => lastIndex() === firstIndex, 'the entry of e replaces the writes');
  await cluster.crash('e');
  cluster.isolate(['a']);
  await cluster.until(() => cluster.node('b').isLeader(1), 'b leads');
  await cluster.run(100);
  network.heal();
  assert.equal((await cluster.drive(writes))[2]?.index, firstIndex + 2);
});
