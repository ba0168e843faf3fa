// One object with snapshots that serves several partitions never goes unnoticed, and nothing else
// is taken for that mistake.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import {
  type KommanderNode,
  type ObservedEvent,
  openNode,
  type StartOptions,
  type StateMachine,
} from '../../../src/index.ts';
import { nodeCluster } from '../../support/node-cluster.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { until } from '../../support/until.ts';

const withSnapshots = (): StateMachine => ({
  apply() {},
  snapshot: () => new Uint8Array(1),
  async restore() {},
});
const withRanges = (): StateMachine => ({
  ...withSnapshots(),
  snapshotRange: () => new Uint8Array(1),
  async restoreRange() {},
});
const withStore = (): StateMachine => ({
  ...withSnapshots(),
  openReplicaStore() {},
  closeReplicaStore() {},
  appliedIndex: () => 0,
});
const always = (machine: StateMachine) => () => machine;

async function open(t: TestContext, options: Partial<StartOptions>) {
  const logged: unknown[] = [];
  const logger = ({ level, name, fields }: ObservedEvent) =>
    void (name === 'machine-shared' && logged.push([level, fields.partitionIds]));
  const node = await openNode({ data: temporaryDirectory(t), tickMs: 10, logger, ...options });
  t.after(() => node.close());
  await node.waitForReady();
  return { node, logged };
}

async function sharingIdsAt(node: KommanderNode): Promise<unknown> {
  const { findings } = await node.explain();
  return findings.find(({ cause }) => cause === 'machine-shared')?.partitionIds;
}

for (const worker of [false, true]) {
  for (const make of [withSnapshots, withStore])
    test(`a node that gets one object for three partitions starts, and says so once (${make.name}, worker: ${worker}) (slow)`, async (t) => {
      const { node, logged } = await open(t, {
        worker,
        partitions: 3,
        stateMachine: always(make()),
      });
      assert.deepEqual(await sharingIdsAt(node), [1, 2, 3]);
      assert.deepEqual(logged, [['error', [1, 2]]]);
      await node.close();
    });

  test(`the object is noticed when a split gives it a second partition (worker: ${worker}) (slow)`, async (t) => {
    const { node, logged } = await open(t, { worker, stateMachine: always(withRanges()) });
    assert.deepEqual([await sharingIdsAt(node), logged], [undefined, []]);
    await node.splitPartition(1);
    await node.read(2);
    assert.deepEqual([await sharingIdsAt(node), logged], [[1, 2], [['error', [1, 2]]]]);
    await node.close();
  });

  test(`new objects, one without snapshots, and one for each name are correct (worker: ${worker}) (slow)`, async (t) => {
    // Each named machine is first made for inspection, with an id that it may not get.
    const machines = {
      one: always(withSnapshots()),
      two: always(withSnapshots()),
      many: withRanges,
    };
    const stateMachine = always({ apply() {} });
    const { node, logged } = await open(t, { worker, partitions: 2, stateMachine, machines });
    await until(() => node.partitionIds().length === 7);
    assert.deepEqual([await sharingIdsAt(node), logged], [undefined, []]);
    await node.close();
  });
}

test('every node reports the mistake of one', async () => {
  const shared = withSnapshots();
  const machine = (nodeId: string) => (nodeId === 'c' ? shared : withSnapshots());
  await using cluster = nodeCluster({ partitions: 2, machine });
  await cluster.openAll();
  await cluster.leader();
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.partialDeepStrictEqual(
    findings.find(({ cause }) => cause === 'machine-shared'),
    {
      partitionIds: [1, 2],
      evidence: ['on c, the same object with snapshot() was returned again'],
    },
  );
});
