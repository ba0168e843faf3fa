// Simulates bit rot: corrupts stored snapshots. A node that finds such damage must neither send nor
// restore the snapshot. If the node cannot start without the snapshot, its data is lost, so only
// nodes that every partition can spare are hit.

import { type Host, hostOf, openProcesses, type World } from '../world.ts';
import { keepsQuorumsWithout } from './membership.ts';

/**
 * Flips a bit of a stored snapshot whose name begins with `namePrefix`.
 * @returns whether the node has such a snapshot
 */
export function tryCorruptSnapshot(world: World, host: Host, namePrefix?: string): boolean {
  const snapshot = host.disk.tryRot(namePrefix);
  if (snapshot !== undefined) world.log.record('rot', { nodeId: host.nodeId }, { snapshot });
  return snapshot !== undefined;
}

/**
 * Corrupts a snapshot that is about to be sent, on the node that sends its bytes.
 * @returns whether there is one
 */
export function tryCorruptSnapshotInTransfer(world: World): boolean {
  for (const { host, layers } of openProcesses(world)) {
    for (const { source, stored } of layers?.replicas.snapshots.sends.values() ?? []) {
      const sender = source === undefined ? host : hostOf(world, source);
      if (stored === undefined || !isExpendable(world, sender)) continue;
      // Another node's snapshot of the same state shares only partition and index in its name.
      const [namePrefix] = /^p\d+-i\d+-/.exec(stored.name) ?? [];
      if (tryCorruptSnapshot(world, sender, namePrefix)) return true;
    }
  }
  return false;
}

/** Whether the cluster can survive the loss of this node's data. */
export function isExpendable(world: World, host: Host): boolean {
  if (host.isLost || host.expectedLoss !== undefined || !isFormed(world)) return false;
  return keepsQuorumsWithout(world, host);
}

/** Until all initial members have met, an emptied disk cannot be told from a new one. */
function isFormed(world: World): boolean {
  return openProcesses(world).every(({ layers }) => layers?.cluster.genesis.isComplete === true);
}
