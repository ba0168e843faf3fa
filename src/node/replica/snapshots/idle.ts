// Stores a small state soon after its last write. A process that is killed, as by `node --watch`,
// then replays no command, and so may return with edited code. Like the snapshot at a shutdown
// (`at-stop.ts`), this one compacts no log.

import { developmentId } from '../../../base/node-limits.ts';
import { nowMs } from '../../shared/index.ts';
import { stateBytesOf } from '../memory/state-sizes.ts';
import { addPause } from '../pauses.ts';
import { isCrowded } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Unsaved } from '../state/idle-snapshots.ts';
import type { Partition } from '../state/partition.ts';
import { isDiskFull } from '../storage/queue.ts';
import { needsSnapshotAtStop, storedNameAt } from './at-stop.ts';
import { takeDueSnapshot } from './snapshots.ts';
import { lastSnapshotBytes } from './stored.ts';

export const idleLimits = {
  /** How long a partition must have had no write. */
  quietMs: 250,
  /** For the smallest states of a development node. Those of `countedBytes` need `quietMs`. */
  developmentQuietMs: 10,
  /** An edit may follow such a pause, so a development node then ignores the limits of its rate. */
  developmentPauseMs: 1_500,
  /** A development node's timers may never pause. Its few writes then wait at most this long. */
  busyMs: 2_000,
  busyCountMax: 1_000,
  stateBytesMax: 4_194_304,
  /** A node takes this many snapshots in a row, and after them one in each `pauseMs`. */
  burstCount: 16,
  pauseMs: 5_000,
  /** A larger snapshot counts as several, and on a development node a smaller one as a part. */
  countedBytes: 524_288,
  developmentCountMin: 0.05,
};

/** Called when a machine has applied commands, also in a replay. */
export function noteUnsaved(replicas: Replicas, partition: Partition, count: number): void {
  const { settings, idleSnapshots } = replicas;
  const { machine, versionState } = partition;
  // Without that directory, the node's data may not outlast its process.
  if (settings.evidenceDirectory === undefined || machine?.agenda === undefined) return;
  const { isBuiltIn, _comesWithRelease } = versionState?.facts ?? {};
  if (isBuiltIn || _comesWithRelease || machine.appliedIndex !== undefined || isCrowded(replicas))
    return;
  const timeMs = nowMs(replicas);
  const unsaved = idleSnapshots.unsaved.get(partition);
  if (unsaved === undefined)
    idleSnapshots.unsaved.set(partition, { firstMs: timeMs, lastMs: timeMs, count });
  else {
    unsaved.lastMs = timeMs;
    unsaved.count += count;
  }
}

/** The partition whose turn it is. The caller must give it to `snapshotWhileIdle`. */
export function nextIdlePartition(replicas: Replicas): Partition | undefined {
  const { idleSnapshots: idle, node } = replicas;
  if (idle.unsaved.size === 0 || node.state !== 'running' || isDiskFull(replicas)) return undefined;
  // A replica that has stopped may never end its snapshot.
  if (idle.taking !== undefined && idle.taking.stopError === undefined) return undefined;
  const timeMs = nowMs(replicas);
  const isLimited = timeMs < idle.notBeforeMs;
  if (isLimited && !isDevelopment(replicas)) return undefined;
  for (const [partition, unsaved] of idle.unsaved) {
    if (isLimited && timeMs - unsaved.lastMs < idleLimits.developmentPauseMs) continue;
    if (!isDue(replicas, partition, unsaved)) continue;
    if (partition.stopError === undefined && isSnapshotUnderWay(partition)) continue;
    idle.unsaved.delete(partition);
    if (!needsSnapshotAtStop(replicas, partition)) continue;
    const bytes = bytesOf(replicas, partition);
    if (bytes > idleLimits.stateBytesMax) continue;
    const { burstCount, pauseMs, countedBytes, developmentCountMin } = idleLimits;
    const countMin = isDevelopment(replicas) ? developmentCountMin : 1;
    const savedSinceMs = Math.max(idle.notBeforeMs, timeMs - (burstCount - 1) * pauseMs);
    const costMs = Math.max(countMin, bytes / countedBytes) * pauseMs;
    if (!isLimited) idle.notBeforeMs = savedSinceMs + costMs;
    idle.taking = partition;
    return partition;
  }
  return undefined;
}

function isDue(replicas: Replicas, partition: Partition, unsaved: Unsaved): boolean {
  const { firstMs, lastMs, count } = unsaved;
  const { quietMs, developmentQuietMs, countedBytes, busyMs, busyCountMax } = idleLimits;
  const timeMs = nowMs(replicas);
  if (!isDevelopment(replicas)) return timeMs - lastMs >= quietMs;
  const share = Math.min(1, bytesOf(replicas, partition) / countedBytes);
  if (timeMs - lastMs >= Math.max(developmentQuietMs, share * quietMs)) return true;
  return timeMs - firstMs >= busyMs && count <= busyCountMax;
}

function bytesOf(replicas: Replicas, partition: Partition): number {
  // A state may have outgrown both sizes, and a snapshot that is given up corrects neither.
  if (partition.snapshots.tooLargeAtBase === partition.storage.baseIndex) return Infinity;
  return Math.max(stateBytesOf(replicas, partition) ?? 0, lastSnapshotBytes(partition));
}

function isDevelopment({ settings }: Replicas): boolean {
  return settings.nodeId === developmentId;
}

/** Such a snapshot would find this one at its index, and leave the log uncompacted. */
function isSnapshotUnderWay({ snapshots, applyState }: Partition): boolean {
  const { pendingSnapshot, isCheckpointDue, preparingFor } = snapshots;
  if (pendingSnapshot !== undefined || isCheckpointDue || preparingFor !== undefined) return true;
  return applyState.units.some(({ kind }) => kind === 'snapshot');
}

/**
 * @param isWanted is asked first
 * @returns the name of the snapshot, if one was stored. If not, the next write brings a new try.
 */
export async function snapshotWhileIdle(
  replicas: Replicas,
  partition: Partition,
  isWanted: () => Promise<boolean>,
): Promise<string | undefined> {
  const { applyState, snapshots } = partition;
  try {
    if (!(await isWanted())) return undefined;
    const index = applyState.lastApplied;
    const { promise, resolve } = Promise.withResolvers<void>();
    addPause(replicas, partition, {
      index,
      onMissed() {
        noteUnsaved(replicas, partition, 0);
        resolve();
      },
      async run() {
        if (isSnapshotUnderWay(partition)) return this.onMissed();
        if (!needsSnapshotAtStop(replicas, partition)) return resolve();
        // The session table counts too, and a machine may not know its size.
        const bytesMax = 2 * idleLimits.stateBytesMax;
        const taking = takeDueSnapshot(replicas, partition, 'checkpoint', {
          keepsLog: true,
          bytesMax,
        });
        resolve(snapshots.pendingSnapshot);
        await taking;
      },
    });
    await promise;
    return storedNameAt(partition, index);
  } finally {
    if (replicas.idleSnapshots.taking === partition) replicas.idleSnapshots.taking = undefined;
  }
}
