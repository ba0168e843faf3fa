// Named machines in backups, recoveries, readmissions and diagnosis.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { hashEnd } from '../../../src/cluster/hash-ranges.ts';
import { describeFacts } from '../../../src/offline/inspection.ts';
import { systemClock } from '../../../src/time/system-clock.ts';
import { backedUp, restored } from '../../support/backups.ts';
import {
  addToAll,
  countsOf,
  namedCluster,
  namesIn,
  ones,
  tens,
} from '../../support/named-cluster.ts';
import { electionMs, type NodeCluster, nodeCluster } from '../../support/node-cluster.ts';
import { recoverInto, storesOf } from '../../support/recovered-cluster.ts';

const settings = { machines: { ones, tens } };

async function filled(): Promise<NodeCluster> {
  const cluster = await namedCluster(settings, { nodes: 1 });
  const a = cluster.node('a');
  await cluster.drive(Promise.all([addToAll(a, ones), addToAll(a, tens)]));
  await cluster.drive(a.splitPartition(tens));
  return cluster;
}

async function assertWhole(cluster: NodeCluster, nodeId = 'a'): Promise<void> {
  assert.deepEqual(await cluster.drive(countsOf(cluster.node(nodeId), ones)), [1]);
  assert.deepEqual(await cluster.drive(countsOf(cluster.node(nodeId), tens)), [10]);
}

test('a backup is restored with its names, and with the options of the old cluster (slow)', async (t) => {
  await using cluster = await filled();
  const { directory } = await backedUp(t, cluster, 'a');
  await using fresh = await restored(directory, { nodes: 1, machine: undefined, settings });
  await assertWhole(fresh);
  await fresh.close('a');
  const wal = fresh.seat('a').disk.attach(systemClock);
  assert.deepEqual(describeFacts((await wal.open()).meta).machines, { ones: [2], tens: [3, 4] });
  await wal.close();
});

test('a recovery gives each machine its keys, also those of a merge that is replayed (slow)', async () => {
  await using cluster = await filled();
  await cluster.drive(cluster.node('a').splitPartition(ones));
  // The survivor has the merge in its log, and cannot store the merged state.
  const { disk } = cluster.seat('a');
  disk.beforeDurable = ({ writes }) => {
    if (writes.some(({ partitionId, base }) => partitionId === 4 && base))
      disk.snapshotState = 'full';
  };
  cluster
    .node('a')
    .mergePartitions(tens)
    .catch(() => {});
  await cluster.run(electionMs);
  // The commit index is stored with the next entry.
  await cluster.drive(cluster.node('a').route('other', tens).replicate('other'));
  await using fresh = nodeCluster({ nodes: 1, machine: undefined, settings });
  const recovery = await recoverInto(fresh, await storesOf(cluster, 'a'));
  assert.deepEqual(
    recovery.partitions.map(
      ({ machine, range }) => `${machine} ${range?.fromHash} ${range?.endHash}`,
    ),
    [
      'undefined undefined undefined',
      `ones 0 ${hashEnd / 2}`,
      `tens 0 ${hashEnd}`,
      `ones ${hashEnd / 2} ${hashEnd}`,
    ],
  );
  const ids = new Set<number>();
  for await (const item of recovery.logs()) if (item.kind === 'base') ids.add(item.partitionId);
  assert.ok(ids.has(4), 'the source has a log, although the map does not list it');
  await assertWhole(fresh);
  assert.equal(namesIn(fresh.node('a')), 'ones tens ones');
});

test('a node that has lost its disk is readmitted with the names of a later deployment (slow)', async () => {
  await using cluster = await namedCluster({ machines: { ones } });
  await cluster.drive(addToAll(cluster.node('a'), ones));
  await cluster.restart('a', settings);
  await cluster.run(5 * electionMs);
  const [finding] = (await cluster.drive(cluster.node('a').explain())).findings;
  assert.equal(finding?.cause, 'machine-not-placed');
  assert.match(`${finding.summary} ${finding.evidence}`, /calls to tens wait.*which lacks it/);
  for (const nodeId of 'bc') await cluster.restart(nodeId, settings);
  await cluster.drive(addToAll(cluster.node('a'), tens));
  await cluster.crash('c');
  await cluster.seat('c').disk.wipe();
  const c = await cluster.open('c', settings);
  await cluster.until(() => c.status().state === 'refused', 'c is refused');
  await cluster.drive(cluster.node('a').readmit('c'));
  await cluster.until(() => c.status().roster[2]?.voterOf.length === 3, 'c votes again');
  await assertWhole(cluster, 'c');
  const { partition } = await cluster.drive(c.explain({ machine: 'tens' }));
  assert.deepEqual([partition?.partitionId, partition?.machine], [3, 'tens']);
  await assert.rejects(c.explain({ machine: 'ten' }), { code: 'INVALID_ARGUMENT' });
  await cluster.restart('c', { machines: { ones } });
  await cluster.run(3 * electionMs);
  const { findings, partitions } = await cluster.drive(cluster.node('a').overview());
  assert.equal(findings[0]?.cause, 'replica-stopped');
  assert.ok(findings[0].evidence.includes('machines concerned: tens'));
  assert.equal(partitions[1]?.machine, 'ones');
});
