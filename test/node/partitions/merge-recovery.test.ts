// Merges whose replicas change after they were aligned.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { must } from '../../../src/base/assert.ts';
import type { PartitionStatus } from '../../../src/index.ts';
import type { Transport } from '../../../src/ports/transport.ts';
import { type CounterCluster, counterCluster } from '../../support/counter-cluster.ts';
import { codeOf, electionMs } from '../../support/node-cluster.ts';

test('a merge that is appended but lacks a quorum with its source gets one (slow)', async () => {
  const stored = Promise.withResolvers<void>();
  await using cluster = await counterCluster({ nodes: 4, partitions: 2 }, (machine, nodeId) => ({
    ...machine,
    async snapshot() {
      if (nodeId === 'c') await stored.promise;
      return machine.snapshot?.() ?? [];
    },
  }));
  const unreached = new Map<string, number>();
  const transport = cluster.network.transport();
  const node = await cluster.restart('a', {
    transport: {
      ...transport,
      send(peer, lane, frame, sent) {
        const items = frame.items.filter(
          (item) => item.kind !== 'raft' || item.partitionId !== unreached.get(peer),
        );
        return transport.send(peer, lane, { ...frame, items }, sent);
      },
    },
  });
  for (const id of [0, 1, 2]) await cluster.makeLeader('a', id);
  await cluster.countAll('a');
  unreached.set('d', 2).set('c', 1);
  const merge = node.mergePartitions(1, 2);
  await cluster.until(() => node.partitionMap().changes[0]?.phase === 'applying', 'it is aligned');
  await cluster.drive(node.changeMembership(2, [{ kind: 'remove', nodeId: 'd' }]));
  stored.resolve();
  await cluster.run(electionMs / 2);
  unreached.delete('d');
  await cluster.drive(merge, 100 * electionMs);
  assert.deepEqual(node.partitionIds(), [0, 1]);
  unreached.clear();
  await cluster.check();
});

interface Scene extends CounterCluster {
  /** Tells whether a gets no message of partition 1 through to this peer. */
  readonly link: { isCut: (peer: string) => boolean };
  /** The connections of a. They outlast its crash, so that a is silent but seems to be there. */
  readonly transport: Transport;
  /** Lets the source store its sealed state, so that the merge is appended. */
  readonly release: () => void;
}

/**
 * Begins to merge partition 2 into 1, both on abc and led by a. While the driver waits for these
 * three to store the source, the target gets other members: d votes, but lacks the source.
 */
async function movedTarget(roles: Readonly<Record<string, 'none'>>): Promise<Scene> {
  const stored = Promise.withResolvers<void>();
  const cluster = await counterCluster({ nodes: 4, partitions: 2 }, (machine, _, partitionId) => ({
    ...machine,
    async snapshot() {
      if (partitionId === 2) await stored.promise;
      return machine.snapshot?.() ?? [];
    },
  }));
  const link: Scene['link'] = { isCut: () => false };
  const transport = cluster.network.transport();
  const a = await cluster.restart('a', {
    transport: {
      ...transport,
      send(peer, lane, frame, sent) {
        const items = frame.items.filter(
          (item) => item.kind !== 'raft' || item.partitionId !== 1 || !link.isCut(peer),
        );
        return transport.send(peer, lane, { ...frame, items }, sent);
      },
    },
  });
  for (const id of [0, 1, 2]) await cluster.makeLeader('a', id);
  await cluster.drive(a.setMembers({ d: 'none' }, { partitions: [1, 2] }));
  await cluster.countAll('a');
  // The tests end a, and this call with it.
  a.mergePartitions(1, 2).catch(codeOf);
  await cluster.until(() => a.partitionMap().changes[0]?.phase === 'applying', 'it is aligned');
  await cluster.drive(a.setMembers({ ...roles, d: 'voter' }, { partitions: [1] }));
  return { ...cluster, link, transport, release: stored.resolve };
}

function targetOn(scene: Scene, nodeId: string): PartitionStatus {
  return must(scene.node(nodeId).status({ fromPartition: 1 }).partitions[0], 'it has the target');
}

/** Leaves the merge in the log of a, where it needs d. */
async function appendMerge(scene: Scene): Promise<void> {
  const { lastIndex } = targetOn(scene, 'a');
  scene.release();
  await scene.until(() => targetOn(scene, 'a').lastIndex > lastIndex, 'the merge is appended');
  await scene.run(electionMs / 4);
  assert.equal(targetOn(scene, 'a').commitIndex, lastIndex);
}

async function mergeEnds(scene: Scene): Promise<void> {
  const isMerged = (): boolean => scene.node('b').partitionIds().length === 2;
  await scene.until(isMerged, 'the merge ends', 30 * electionMs);
  await scene.countAll('b');
}

test('a merge ends although it keeps a new leader of its target from committing (slow)', async () => {
  await using scene = await movedTarget({ b: 'none', c: 'none' });
  await appendMerge(scene);
  await scene.crash('a');
  await scene.transport.close();
  await scene.open('a');
  await mergeEnds(scene);
  await scene.check(5 * electionMs);
});

test('a merge and the removal of a voter that it needs do not wait for each other (slow)', async () => {
  await using scene = await movedTarget({ b: 'none', c: 'none' });
  await appendMerge(scene);
  const removal = scene.node('a').setMembers({ d: 'removed' });
  await mergeEnds(scene);
  assert.deepEqual((await scene.drive(removal)).removed, ['d']);
});

test('a merge settles although only a silent leader knew that it was committed (slow)', async () => {
  await using scene = await movedTarget({ c: 'none' });
  const { lastIndex } = targetOn(scene, 'a');
  scene.link.isCut = (peer) => peer === 'd' || targetOn(scene, 'a').commitIndex > lastIndex;
  scene.release();
  const phase = (): string | undefined => scene.node('b').partitionMap().changes[0]?.phase;
  await scene.until(() => phase() === 'settling', 'it is committed');
  await scene.crash('a');
  assert.ok(targetOn(scene, 'b').commitIndex <= lastIndex);
  await mergeEnds(scene);
  await scene.transport.close();
  await scene.check();
});
