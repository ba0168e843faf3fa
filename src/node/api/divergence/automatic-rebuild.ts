// Rebuilds the replicas whose stores are damaged, and those in doubt, without an administrator.
// "Healing" is this automatic rebuild from a peer's snapshot. A replica is in doubt if a command
// had another outcome on it than elsewhere. A state is discarded only when a peer's copy is stored,
// and a peer checks its own store before it serves a copy.

import { doubled } from '../../../base/backoff.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { messageOf } from '../../../base/thrown.ts';
import type { NodeId } from '../../../ports/transport.ts';
import { isConnected } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import {
  attendUnusable,
  checkNotDiverged,
  exchangeNow,
  hasOtherVoter,
  hasReplica,
  isDamaged,
  isInDoubt,
  leaderNode,
  replicaNodes,
  trustedSources,
} from '../../replica/index.ts';
import { nowMs } from '../../shared/index.ts';
import type { Api, RebuildState } from '../state/context.ts';
import { verifyOne } from './comparison-on-demand.ts';
import { writeDivergedStateFile } from './diverged-state-file.ts';
import { mustAwaitChange, notRebuiltError, rebuildFrom, rebuildMsMax } from './rebuild.ts';

export const healingLimits = {
  /** Attempts for one replica. The pause after each doubles, from one election timeout. */
  attemptsMax: 10,
  /**
   * A replica that is in doubt again after this many rebuilds has a fault that no rebuild fixes.
   */
  replacedMax: 3,
  /**
   * After this long without damage, the count of attempts is reset. The time is long, so that a
   * failing disk does not load the peers with rebuild after rebuild.
   */
  forgetMs: 3_600_000,
  /** Rebuilds that a node runs at a time. */
  underWayMax: 2,
};

/** Called at every tick. */
export function tickHealing(api: Api): void {
  const { replicas, autoRebuilds, rebuildingIds } = api;
  if (api.node.state !== 'running') return;
  for (const partition of [...replicasWithStoreTrouble(api), ...replicasInDoubt(api)]) {
    // A replica that cannot apply entries hands over its leadership. If its store is unusable and
    // there is no other voter, it stops.
    attendUnusable(replicas, partition);
    if (!(isDamaged(partition) || isInDoubt(partition)) || partition.stopError !== undefined)
      continue;
    const previousHealing = autoRebuilds.get(partition.id);
    const isRecent =
      previousHealing !== undefined && nowMs(api) - previousHealing.seenMs < healingLimits.forgetMs;
    const rebuildState: RebuildState = isRecent
      ? previousHealing
      : { count: 0, replacedCount: 0, dueMs: 0, seenMs: 0, failure: undefined };
    rebuildState.seenMs = nowMs(api);
    autoRebuilds.set(partition.id, rebuildState);
    if (rebuildState.isLost) continue;
    if (rebuildingIds.has(partition.id) || rebuildingIds.size >= healingLimits.underWayMax)
      continue;
    if (rebuildState.count >= healingLimits.attemptsMax || nowMs(api) < rebuildState.dueMs)
      continue;
    if (!isDamaged(partition) && rebuildState.replacedCount >= healingLimits.replacedMax) continue;
    const sources = sourcesOf(api, partition);
    // Each attempt tries the next source.
    const from = sources[rebuildState.count % sources.length];
    if (from !== undefined) void heal(api, partition, { from, rebuildState });
  }
}

/** The running replicas whose stores have a trouble. */
export function replicasWithStoreTrouble({ replicas }: Api): Partition[] {
  return [...replicas.stores.troubledPartitions].filter(
    (each) =>
      replicas.partitions.get(each.id) === each && hasReplica(each) && each.stopError === undefined,
  );
}

/** The running replicas that are in doubt. */
export function replicasInDoubt({ replicas }: Api): Partition[] {
  return [...replicas.outcomes.suspectedPartitions].filter(
    (each) => isInDoubt(each) && !each.stopError,
  );
}

/**
 * The nodes to rebuild from; for a damaged replica, the leader comes first. The list is empty
 * without a leader or while a split or merge must end first, so that no attempt is wasted.
 */
function sourcesOf(api: Api, partition: Partition): NodeId[] {
  const leader = leaderNode(api.replicas, partition);
  if (leader === undefined || !hasOtherVoter(partition)) return [];
  if (mustAwaitChange(api, partition)) return [];
  if (!isDamaged(partition))
    return trustedSources(api.replicas, partition).filter((nodeId) =>
      isConnected(api.peers, nodeId),
    );
  return [...new Set([leader, ...replicaNodes(api.replicas, partition)])].filter(
    (nodeId) => nodeId !== api.settings.nodeId && isConnected(api.peers, nodeId),
  );
}

/** Never rejects. */
async function heal(
  api: Api,
  partition: Partition,
  { from, rebuildState }: { readonly from: NodeId; readonly rebuildState: RebuildState },
): Promise<void> {
  const partitionId = partition.id;
  const attempt = rebuildState.count + 1;
  // A state that is too large for one attempt gets more time in the next.
  const timeoutMs = attempt * rebuildMsMax;
  try {
    // `prepare` runs when the peer's copy is stored, just before the state is replaced.
    const prepare = isDamaged(partition)
      ? undefined
      : () => saveDivergedState(api, partition, from);
    await rebuildFrom(api, { partitionId, from, timeoutMs, isRenewing: false }, prepare);
    rebuildState.failure = undefined;
    if (prepare !== undefined) {
      rebuildState.replacedCount += 1;
      void compareRebuilt(api, partition);
    }
  } catch (error) {
    rebuildState.failure = `from ${from}: ${messageOf(error)}`;
    const level = isKommanderError(error) && attempt < healingLimits.attemptsMax ? 'warn' : 'error';
    const fields = { partitionId, from, attempt, error };
    if (api.node.state === 'running') api.observe({ level, name: 'rebuild-failed', fields });
  }
  rebuildState.count = attempt;
  rebuildState.dueMs = nowMs(api) + doubled(api.settings.electionMs, attempt - 1);
}

/**
 * Compares the replicas after a rebuild. A difference is reported as in any other comparison. Never
 * rejects.
 */
async function compareRebuilt(api: Api, { id: partitionId }: Partition): Promise<void> {
  try {
    const { outcome } = await verifyOne(api, partitionId, {});
    const level = outcome === 'equal' ? 'info' : 'warn';
    api.observe({ level, name: 'rebuild-compared', fields: { partitionId, outcome } });
  } catch (error) {
    const level = isKommanderError(error) ? 'debug' : 'error';
    api.observe({ level, name: 'comparison-failed', fields: { partitionId, error } });
  }
}

/**
 * Saves the state of a replica in doubt to a file. First checks again that `from` can be trusted,
 * because either replica may have found further differences while the copy was made.
 *
 * @throws PARTITION_BUSY, and as `writeDivergedStateFile`
 */
async function saveDivergedState(api: Api, partition: Partition, from: NodeId): Promise<void> {
  const { replicas } = api;
  await checkNotDiverged(replicas, partition, [from]);
  // Compares the latest outcomes of commands with the peers.
  await exchangeNow(replicas);
  if (!trustedSources(replicas, partition).includes(from))
    throw notRebuiltError(partition, `the state on "${from}" may lack what a caller was given`);
  const path = await writeDivergedStateFile(api, partition);
  const fields = { partitionId: partition.id, path };
  if (path !== undefined) api.observe({ level: 'warn', name: 'state-kept-aside', fields });
}
