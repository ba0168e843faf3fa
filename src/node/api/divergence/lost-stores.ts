// Notices that no replica of a raw machine has a usable store, so that no rebuild can succeed. The
// callers are then told what to do. The replicas keep their votes, and one store that is put back
// heals all others.

import { KommanderError } from '../../../base/errors.ts';
import type { Partition } from '../../replica/index.ts';
import { failCallers, hasServiceStore, isDamaged, replicaNodes } from '../../replica/index.ts';
import { askSections } from '../diagnosis/inquiry.ts';
import type { Api } from '../state/context.ts';
import { replicasWithStoreTrouble } from './automatic-rebuild.ts';

/** Called at every tick, and asks each peer at most once per election timeout. */
export function tickLostStores(api: Api): void {
  const { node, settings } = api;
  if (node.state !== 'running' || node.tickCount % settings.electionTicks !== 0) return;
  // The damaged database of a service may still serve its callers.
  const partitions = replicasWithStoreTrouble(api).filter((each) => !hasServiceStore(each));
  if (partitions.length > 0) void askPeers(api, partitions);
}

async function askPeers(api: Api, partitions: readonly Partition[]): Promise<void> {
  const peersOf = (partition: Partition) =>
    replicaNodes(api.replicas, partition).filter((nodeId) => nodeId !== api.settings.nodeId);
  const asking = [...new Set(partitions.flatMap(peersOf))].map(
    async (peer) => [peer, (await askSections(api, peer, ['stores'])).stores] as const,
  );
  const reports = new Map(await Promise.all(asking));
  for (const partition of partitions) {
    const { id: partitionId, trouble } = partition;
    const healing = api.autoRebuilds.get(partitionId);
    if (healing === undefined || !isDamaged(partition) || api.node.state !== 'running') continue;
    const wasLost = healing.isLost;
    healing.isLost = peersOf(partition).every((peer) =>
      reports
        .get(peer)
        ?.some((each) => each.partitionId === partitionId && each.kind === 'damaged'),
    );
    if (!healing.isLost) continue;
    const error = new KommanderError(
      `${trouble?.message}, and no other replica has the state. Put the store of one node back and restart that node, or restore a backup`,
      { code: 'APPLY_FAILED', details: { partitionId } },
    );
    if (!wasLost)
      api.observe({ level: 'error', name: 'rebuild-failed', fields: { partitionId, error } });
    failCallers(api.replicas, partition, error);
  }
}
