// Keeps the backup of a service without builds restorable when its code changes. A restore replays
// the entries after a full copy under one code, so a copy must not reach back before a deployment
// (docs/internals/edits.md#backups).

import { type Base, codeTagIn } from '../backup/format.ts';
import type { Api } from '../node/api/index.ts';
import { connectedIds } from '../node/peers/index.ts';
import { hasReplica, isEditable, ofPartition } from '../node/replica/index.ts';
import { editedSince } from '../node/shared/index.ts';
import type { PartitionId } from '../ports/wal.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import { noteRepair, repairTimestamp } from './member-survey.ts';
import type { Continuous } from './state.ts';

/** A start after a kill may be one of a loop of crashes, which must not copy again and again. */
export const afterKillLimits = {
  /** How long the process must have run. */
  runningMs: 4_000,
  /** How old the last such copy must be. */
  pauseMs: 600_000,
};

/** The tag of this node's code for a state of that version. Without one, the newest will follow. */
export function ownCodeTag(
  api: Api,
  partitionId: PartitionId,
  version: number,
): string | undefined {
  const own = ofPartition(api.replicas, partitionId, api.replicas.edits.tags);
  const found = own.findLast((each) => version === 0 || each.version === version);
  return found?.isFrozen ? undefined : found?.tag;
}

/** Whether a command was edited since the base. Only a mark shows an edit that was taken back. */
export function predatesEdit({ replicas }: Api, { partitionId, name, content }: Base): boolean {
  const { marks, tags } = replicas.edits;
  if (content.kind === 'state' && content.machineIndex < (marks.get(partitionId)?.index ?? 0))
    return true;
  const tag = codeTagIn(name);
  return !!tag && editedSince(tag, ofPartition(replicas, partitionId, tags)) !== undefined;
}

/**
 * Makes a base outdated if all running members have been restarted since, and it lacks commands
 * from before. No fingerprint shows an edit of what lies outside the commands.
 */
export function noteDeployment(api: Api, continuous: Continuous, base: Base): void {
  const { replicas, peers, node, settings, time } = api;
  const partition = replicas.partitions.get(base.partitionId);
  if (partition === undefined || !isEditable(partition) || base.content.kind !== 'state') return;
  const { restoreThroughIndex } = partition.applyState;
  if (hasReplica(partition) && base.index >= restoreThroughIndex) return;
  const starts = connectedIds(peers).map(
    (id) => replicas.edits.peers.get(id)?.report.startedAt ?? 0,
  );
  const repairedAt = repairTimestamp(continuous.survey, base.partitionId);
  if (Math.min(node.startedAt, ...starts) <= Math.max(base.timestamp, repairedAt)) return;
  if (!replicas.edits.former.isClosed) {
    const ageMs = timestampWallMs(time.hybridClock.now()) - timestampWallMs(repairedAt);
    const runningMs = node.tickCount * settings.tickMs;
    if (runningMs < afterKillLimits.runningMs || ageMs < afterKillLimits.pauseMs) return;
  }
  noteRepair(api, continuous, base.partitionId);
}
