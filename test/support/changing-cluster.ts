// What tests of changing members share: who the members are, nodes that join, and writes that go on
// meanwhile.

import assert from 'node:assert/strict';
import { isKommanderError } from '../../src/base/errors.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import { EntryKind } from '../../src/raft/types.ts';
import { codeOf, type NodeCluster, text } from './node-cluster.ts';

/** The members of each partition, as one of its voters knows them. */
export function membersOf(cluster: NodeCluster, nodeId = 'a'): string[] {
  const { roster } = cluster.node(nodeId).status();
  return cluster
    .node(nodeId)
    .partitionIds()
    .map((id) => {
      const voters = roster.filter(({ voterOf }) => voterOf.includes(id));
      const learners = roster.filter(({ learnerOf }) => learnerOf.includes(id));
      const shown = (list: typeof roster): string => list.map((each) => each.nodeId).join('');
      return `${shown(voters)}/${shown(learners)}`;
    });
}

/** The roster that a node knows, such as `a b c:joining`. */
export function rosterOf(cluster: NodeCluster, nodeId = 'a'): string {
  const { roster } = cluster.node(nodeId).status();
  return roster
    .map((each) => (each.phase === 'member' ? each.nodeId : `${each.nodeId}:${each.phase}`))
    .join(' ');
}

/** The option with which a node asks these nodes, one letter each. */
export function through(cluster: NodeCluster, nodeIds: string): { join: string[] } {
  return { join: nodeIds.split('').map((nodeId) => cluster.seat(nodeId).endpoint) };
}

/** Lets these nodes join at the same time, by default through a, until they have their replicas. */
export async function joinAll(
  cluster: NodeCluster,
  nodeIds: string,
  settings: Partial<NodeOptions> = {},
): Promise<void> {
  const options = { ...through(cluster, 'a'), ...settings };
  await cluster.drive(Promise.all(nodeIds.split('').map((each) => cluster.begin(each, options))));
  await joinsEnd(cluster, nodeIds);
}

/** Lets time pass until these nodes know of no node that is joining. */
export async function joinsEnd(cluster: NodeCluster, nodeIds: string): Promise<void> {
  const isDone = (nodeId: string): boolean => !rosterOf(cluster, nodeId).includes('joining');
  await cluster.until(() => nodeIds.split('').every(isDone), 'all nodes have their replicas');
}

/**
 * Writes to all partitions until it is told to end.
 * @returns what was acknowledged, by partition
 */
export function beginWrites(
  cluster: NodeCluster,
  nodeId: string,
): { readonly acknowledged: string[][]; end(): Promise<void> } {
  const node = cluster.node(nodeId);
  const acknowledged: string[][] = node.partitionIds().map(() => []);
  let isEnding = false;
  const writers = node.partitionIds().slice(1);
  const work = writers.map(async (id) => {
    for (let number = 0; !isEnding; number++) {
      const value = `${id}-${number}`;
      try {
        await node.replicate(id, 'put', text(value));
        acknowledged[id]?.push(value);
      } catch (error) {
        // Writes may fail while leadership moves; only the acknowledged ones count.
        assert.ok(isKommanderError(error) && error.retryable, codeOf(error));
      }
      await new Promise<void>((resolve) => {
        cluster.time.setTimer(3, resolve);
      });
    }
  });
  return {
    acknowledged,
    async end() {
      isEnding = true;
      await cluster.drive(Promise.all(work));
    },
  };
}

/** Isolates the node at the moment at which it sends a membership change, and waits for that. */
export async function isolateAtChange(cluster: NodeCluster, nodeId: string): Promise<void> {
  let isSent = false;
  cluster.network.dropWhen(({ from, frame }) => {
    isSent ||= frame.items.some(
      (item) =>
        item.kind === 'raft' &&
        item.message.type === 'appendEntries' &&
        item.message.entries.some(({ kind }) => kind === EntryKind.confChange),
    );
    return isSent && from === nodeId;
  });
  await cluster.until(() => isSent, 'the change is sent');
  cluster.isolate([nodeId]);
  cluster.network.dropWhen(undefined);
}
