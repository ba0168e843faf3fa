// The option `holdVersions` pins a service to its present version. A node with that option still
// makes a dry run of the postponed migration on each of its replicas, so that a failure shows while
// the earlier code can still be deployed again. It needs no leader for that: the node may be the
// only one that has the new code.

import { heldVersionOf } from '../../service-versions/own-version.ts';
import type { Replicas } from '../../state/context.ts';
import { hasReplica, type Partition } from '../../state/partition.ts';
import { isLongAgo, knowsCommitted, lastDryRunOf, tryMigration } from './dry-runs.ts';

/** Called at every tick. */
export function tickHolds(replicas: Replicas): void {
  const { serviceSteps, node, settings } = replicas;
  if (settings.holdVersions.size === 0 || serviceSteps.isTryingHeld) return;
  if (node.tickCount % settings.electionTicks === 0) void tryHeld(replicas);
}

/** Never rejects. */
async function tryHeld(replicas: Replicas): Promise<void> {
  replicas.serviceSteps.isTryingHeld = true;
  for (const partition of [...replicas.partitions.values()])
    if (replicas.node.state === 'running' && isDue(replicas, partition))
      await tryMigration(replicas, partition, partition.versionState?.facts.newestVersion ?? 0);
  replicas.serviceSteps.isTryingHeld = false;
}

function isDue(replicas: Replicas, partition: Partition): boolean {
  const { versionState, applyState, stopError } = partition;
  if (versionState === undefined || stopError !== undefined || !hasReplica(partition)) return false;
  const { facts } = versionState;
  const dryRun = lastDryRunOf(partition);
  if (facts.isBuiltIn || facts.version === facts.newestVersion) return false;
  if (facts.version < (heldVersionOf(replicas, partition) ?? Infinity)) return false;
  if (!knowsCommitted(partition)) return false;
  if (dryRun?.version !== facts.newestVersion) return true;
  if (!isLongAgo(replicas, dryRun)) return false;
  // `holdVersions` may stay set for days, and a dry run blocks the application. So a dry run that
  // has passed is repeated only if it is too quick to be noticed. The switch makes its own dry run
  // anyway.
  const isQuick = dryRun.durationMs <= replicas.settings.tickMs;
  return dryRun.failure !== undefined || (isQuick && dryRun.index < applyState.lastApplied);
}
