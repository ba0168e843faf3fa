// In whichever way a leader gives way, its successor is a voter that has applied the log, if there
// is one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { handOverTopic } from '../../../src/node/control/balance/moves.ts';
import type { StateMachine } from '../../../src/ports/state-machine.ts';
import { electionMs, type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';

/** What the machines of a test do, by node. */
interface Troubles {
  /** Its `restore` and `apply` wait until `release` is called. */
  held?: string;
  failing?: string;
}

async function ledByA() {
  const troubles: Troubles = {};
  const { promise: released, resolve: release } = Promise.withResolvers<void>();
  const machine = (nodeId: string): StateMachine => ({
    async apply(entries) {
      if (troubles.failing === nodeId) throw new Error('the machine fails');
      if (troubles.held === nodeId) await released;
      return entries.map(() => undefined);
    },
    snapshot: () => text('state'),
    async restore(data) {
      await data.bytes();
      if (troubles.held === nodeId) await released;
    },
  });
  const cluster = nodeCluster({ machine, settings: { trailingEntries: 0 } });
  await cluster.openAll();
  for (const partitionId of [0, 1]) await cluster.makeLeader('a', partitionId);
  await write(cluster);
  const close = async () => {
    release();
    await cluster[Symbol.asyncDispose]();
  };
  return { cluster, troubles, release, [Symbol.asyncDispose]: close };
}

type Scene = Awaited<ReturnType<typeof ledByA>>;

function write(cluster: NodeCluster) {
  return cluster.drive(cluster.node('a').replicate(1, 'put', text('x')));
}

function writeInBackground(cluster: NodeCluster): void {
  cluster
    .node('a')
    .replicate(1, 'put', text('x'))
    .catch(() => {});
}

const causes = {
  async 'restores a snapshot'({ cluster, troubles }: Scene, nodeId: string, own = {}) {
    await cluster.close(nodeId);
    for (let round = 0; round < 2; round++) {
      await write(cluster);
      await cluster.drive(cluster.node('a').checkpoint(1));
    }
    await cluster.run(3 * electionMs);
    await cluster.open(nodeId, own);
    troubles.held = nodeId;
    const { commitIndex } = cluster.node('a').status().partitions[1] ?? assert.fail();
    const hasLog = () => cluster.node(nodeId).status().partitions[1]?.commitIndex === commitIndex;
    await cluster.until(hasLog, 'it has stored the snapshot');
    await cluster.run(electionMs / 10);
  },
  async 'is behind with applying'({ cluster, troubles }: Scene, nodeId: string, own = {}) {
    await cluster.close(nodeId);
    await cluster.open(nodeId, own);
    troubles.held = nodeId;
    await write(cluster);
    await cluster.run(2.5 * electionMs);
  },
};

const ways = {
  closes: ({ cluster }: Scene) => void cluster.node('a').close(),
  'loses its vote': ({ cluster }: Scene) => {
    const changing = cluster.node('a').setMembers({ a: 'learner' }, { partitions: [1] });
    changing.catch(() => {});
  },
  'has a failed machine': ({ cluster, troubles }: Scene) => {
    troubles.failing = 'a';
    writeInBackground(cluster);
  },
  'has a failed disk': ({ cluster }: Scene) => {
    cluster.seat('a').disk.fail();
    writeInBackground(cluster);
  },
  'has a full disk': ({ cluster }: Scene) => {
    cluster.seat('a').disk.fill();
    writeInBackground(cluster);
  },
  'has a slow disk': ({ cluster }: Scene) => {
    cluster.seat('a').disk.latencyMs = 5 * electionMs;
    writeInBackground(cluster);
  },
};

/** The nodes that are told to campaign, until one of them leads. */
async function chosenIn(scene: Scene, giveWay: (scene: Scene) => void): Promise<string[]> {
  const { cluster } = scene;
  const chosen = new Set<string>();
  cluster.network.dropWhen(({ to, frame }) => {
    for (const item of frame.items)
      if (item.kind === 'raft' && item.partitionId === 1 && item.message.type === 'timeoutNow')
        chosen.add(to);
    return false;
  });
  giveWay(scene);
  await cluster.until(() => ['b', 'c'].some((id) => cluster.node(id).isLeader(1)), 'another leads');
  return [...chosen];
}

/** Both orders, because a leader that knows nothing takes the first. */
const pairs = [
  ['b', 'c'],
  ['c', 'b'],
] as const;

for (const [way, giveWay] of Object.entries(ways)) {
  for (const [cause, holdUp] of Object.entries(causes)) {
    test(`a leader that ${way} passes over a voter that ${cause} (slow)`, async () => {
      for (const [held, ready] of pairs) {
        await using scene = await ledByA();
        await holdUp(scene, held);
        assert.deepEqual(await chosenIn(scene, giveWay), [ready]);
      }
    });
  }
}

for (const [cause, holdUp] of Object.entries(causes)) {
  test(`a leader that has just been elected passes over a voter that ${cause} (slow)`, async () => {
    for (let phase = 0; phase < 4; phase++) {
      await using scene = await ledByA();
      const { cluster } = scene;
      await holdUp(scene, 'b', { electionPriority: 3 });
      await cluster.run((phase * electionMs) / 4);
      for (const nodeId of ['c', 'a']) {
        await cluster.makeLeader(nodeId, 1);
        await cluster.run(electionMs / 5);
      }
      assert.deepEqual(await chosenIn(scene, ways.closes), ['c']);
    }
  });
}

test('a voter that has applied the log is preferred to one of a higher priority', async () => {
  await using scene = await ledByA();
  await causes['restores a snapshot'](scene, 'b', { electionPriority: 3 });
  assert.deepEqual(await chosenIn(scene, ways.closes), ['c']);
});

test('a voter is a successor again a tick after it has caught up', async () => {
  await using scene = await ledByA();
  await causes['restores a snapshot'](scene, 'b', { electionPriority: 3 });
  scene.release();
  await scene.cluster.run(electionMs / 5);
  assert.deepEqual(await chosenIn(scene, ways.closes), ['b']);
});

test('a leader hands over although all voters are behind with applying', async () => {
  await using scene = await ledByA();
  await causes['is behind with applying'](scene, 'b');
  await scene.cluster.close('c');
  await scene.cluster.run(electionMs);
  assert.deepEqual(await chosenIn(scene, ways.closes), ['b']);
});

test('the balancer cannot hand the leadership to a voter until that has restored its state', async () => {
  await using scene = await ledByA();
  const { cluster } = scene;
  await causes['restores a snapshot'](scene, 'b');
  await cluster.run(20 * electionMs);
  const { control } = cluster.seat('a').layers ?? assert.fail();
  const handOver = async () => handOverTopic.answer(control, { partitionId: 1, to: 'b' }, 'c');
  assert.equal((await cluster.driveFailure(handOver())).code, 'TRANSFER_REFUSED');
  scene.release();
  await cluster.run(1.2 * electionMs);
  await cluster.drive(handOver());
  assert.ok(cluster.node('b').isLeader(1));
});
