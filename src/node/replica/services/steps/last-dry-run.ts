// Before a partition switches to a later version, each replica makes a dry run of the migration. A
// write after these dry runs may add a row at which the migration fails, and a failure in the
// switch stops all replicas. So the leader makes one more dry run, the last dry run, and appends
// nothing from its start until the switch. The switch therefore migrates exactly the state that has
// passed. The log shows none of this.

import type { Replicas } from '../../state/context.ts';
import type { Partition } from '../../state/partition.ts';
import { markDirty } from '../../turns.ts';
import { lastDryRunOf, tryMigration } from './dry-runs.ts';
import { mayFallSilent } from './migration-cost.ts';

/**
 * Whether the switch needs a last dry run: it does if the migration may pass on one state and fail
 * on another. The exception is a dry run that may block the node for long (`mayFallSilent`). The
 * leader would have to hand its leadership over before it, and so would every successor.
 */
export function needsLastDryRun(
  replicas: Replicas,
  partition: Partition,
  version: number,
): boolean {
  const { version: from = 0, isBuiltIn, _migrations } = partition.versionState?.facts ?? {};
  const canFail = _migrations?.canFail?.slice(0, version - from).includes(true) === true;
  return canFail && !isBuiltIn && !mayFallSilent(replicas, partition, version);
}

/**
 * Blocks the partition's writes until `releaseWrites`, and makes a dry run on the state at the end
 * of its log. The writes are not blocked while the dry run waits for other dry runs to end. Never
 * rejects.
 *
 * @returns false if there was no dry run, or if it has failed
 */
export async function passesLastDryRun(
  replicas: Replicas,
  partition: Partition,
  version: number,
): Promise<boolean> {
  const { versionState, raft } = partition;
  if (versionState === undefined) return false;
  // The leader appends no write while `heldInTerm` is its present term.
  const hold = (): void => {
    versionState.heldInTerm = raft.currentTerm;
  };
  const hasPassedAtLogEnd = (): boolean => {
    const dryRun = lastDryRunOf(partition);
    const hasPassed = dryRun?.version === version && dryRun.failure === undefined;
    return hasPassed && dryRun.index >= raft.log.lastIndex;
  };
  if (hasPassedAtLogEnd()) hold();
  else await tryMigration(replicas, partition, version, hold);
  return hasPassedAtLogEnd();
}

/** Lets the writes continue, if they were blocked. */
export function releaseWrites(replicas: Replicas, partition: Partition): void {
  if (partition.versionState?.heldInTerm === undefined) return;
  partition.versionState.heldInTerm = undefined;
  markDirty(replicas, partition);
}
