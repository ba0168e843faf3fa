// A trial (a long simulated fault under which progress is checked) of catching up. A follower is
// cut off until the leader has compacted the entries that it lacks, and comes back among steady
// writes. Its disk is 1.5 times as fast as the writes arrive, and the state is so large that a
// checkpoint falls due while the follower catches up.

import type { PartitionId, WalBatch } from '../../../../ports/wal.ts';
import { entryBytesOf } from '../../../../raft/log.ts';
import { isMember } from '../../../../raft/membership.ts';
import { Role } from '../../../../raft/types.ts';
import { oneOf } from '../../plan/options.ts';
import { ViolationError } from '../../records/violation.ts';
import { isFixed, leaderOf, type NodeProcess, raftOf, type World } from '../../world.ts';
import { setAllLinks } from '../interventions.ts';
import { type TrialContext, waitUntil } from './health.ts';

const entryBytes = 1_000;
/** Writes per election timeout. */
const writeCount = 10;
const stateBytes = 60_000;
/** How much faster than the writes the follower is. */
const followerSpeedup = 1.5;
const snapshotsMax = 2;

export async function catchUp(world: World, context: TrialContext): Promise<void> {
  const { trial, random, nodeProcess } = context;
  const { electionMs, applyMsMax, nodeSettings } = world.settings;
  const { trailingEntries = 0, checkpointEntries = 0 } = nodeSettings;
  // Skip the trial if the state machine is too slow, or if the log would not be compacted in time.
  if (applyMsMax > 5 || Math.max(trailingEntries, checkpointEntries) > 100) return;
  const followed = followedIds(world, nodeProcess);
  if (followed.length === 0 || world.activeModel?.checkTrial === undefined) return;
  const partitionId = oneOf(random, followed);
  const leader = leaderOf(world, partitionId);
  if (leader === undefined) return;
  trial.paddings.set(partitionId, stateBytes);
  // Pauses the ordinary clients, whose writes would make the follower slower than the load.
  world.idleUntilMs = world.time.monotonicMs() + electionMs;
  void world.activeModel.checkTrial({
    kind: 'catchUp',
    partitionId,
    nodeId: leader.host.nodeId,
    entryBytes,
    gapMs: electionMs / writeCount,
    get isActive() {
      return world.trial === trial;
    },
  });
  await fallBehindAndReturn(world, context, { leader, partitionId });
}

/** The partitions with keys in which this process is a follower. */
function followedIds(world: World, { layers }: NodeProcess): PartitionId[] {
  return (world.ranges?.map.ranges ?? [])
    .map(({ partitionId }) => partitionId)
    .filter((partitionId) => {
      const raft = layers?.replicas.partitions.get(partitionId)?.raft;
      if (raft === undefined || isFixed(world, partitionId)) return false;
      return raft.role === Role.follower && isMember(raft.confState, raft.id);
    });
}

async function fallBehindAndReturn(
  world: World,
  { trial, nodeProcess }: TrialContext,
  { leader, partitionId }: { readonly leader: NodeProcess; readonly partitionId: PartitionId },
): Promise<void> {
  const { nodeId } = nodeProcess.host;
  const followerRaft = raftOf(nodeProcess, partitionId);
  const leaderRaft = raftOf(leader, partitionId);
  if (followerRaft === undefined || leaderRaft === undefined) return;
  const circumstances = (): string =>
    [
      leaderRaft.currentTerm,
      leaderRaft.role,
      leaderRaft.confIndex,
      world.ranges?.map.version,
    ].join();
  const initialCircumstances = circumstances();
  const isDisturbed = (): boolean => {
    world.idleUntilMs = world.time.monotonicMs() + world.settings.electionMs;
    const isChanging = (world.ranges?.map.changes.length ?? 0) > 0;
    return (
      isChanging ||
      leader.clock.isDead ||
      nodeProcess.clock.isDead ||
      circumstances() !== initialCircumstances
    );
  };
  setAllLinks(world, nodeId, 'cut');
  const isBehind = () =>
    isDisturbed() || leaderRaft.log.compactedIndex > followerRaft.log.lastIndex;
  const hasFallenBehind = await waitUntil(world, { trial, elections: 20 }, isBehind);
  setAllLinks(world, nodeId, 'up');
  if (!hasFallenBehind) return;
  world.log.record('catches-up', { nodeId, partitionId });
  trial.delays.set(nodeId, (batch) => delayOf(world, batch, partitionId));
  const snapshotIndexes = new Set([nodeProcess.restoredIndexes.get(partitionId)]);
  await waitUntil(world, { trial, elections: 60 }, () => {
    if (isDisturbed()) return true;
    const count = snapshotIndexes.add(nodeProcess.restoredIndexes.get(partitionId)).size - 1;
    if (count > snapshotsMax)
      throw new ViolationError(
        'A follower that is faster than the writes catches up with one snapshot, or two',
        `${nodeId} has needed ${count}`,
        partitionId,
      );
    const storedIndex = leaderRaft.progress.get(followerRaft.id)?.matchIndex ?? 0;
    if (leaderRaft.log.lastIndex - storedIndex > 2) return false;
    world.coverage.caughtUp += 1;
    return true;
  });
}

function delayOf({ settings }: World, { writes }: WalBatch, partitionId: PartitionId): number {
  const write = writes.find((each) => each.partitionId === partitionId);
  if (write === undefined) return 0;
  const bytes = entryBytesOf(write.entries) + (write.resetLog ? stateBytes : 0);
  return (bytes / (followerSpeedup * writeCount * entryBytes)) * settings.electionMs;
}
