// A restore and a recovery write a notice for the workflows, but a name makes no machine ours.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { utf8Text } from '../../../src/base/bytes.ts';
import type { StateMachine } from '../../../src/index.ts';
import { backedUp, opened, restored } from '../../support/backups.ts';
import { type NodeCluster, nodeCluster, text } from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

function counter(): StateMachine {
  let count = 0;
  return {
    apply: (entries) => entries.map(() => ++count),
    snapshot: () => text(`${count}`),
    async restore(data) {
      count = Number(utf8Text(await data.bytes()));
    },
  };
}

async function count(cluster: NodeCluster): Promise<unknown> {
  await cluster.run(500);
  const node = cluster.node('a');
  const own = node.partitionMap().partitions.find(({ machine }) => machine === 'workflows');
  return (await cluster.drive(node.replicate(own?.partitionId ?? -1, 'call', text('[]')))).result;
}

test('a machine of the program with the name workflows gets only its own entries', async (t) => {
  const settings = { machines: { workflows: counter } };
  await using old = await opened({ settings });
  assert.equal(await count(old), 1);
  await using copy = await restored((await backedUp(t, old, 'a')).directory, {
    nodes: 1,
    settings,
  });
  assert.equal(await count(copy), 2);
  assert.equal(await count(old), 2);
  await old.run(100);
  await using fresh = nodeCluster({ nodes: 1, settings });
  await recoverInto(fresh, await storesOf(old, 'a'));
  assert.equal(await count(fresh), 3);
});
