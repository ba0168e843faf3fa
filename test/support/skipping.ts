// Does in a test cluster what an operator does with an entry that stops every replica.

import assert from 'node:assert/strict';
import { must } from '../../src/base/assert.ts';
import { isKommanderError, type KommanderError } from '../../src/base/errors.ts';
import { skipEntry } from '../../src/tools.ts';
import type { NodeCluster } from './node-cluster.ts';

export function stopOf(cluster: NodeCluster, nodeId: string): KommanderError | undefined {
  const event = cluster.seat(nodeId).observed.findLast(({ name }) => name === 'replica-stopped');
  return event?.fields.error as KommanderError | undefined;
}

/** Waits until the node has stopped, and kills it. @returns the name of the entry */
export async function named(cluster: NodeCluster, nodeId: string): Promise<string> {
  await cluster.until(() => stopOf(cluster, nodeId) !== undefined, `${nodeId} stops`);
  await cluster.run(10);
  await cluster.crash(nodeId);
  const error = stopOf(cluster, nodeId);
  assert.ok(isKommanderError(error, 'APPLY_FAILED'));
  return must(error.details.entry, 'the error names the entry');
}

export function skip(cluster: NodeCluster, nodeId: string, entry: string): Promise<string> {
  return cluster.drive(skipEntry({ wal: cluster.seat(nodeId).disk.attach(cluster.time), entry }));
}

/** Each node names the entry when it gets there, unless a peer has told it of the skip before. */
export async function skipEverywhere(
  cluster: NodeCluster,
  onOpen?: (nodeId: string) => void,
): Promise<void> {
  const done = new Set<string>();
  for (let round = 0; round < 5; round++) {
    await cluster.run(300);
    for (const nodeId of cluster.nodeIds) {
      if (done.has(nodeId) || stopOf(cluster, nodeId) === undefined) continue;
      await skip(cluster, nodeId, await named(cluster, nodeId));
      await cluster.open(nodeId);
      onOpen?.(nodeId);
      done.add(nodeId);
    }
  }
  assert.ok(done.size > 0);
}
