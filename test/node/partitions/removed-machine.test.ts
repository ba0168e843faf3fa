// The health of the nodes in a deployment that gives a machine up.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { NodeCalls } from '../../../src/ports/calls.ts';
import { addToAll, namedCluster, ones, tens } from '../../support/named-cluster.ts';
import { electionMs } from '../../support/node-cluster.ts';

test('a node without a machine of the cluster is healthy, unless one of its own has stopped (slow)', async () => {
  await using cluster = await namedCluster({ machines: { ones, tens } });
  await cluster.drive(addToAll(cluster.node('a'), tens));
  async function isReadyWith(nodeId: string, machine: typeof ones): Promise<boolean | undefined> {
    let calls: NodeCalls | undefined;
    const transport = cluster.network.transport();
    const open = transport.open.bind(transport);
    transport.open = (context) => {
      calls = context.calls;
      return open(context);
    };
    await cluster.restart(nodeId, { machines: { ones: machine }, transport });
    cluster.seat(nodeId).transport = transport;
    await cluster.run(5 * electionMs);
    await cluster.drive(addToAll(cluster.node(nodeId === 'a' ? 'b' : 'a'), ones));
    await cluster.run(electionMs);
    return calls?.isReady();
  }
  for (const nodeId of cluster.nodeIds) assert.equal(await isReadyWith(nodeId, ones), true);
  const { findings } = await cluster.drive(cluster.node('a').explain());
  assert.match(JSON.stringify(findings), /give the machine up with removeMachine/);
  const broken = () => ({
    apply: (entries: unknown[]) => (cluster.seat('c').node ? assert.fail('a bug') : entries),
    restore() {},
  });
  assert.equal(await isReadyWith('c', broken as never), false);
});
