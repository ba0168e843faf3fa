// The step `check` on nodes: its gate, and what needs a node to show.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { test } from 'node:test';
import { command, defineMachine, type NodeOptions, query } from '../../src/index.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../support/node-cluster.ts';

type Ids = Map<string, string>;

const byKey = { key: (key: string) => key };
const shared = {
  name: 'ids',
  keyed: true as const,
  initial: (): Ids => new Map(),
  queries: { get: query(byKey, (ids: Ids, key) => ids.get(key)) },
  commands: {
    draw: command(byKey, () => randomUUID()),
    add: command(byKey, (ids: Ids, key): void => {
      ids.set(key, '');
    }),
    send: command(byKey, (_: Ids, _key, { send }): void => {
      send({ service: 'ids', command: 'refuse', key: 'bob' }, 'bob');
    }),
    refuse: command(byKey, (_: Ids, _key, { refuse }) => refuse('CLOSED')),
  },
};
const ids = defineMachine(shared);
const held = { holdGeneration: 15 };

async function deploy(cluster: NodeCluster, options: Partial<NodeOptions> = {}): Promise<void> {
  for (const nodeId of cluster.nodeIds) if (cluster.seat(nodeId).node) await cluster.crash(nodeId);
  const starts = cluster.nodeIds.map((id) => cluster.begin(id, { machines: { ids }, ...options }));
  await cluster.drive(Promise.all(starts));
}

test('a held cluster keeps the former rules, and the step then ends the way back', async () => {
  await using cluster = nodeCluster({ nodes: 3 });
  const draw = () => cluster.drive(cluster.node('a').service(ids).draw('ada'));
  const wayBack = async () => (await cluster.drive(cluster.node('a').upgradeStatus())).wayBack;
  await deploy(cluster, held);
  await assert.rejects(draw(), /randomUUID/);
  assert.equal((await wayBack()).generation, 15);
  await deploy(cluster);
  await cluster.run(10 * electionMs);
  assert.equal((await draw()).length, 36);
  const { generation, endedBy } = await wayBack();
  assert.deepEqual([generation, endedBy], [16, ['checkedCommands']]);
});

test('the step comes in the term of the step transact, once the last hold has gone', async () => {
  await using cluster = nodeCluster({ nodes: 3 });
  const start = (id: string, options = {}) => cluster.begin(id, { machines: { ids }, ...options });
  await cluster.drive(Promise.all([start('a'), start('b'), start('c', held)]));
  await cluster.makeLeader('a');
  const draw = () => cluster.drive(cluster.node('a').service(ids).draw('ada'));
  await assert.rejects(draw(), /randomUUID/);
  await cluster.crash('c');
  await cluster.drive(start('c'));
  await cluster.run(10 * electionMs);
  assert.equal((await draw()).length, 36);
});

test('a migration with UUIDs waits for the end of a hold, and then agrees', async () => {
  await using cluster = nodeCluster({ nodes: 3 });
  const migrate = (all: Ids): void => void all.set('ada', randomUUID());
  const later = defineMachine({ ...shared, version: 2, previous: ids, migrate });
  const values = async () => {
    await cluster.run(40 * electionMs);
    const asked = cluster.nodeIds.map((id) => cluster.node(id).service(later).get('ada'));
    return [...new Set(await cluster.drive(Promise.all(asked)))];
  };
  await deploy(cluster, held);
  await cluster.drive(cluster.node('a').service(ids).add('ada'));
  await deploy(cluster, { ...held, machines: { ids: later } });
  assert.deepEqual(await values(), ['']);
  await deploy(cluster, { machines: { ids: later } });
  assert.deepEqual(
    (await values()).map((id) => id?.length),
    [36],
  );
});

test('a message that fails again keeps its sender, also one that failed before the step', async () => {
  await using cluster = nodeCluster({ nodes: 1 });
  const failed = async () => {
    await cluster.run(10 * electionMs);
    const [first] = await cluster.drive(cluster.node('a').failedMessages(ids));
    return first ?? assert.fail('no message has failed');
  };
  const retried = async () => {
    const { id } = await failed();
    await cluster.drive(cluster.node('a').retryFailedMessage(ids, id));
    assert.notEqual((await failed()).id, id);
    return (await failed()).from.key;
  };
  await deploy(cluster, held);
  await cluster.drive(cluster.node('a').service(ids).send('eve'));
  assert.equal(await retried(), 'bob');
  await cluster.drive(cluster.node('a').removeFailedMessage(ids, (await failed()).id));
  await cluster.drive(cluster.node('a').service(ids).send('ada'));
  await failed();
  await deploy(cluster);
  assert.deepEqual([await retried(), await retried()], ['ada', 'ada']);
});
