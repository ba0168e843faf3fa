// A write after the dry runs that the migration fails at: the switch does not happen, and no
// replica stops.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { sleep } from '../../../src/base/sleep.ts';
import { defineMachine, type StateMachine } from '../../../src/index.ts';
import { type Database, sqlite } from '../../../src/sqlite/index.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';

const users = 'CREATE TABLE users (mail TEXT)';
const operations = {
  commands: {
    add: (db: Database, mail: string) => db.run('INSERT INTO users VALUES (?)', mail).changes,
    clear: (db: Database) => db.run('DELETE FROM users').changes,
  },
  queries: { count: (db: Database) => db.all('SELECT 1 FROM users').length },
};
const first = defineMachine({ initial: sqlite({ schema: users }), ...operations });
const unique = 'CREATE UNIQUE INDEX by_mail ON users (mail)';

interface Tried {
  readonly nodeId: string;
  readonly isLast: boolean;
}

/** `afterDryRun` runs when a dry run has read its state, and before it ends. */
async function deployed(
  migrate: string,
  afterDryRun: (cluster: NodeCluster, tried: Tried) => Promise<unknown>,
): Promise<NodeCluster> {
  const initial = sqlite({ schema: `${users}; ${migrate}` });
  const second = defineMachine({ version: 2, previous: first, initial, migrate, ...operations });
  const cluster = nodeCluster({ settings: { stateMachine: first } });
  await cluster.openAll();
  await cluster.drive(add(cluster, 'a', 'ada'));
  for (const nodeId of cluster.nodeIds) {
    const stateMachine = (): StateMachine => {
      const machine = second();
      const tryVersion = machine.tryVersion?.bind(machine);
      machine.tryVersion = async (version, isLast = false) => {
        await tryVersion?.(version, isLast);
        await afterDryRun(cluster, { nodeId, isLast });
      };
      // Under the clock of a test, SQL would hold the event loop.
      const agenda = machine.agenda?.bind(machine) ?? assert.fail('a service has an agenda');
      machine.agenda = async () => {
        const { _migrations, ...rest } = await agenda();
        return {
          ...rest,
          ...(_migrations && { _migrations: { ..._migrations, kinds: ['concurrent'] } }),
        };
      };
      return machine;
    };
    await cluster.restart(nodeId, { stateMachine });
  }
  return cluster;
}

function add(cluster: NodeCluster, nodeId: string, mail: string): Promise<unknown> {
  const node = cluster.node(nodeId);
  const { type, data } = first.encode({ name: 'add', input: mail });
  return node.replicate(node.partitionOf(''), type, data, { timeoutMs: 100 * electionMs });
}

function versionsIn(cluster: NodeCluster): unknown[] {
  return cluster.nodeIds.map((id) => cluster.node(id).status().partitions[1]?.machineVersion);
}

test('a duplicate after all trials keeps the old version, until it is deleted (slow)', async () => {
  let trialCount = 0;
  await using cluster = await deployed(unique, async (cluster, { nodeId }) => {
    if (++trialCount === 3) await add(cluster, nodeId, 'ada');
  });
  await cluster.until(() => trialCount === 3, 'three trials');
  await cluster.run(5 * electionMs);
  const node = cluster.node('b');
  const { machines } = await cluster.drive(node.upgradeStatus());
  assert.match(JSON.stringify(machines), /failed in a dry run on .*UNIQUE constraint failed/);
  assert.deepEqual(versionsIn(cluster), [1, 1, 1]);
  const { type, data } = first.encode({ name: 'clear', input: undefined });
  await cluster.drive(node.replicate(node.partitionOf(''), type, data));
  await cluster.run(40 * electionMs);
  assert.deepEqual(versionsIn(cluster), [2, 2, 2]);
});

for (const isLeaderLost of [false, true]) {
  test(`a duplicate during a long last trial stops no replica, if the leader ${isLeaderLost ? 'changes' : 'stays'} (slow)`, async () => {
    let writes: Promise<unknown> | undefined;
    await using cluster = await deployed(unique, async (cluster, { nodeId, isLast }) => {
      if (writes !== undefined) return undefined;
      if (!isLast) return add(cluster, nodeId, `at ${nodeId}`);
      const node = cluster.node(nodeId);
      const [other = ''] = cluster.followers(nodeId);
      writes = Promise.allSettled([nodeId, other].map((id) => add(cluster, id, 'ada')));
      if (isLeaderLost) await node.transferLeadership(node.partitionOf(''), other);
      // The passes of the other replicas grow old meanwhile.
      return sleep(cluster.time, 20 * electionMs);
    });
    await cluster.until(() => writes !== undefined, 'the last trial');
    await cluster.run(25 * electionMs);
    assert.deepEqual(versionsIn(cluster), isLeaderLost ? [1, 1, 1] : [2, 2, 2]);
    for (const id of cluster.nodeIds) await cluster.drive(add(cluster, id, `later at ${id}`));
  });
}

test('a migration that no row can fail has no last trial (slow)', async () => {
  const lasts: boolean[] = [];
  await using cluster = await deployed('CREATE INDEX by_mail ON users (mail)', (cluster, tried) => {
    lasts.push(tried.isLast);
    return add(cluster, tried.nodeId, 'ada');
  });
  await cluster.until(() => versionsIn(cluster).every((each) => each === 2), 'the switch');
  assert.deepEqual(lasts, [false, false, false]);
});
