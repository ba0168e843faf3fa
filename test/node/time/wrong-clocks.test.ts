// The time of the log when wall clocks are wrong: it follows their majority, and nothing expires
// early.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import { type CommandContext, defineMachine } from '../../../src/index.ts';
import { processClock } from '../../../src/testing/simulation/platform/process-clock.ts';
import { timestampWallMs } from '../../../src/time/timestamp.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

const hourMs = 3_600_000;
const slowTicks = { tickMs: 200 };

/** The timestamps of a service's partition follow a correction backwards too. */
const asService = { stateMachine: defineMachine({ initial: () => ({}), commands: { idle() {} } }) };

async function running(nodes = 3, settings = {}): Promise<NodeCluster> {
  const cluster = nodeCluster({ nodes, settings: { ...slowTicks, ...settings } });
  await cluster.openAll();
  await cluster.makeLeader('a');
  return cluster;
}

/** Starts a node whose wall clock is ahead by so much. */
async function beginWith(cluster: NodeCluster, nodeId: string, wallOffsetMs: number, more = {}) {
  const clock = processClock({ time: cluster.time, onActivity: () => {}, wallOffsetMs, rate: 1 });
  const opening = cluster.begin(nodeId, { clock, ...more });
  const seat = cluster.seat(nodeId);
  const unused = seat.clock;
  const kill = (): void => {
    clock.kill();
    unused?.kill();
  };
  seat.clock = { ...clock, kill };
  return await opening;
}

function jump(cluster: NodeCluster, nodeId: string, byMs: number): void {
  must(cluster.seat(nodeId).clock, 'the node runs').jumpWall(byMs);
}

/** How far the timestamp of a new entry is ahead of the true time, in whole seconds. */
async function leadOfLog(cluster: NodeCluster, nodeId = 'a'): Promise<number> {
  const writing = cluster.node(nodeId).replicate(1, 'put', text('x'), { retry: true });
  const { timestamp } = await cluster.drive(writing);
  return Math.round((timestampWallMs(timestamp) - cluster.time.wallMs()) / 1_000) + 0;
}

async function openTicket(cluster: NodeCluster, ticketMs: number, nodeId = 'a'): Promise<string> {
  const options = { autoCommit: false, ticketMs, timeoutMs: 20_000 };
  const { ticket } = await cluster.drive(
    cluster.node(nodeId).replicate(1, 'put', text('x'), options),
  );
  return must(ticket, 'a ticket is opened');
}

for (const byMs of [8 * hourMs, -8 * hourMs, 30_000, 100 * 365 * 24 * hourMs]) {
  test(`a leader whose clock jumps by ${byMs} ms goes on with the time of the others (slow)`, async () => {
    await using cluster = await running();
    const ticket = await openTicket(cluster, 20_000);
    jump(cluster, 'a', byMs);
    assert.equal(await leadOfLog(cluster), 0);
    await cluster.run(5_000);
    assert.equal(await leadOfLog(cluster), 0);
    await cluster.drive(cluster.node('b').commit(ticket));
    jump(cluster, 'a', -byMs);
    await cluster.run(3_000);
    assert.equal(await leadOfLog(cluster), 0);
    const { findings } = await cluster.drive(cluster.node('b').explain());
    assert.deepEqual(
      findings.map(({ cause, nodeId }) => [cause, nodeId]),
      [['clock-jumped', 'a']],
    );
  });

  test(`a node that starts ${byMs} ms off and leads at once gives no entry that time (slow)`, async () => {
    await using cluster = nodeCluster({ settings: slowTicks });
    const first = beginWith(cluster, 'a', byMs, { electionPriority: 3 });
    await cluster.drive(Promise.all([first, cluster.begin('b'), cluster.begin('c')]));
    assert.equal(await leadOfLog(cluster), 0);
    await cluster.makeLeader('a');
    assert.equal(await leadOfLog(cluster), 0);

    // Its store has the wrong time, and its peers know its writes by that.
    await cluster.run(3_000);
    for (let count = 0; count < 2; count++) {
      await cluster.restart('a');
      await cluster.makeLeader('a');
      assert.equal(await leadOfLog(cluster), 0);
      assert.equal(cluster.node('a').status().state, 'running');
    }
  });

  test(`with the third node down, a node that restarts ${byMs} ms off takes the time of the second (slow)`, async () => {
    await using cluster = await running();
    await leadOfLog(cluster);
    await cluster.crash('b');
    await cluster.crash('c');
    await cluster.drive(beginWith(cluster, 'c', byMs));
    await cluster.makeLeader('c');
    assert.equal(await leadOfLog(cluster), 0);
    await cluster.makeLeader('a');
    assert.equal(await leadOfLog(cluster), 0);
  });
}

test('a node that starts twice with a clock that is ahead does not believe what it has stored itself (slow)', async () => {
  await using cluster = await running();
  const ticket = await openTicket(cluster, hourMs);
  for (const nodeId of 'abc') await cluster.crash(nodeId);
  await cluster.drive(beginWith(cluster, 'a', 8 * hourMs));
  await cluster.run(3_000);
  await cluster.crash('a');
  await cluster.drive(beginWith(cluster, 'a', 8 * hourMs));
  await cluster.open('b', { electionPriority: 0 });
  await cluster.run(5_000);
  assert.equal(await leadOfLog(cluster), 0);
  await cluster.drive(cluster.node('b').commit(ticket));
});

test('a clock that runs fast without jumping takes the log along for a minute at most (slow)', async () => {
  await using cluster = await running();
  for (let second = 0; second < 62; second++) {
    jump(cluster, 'a', 500);
    await cluster.run(1_000);
  }
  await cluster.run(35_000);
  assert.equal(await leadOfLog(cluster), 0);
});

test('the log follows when most clocks are set forward, and an open ticket keeps its time to live (slow)', async () => {
  await using cluster = await running();
  const [kept, left] = [await openTicket(cluster, 10_000), await openTicket(cluster, 10_000)];
  for (const nodeId of 'bc') jump(cluster, nodeId, hourMs);
  await cluster.run(5_000);
  assert.equal(await leadOfLog(cluster), 3_600);
  await cluster.drive(cluster.node('a').commit(kept));
  await cluster.run(7_000);
  assert.deepEqual(await cluster.drive(cluster.node('a').tickets(1)), []);
  await assert.rejects(cluster.drive(cluster.node('a').commit(left)), {
    code: 'TICKET_DECIDED',
    details: { ticket: left, decision: 'expired' },
  });
});

test('the timestamps of a service go back when most clocks have been set back for a minute, and tickets still end (slow)', async () => {
  await using cluster = await running(3, asService);
  await openTicket(cluster, 70_000);
  for (const nodeId of 'abc') jump(cluster, nodeId, -hourMs);
  await cluster.run(55_000);
  assert.equal(await leadOfLog(cluster), 0);
  await cluster.run(10_000);
  assert.equal(await leadOfLog(cluster), -3_600);
  assert.equal((await cluster.drive(cluster.node('a').tickets(1))).length, 1);
  await cluster.run(7_000);
  assert.deepEqual(await cluster.drive(cluster.node('a').tickets(1)), []);
});

test('a node without peers believes a jump of its clock after a minute, also across a restart (slow)', async () => {
  await using cluster = await running(1, asService);
  const ticket = await openTicket(cluster, hourMs);
  jump(cluster, 'a', 8 * hourMs);
  await cluster.run(55_000);
  assert.equal(await leadOfLog(cluster), 0);
  await cluster.run(10_000);
  assert.equal(await leadOfLog(cluster), 8 * 3_600);
  await cluster.drive(cluster.node('a').commit(ticket));

  await cluster.restart('a');
  await cluster.run(55_000);
  assert.equal(await leadOfLog(cluster), 8 * 3_600);
  await cluster.run(10_000);
  assert.equal(await leadOfLog(cluster), 0);
  await cluster.restart('a');
  assert.ok(Math.abs(await leadOfLog(cluster)) <= 1);
});

test('a node that joins with a clock that is behind does not take a single node back', async () => {
  await using cluster = nodeCluster({ nodes: 2, firstMembers: 1, settings: slowTicks });
  await cluster.openAll();
  await leadOfLog(cluster);
  await cluster.drive(beginWith(cluster, 'b', -30_000, { join: [cluster.seat('a').endpoint] }));
  await cluster.run(8_000);
  assert.equal(await leadOfLog(cluster), 0);
  await cluster.makeLeader('b');
  assert.equal(await leadOfLog(cluster), 0);
});

test('timers go on in a partition without writes when the clock has been set back (slow)', async () => {
  let ringCount = 0;
  const ring = (_state: object, _input: void, { setTimer }: CommandContext): void => {
    ringCount += 1;
    setTimer('again', { afterMs: 10_000 }, 'ring');
  };
  const stateMachine = defineMachine({ initial: () => ({}), commands: { ring } });
  await using cluster = nodeCluster({ nodes: 1, settings: { ...slowTicks, stateMachine } });
  await cluster.openAll();
  await cluster.drive(cluster.node('a').service(stateMachine).ring());
  jump(cluster, 'a', -hourMs);
  await cluster.run(90_000);
  const before = ringCount;
  await cluster.run(33_000);
  assert.ok(ringCount - before >= 3);
});

test('without timers, timestamps rise through a correction, new leaders, restarts and a split (slow)', async () => {
  const stateMachine = defineMachine({ initial: () => new Map(), keyed: true, apply() {} });
  await using cluster = await running(3, { stateMachine, tickMs: 500 });
  let last = 0;
  const checkRising = async (nodeId: string, partitionId = 1): Promise<void> => {
    const handle = cluster.node(nodeId).partition(partitionId, stateMachine);
    const { timestamp } = await cluster.drive(handle.replicateAll([0, 0], { retry: true }));
    assert.ok(timestamp > last, `${last - timestamp} below the last one`);
    last = timestamp;
  };
  for (const nodeId of 'abc') jump(cluster, nodeId, -hourMs);
  await cluster.run(55_000);
  await checkRising('a');
  const drawn = cluster.node('b').timestamp();
  await cluster.run(15_000);
  assert.ok(cluster.seat('a').observed.some(({ name }) => name === 'time-corrected'));
  assert.ok(cluster.node('b').timestamp() > drawn);
  await checkRising('a');
  await cluster.makeLeader('c');
  await checkRising('c');

  await openTicket(cluster, 20_000);
  await cluster.run(18_000);
  assert.equal((await cluster.drive(cluster.node('a').tickets(1))).length, 1);
  await cluster.run(5_000);
  assert.deepEqual(await cluster.drive(cluster.node('a').tickets(1)), []);

  await cluster.drive(cluster.node('a').checkpoint(1));
  for (const nodeId of 'abc') await cluster.crash(nodeId);
  await cluster.drive(Promise.all(cluster.nodeIds.map((id) => beginWith(cluster, id, -hourMs))));
  await checkRising('b');
  const { partitionId } = await cluster.drive(cluster.node('b').splitPartition(1));
  await checkRising('b', partitionId);
});
