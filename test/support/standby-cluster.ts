// What the tests of the option `voters` share: a cluster whose machines come and go.

import assert from 'node:assert/strict';
import type { OwnNode } from '../../src/node/shared/api/node.ts';
import type { NodeOptions } from '../../src/node/shared/api/options.ts';
import { membersOf, through } from './changing-cluster.ts';
import { type NodeCluster, type NodeClusterOptions, nodeCluster, text } from './node-cluster.ts';

export interface StandbyCluster extends NodeCluster {
  /** Starts a node that joins through all other seats, and does not wait until it is ready. */
  start(nodeId: string, settings?: Partial<NodeOptions>): Promise<void>;
  /** Starts new nodes at the same time, and waits until they are ready. */
  launch(nodeIds: string, settings?: Partial<NodeOptions>): Promise<void>;
  unready(nodeId: string): Promise<readonly string[]>;
  ready(nodeId: string): Promise<void>;
  /** Waits until every partition has these members, such as `bcd/a`, as `nodeId` sees them. */
  reach(members: string, nodeId: string): Promise<void>;
  /** Writes to every partition. */
  write(nodeId: string): Promise<void>;
}

/** By default a, b and c with `voters: 3` and three partitions. `own` has options by node. */
export async function standbyCluster(
  options: NodeClusterOptions = {},
  own: Readonly<Record<string, Partial<NodeOptions>>> = {},
): Promise<StandbyCluster> {
  const { firstMembers = 3, settings = { voters: 3 } } = options;
  const base = nodeCluster({ nodes: 9, partitions: 3, ...options, firstMembers, settings });
  const first = base.nodeIds.slice(0, firstMembers);
  await base.drive(Promise.all(first.map((nodeId) => base.begin(nodeId, own[nodeId]))));
  const begin = (nodeId: string, given?: Partial<NodeOptions>): Promise<unknown> =>
    base.begin(nodeId, {
      ...through(base, base.followers(nodeId).join('')),
      ...own[nodeId],
      ...given,
    });
  const cluster: StandbyCluster = Object.assign(base, {
    async start(nodeId: string, given?: Partial<NodeOptions>) {
      await base.drive(begin(nodeId, given));
    },
    async launch(nodeIds: string, given?: Partial<NodeOptions>) {
      await base.drive(Promise.all(nodeIds.split('').map((nodeId) => begin(nodeId, given))));
      for (const nodeId of nodeIds) await cluster.ready(nodeId);
    },
    unready: async (nodeId: string) =>
      (await (base.node(nodeId) as OwnNode)._unreadyReasons?.()) ?? [],
    async ready(nodeId: string) {
      for (let count = 0; (await cluster.unready(nodeId)).length > 0; count++) {
        assert.ok(count < 2_000, `${nodeId} becomes ready: ${await cluster.unready(nodeId)}`);
        await base.run(5);
      }
    },
    async reach(members: string, nodeId: string) {
      const isThere = (): boolean => membersOf(base, nodeId).every((each) => each === members);
      await base.until(isThere, members, 10_000).catch(() => {
        assert.deepEqual(new Set(membersOf(base, nodeId)), new Set([members]));
      });
    },
    async write(nodeId: string) {
      const node = base.node(nodeId);
      for (const id of node.partitionIds().slice(1))
        await base.drive(node.replicate(id, 'put', text('x'), { retry: true }));
    },
  });
  for (const nodeId of first) await cluster.ready(nodeId);
  return cluster;
}
