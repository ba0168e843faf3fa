// Chooses the replica from which a backup copies each partition, the partition's "source", and pins
// ("holds") a copy there: a snapshot, or the log. The source is this node's own replica if that is
// healthy and can catch up, and otherwise the leader's.
//
// Every key must be in exactly one copy, so all copies must fit one version of the partition map.
// But partitions may be split or merged while the copies are made. So the work goes in rounds: a
// partition whose range has changed loses its source, and the next round reads the map again and
// copies only what is missing (docs/internals/backups.md#a-single-backup).

import type { Cut } from '../backup/memory.ts';
import { must } from '../base/assert.ts';
import { isKommanderError } from '../base/errors.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { HeldCopy } from '../node/api/index.ts';
import {
  type BackupWork,
  backupCallLimits,
  type CaughtUp,
  catchUpLocally,
  catchUpOnLeader,
  holdLocalCopy,
  holdRemoteCopy,
  isPartitionGoneError,
  notCopiedError,
  type VersionedRange,
  type WantedCopy,
} from '../node/api/index.ts';
import { refreshMap } from '../node/control/index.ts';
import { backOff, connectedIds, isGossipOnly, poll, retry, retryOn } from '../node/peers/index.ts';
import type { Partition, Replicas } from '../node/replica/index.ts';
import {
  cannotStore,
  checkNotDiverged,
  damageOf,
  defersToLeader,
  hasOtherVoter,
  hasReplica,
  isDamaged,
  isInDoubt,
  lacksMachine,
  mayAskLeader,
  partitionMoved,
  partitionOf,
  replicaNodes,
  trustedSources,
} from '../node/replica/index.ts';
import { checkOpen, limitsIn } from '../node/shared/index.ts';
import type { NodeId } from '../ports/transport.ts';
import type { PartitionId } from '../ports/wal.ts';
import { settledMap, takeCut } from './cut.ts';
import { sourceWithoutMachine } from './stopped-logs.ts';

/** How many partitions ask their leaders at a time. */
const readsMax = 64;
/** Snapshots that are taken at a time; each may hold a whole state in memory. */
const snapshotsMax = 2;
/**
 * The most rounds in which sources are sought again for partitions that have changed. The pauses
 * between them add up to about 30 election timeouts.
 */
const roundsMax = 128;
/** How many copies may fail because of a damaged store before the backup itself fails. */
const damagedCopiesMax = 16;
/** Pauses without a running rebuild after which a backup gives up on a damaged replica. */
const idlePausesMax = 32;

interface BackupSource extends VersionedRange, CaughtUp {
  copy: HeldCopy | undefined;
}

export interface Copying extends BackupWork {
  /** The map, without the splits and merges that are under way. */
  map: PartitionMap;
  /** The position of partition 0 when `map` was read. */
  system: CaughtUp;
  /** Invariant: each source has the version that its range has in `map`. */
  readonly sources: Map<PartitionId, BackupSource>;
  damageCount: number;
}

/**
 * Finds, for every partition, a replica that has everything acknowledged so far. Nothing is held
 * yet.
 */
export async function beginCopying(work: BackupWork): Promise<Copying> {
  const copying: Copying = {
    ...work,
    ...(await readMap(work)),
    sources: new Map(),
    damageCount: 0,
  };
  await repeatUntilComplete(copying, () => findSources(copying));
  return copying;
}

/**
 * Holds all copies, and then takes a cut (the backup's recovery point), after which the map is
 * final.
 */
export async function holdCopies(copying: Copying): Promise<Cut> {
  const { sources } = copying;
  let cut: Cut | undefined;
  await repeatUntilComplete(copying, async () => {
    await findSources(copying);
    const unheld = [...sources.values()].filter(({ copy }) => copy === undefined);
    await forEachInBatches(copying, { ranges: unheld, countMax: snapshotsMax }, (source) =>
      hold(copying, source),
    );
    if (sources.size < copying.map.entries.size) return;
    cut = await takeCut(copying);
    adoptMap(copying, cut.map);
  });
  return must(cut, 'the round in which every partition has its source takes a cut');
}

/** The copy of a partition of the final map. */
export function copyIn({ sources }: Copying, partitionId: PartitionId): HeldCopy {
  return must(sources.get(partitionId)?.copy, 'every partition is held before the cut');
}

/** Frees the partition's copy, if one is held. */
export function dropSource({ sources }: Copying, partitionId: PartitionId): void {
  sources.get(partitionId)?.copy?.free();
  sources.delete(partitionId);
}

/** Repeats `round` with newer maps until every partition has its source. @throws PARTITION_BUSY */
async function repeatUntilComplete(copying: Copying, round: () => Promise<void>): Promise<void> {
  for (let count = 1; ; count++) {
    const { version } = copying.map;
    await round();
    const missingId = [...copying.map.entries.keys()].find((id) => !copying.sources.has(id));
    if (missingId === undefined) return;
    if (count === roundsMax)
      throw notCopiedError(missingId, 'it is still being split, merged or moved');
    if (copying.api.cluster.map.version === version)
      await backOff(copying.api.peers, backupCallLimits(copying), count);
    const { system, map } = await readMap(copying);
    copying.system = system;
    adoptMap(copying, map);
  }
}

function adoptMap(copying: Copying, map: PartitionMap): void {
  copying.map = map;
  for (const [id, { rangeVersion }] of copying.sources) {
    if (map.entries.get(id)?.rangeVersion !== rangeVersion) dropSource(copying, id);
  }
}

async function readMap(work: BackupWork): Promise<Pick<Copying, 'map' | 'system'>> {
  const { api } = work;
  const system = await catchUp(work, { partitionId: 0, rangeVersion: 0 });
  if (system.nodeId !== api.settings.nodeId) await refreshMap(api.control, backupCallLimits(work));
  return { system, map: settledMap(api.cluster.map) };
}

function findSources(copying: Copying): Promise<void> {
  const ranges = [...copying.map.entries.values()].filter(
    ({ partitionId }) => !copying.sources.has(partitionId),
  );
  return forEachInBatches(
    copying,
    { ranges, countMax: readsMax },
    async ({ partitionId, rangeVersion }) => {
      const range = { partitionId, rangeVersion };
      copying.sources.set(partitionId, {
        ...range,
        ...(await catchUp(copying, range)),
        copy: undefined,
      });
    },
  );
}

/**
 * A replica in doubt (one that may have diverged) answers PARTITION_BUSY until it has handed its
 * leadership over.
 */
const whenLeaderless = retryOn('NO_LEADER', 'NO_REPLICA', 'PEER_UNAVAILABLE', 'PARTITION_BUSY');

/**
 * Chooses the source of one partition, and waits until that replica has applied everything
 * acknowledged so far. If this node's replica is damaged or may have diverged ("in doubt"), it
 * first waits for that replica to be rebuilt from a peer's.
 */
export async function catchUp(work: BackupWork, range: VersionedRange): Promise<CaughtUp> {
  const { api } = work;
  const localReplica = api.replicas.partitions.get(range.partitionId);
  if (localReplica !== undefined && hasReplica(localReplica) && isDamaged(localReplica))
    await awaitRebuild(work, localReplica);
  const attempt = async (): Promise<CaughtUp> => {
    if (lacksMachine(api.replicas, range.partitionId))
      return sourceWithoutMachine(work, range.partitionId);
    if (
      localReplica !== undefined &&
      isInDoubt(localReplica) &&
      (await staysInDoubt(work, localReplica))
    )
      return catchUpOnLeader(work, range);
    const shouldCopyFromLeader = (): boolean =>
      !canCatchUp(api.replicas, partitionOf(api.replicas, range.partitionId));
    if (shouldCopyFromLeader()) return catchUpOnLeader(work, range);
    try {
      return { ...(await catchUpLocally(work, range)), nodeId: api.settings.nodeId };
    } catch (error) {
      // The read may have timed out because the entries that it waited for filled this node's disk.
      // In that case, copy from the leader instead.
      if (!isKommanderError(error, 'READ_TIMEOUT') || !shouldCopyFromLeader()) throw error;
      return catchUpOnLeader(work, range);
    }
  };
  return await retry(api.peers, backupCallLimits(work), whenLeaderless, attempt);
}

/**
 * False without a replica, for one that has stopped while others can go on, and for a follower
 * whose disk is full or stuck, or that lags.
 */
function canCatchUp(replicas: Replicas, partition: Partition): boolean {
  if (!hasReplica(partition)) return false;
  if (partition.stopError !== undefined && hasOtherVoter(partition)) return false;
  const isStalled = cannotStore(replicas) || partition.trouble?.kind === 'full';
  return isStalled ? !mayAskLeader(replicas, partition) : !defersToLeader(replicas, partition);
}

/**
 * Waits for the rebuild of a damaged replica. The backup cannot copy from a peer meanwhile: a peer
 * holds only one copy of a partition for this node, and the rebuild needs that copy.
 *
 * @throws APPLY_FAILED
 */
async function awaitRebuild({ api, signal }: BackupWork, partition: Partition): Promise<void> {
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal };
  for (let count = 0; isDamaged(partition);) {
    checkOpen(api);
    if (count === idlePausesMax || !hasOtherVoter(partition)) throw damageOf(partition);
    if (api.rebuildingIds.size === 0) count += 1;
    await backOff(api.peers, limits, idlePausesMax);
  }
}

/**
 * As `awaitRebuild`, for a replica that may have diverged and whose rebuild is due. True if the
 * replica is still suspect afterwards.
 */
async function staysInDoubt(work: BackupWork, partition: Partition): Promise<boolean> {
  const { replicas, rebuildingIds, peers } = work.api;
  const isRebuilding = (): boolean => rebuildingIds.has(partition.id);
  const isDue = (): boolean =>
    partition.outcomes?.suspectedDivergence?.isChecked === false ||
    trustedSources(replicas, partition).length > 0;
  const limits = { ...limitsIn(replicas, replicas.settings.electionMs), signal: work.signal };
  await poll(peers, limits, () => isRebuilding() || !isDue());
  await poll(peers, { ...limits, deadlineMs: Number.POSITIVE_INFINITY }, () => !isRebuilding());
  return isInDoubt(partition);
}

async function hold(copying: Copying, source: BackupSource): Promise<void> {
  const wanted = { ...source, holdsLog: true };
  source.copy = await holdOn(copying, source.nodeId, wanted).catch(async (error: unknown) => {
    const isLocalDiskFull =
      isKommanderError(error, 'DISK_FULL') && source.nodeId === copying.api.settings.nodeId;
    const copy = isLocalDiskFull ? await holdOnAnyPeer(copying, wanted) : undefined;
    if (copy === undefined) throw error;
    return copy;
  });
}

/**
 * Asks each other replica once. A follower that has not yet applied the wanted index refuses with
 * PARTITION_MOVED, which begins another round.
 *
 * @returns undefined if each is down, full as well, or in doubt
 */
async function holdOnAnyPeer(work: BackupWork, wanted: WantedCopy): Promise<HeldCopy | undefined> {
  const { replicas, peers } = work.api;
  const partition = partitionOf(replicas, wanted.partitionId);
  const holders = replicaNodes(replicas, partition);
  let isBehind = false;
  for (const peer of connectedIds(peers)) {
    if (!holders.includes(peer) || isGossipOnly(peers, peer)) continue;
    try {
      await checkNotDiverged(replicas, partition, [peer]);
      return await holdRemoteCopy(work, peer, wanted);
    } catch (error) {
      if (isPartitionGoneError(error)) isBehind = true;
      else if (!isKommanderError(error) || !skippablePeerErrors.has(error.code)) throw error;
    }
  }
  if (isBehind) throw partitionMoved(partition.id);
  return undefined;
}

const skippablePeerErrors: ReadonlySet<string> = new Set([
  'DISK_FULL',
  'PARTITION_BUSY',
  'PEER_UNAVAILABLE',
]);

export function holdOn(work: BackupWork, nodeId: NodeId, wanted: WantedCopy): Promise<HeldCopy> {
  const isHere = nodeId === work.api.settings.nodeId;
  return isHere ? holdLocalCopy(work, wanted) : holdRemoteCopy(work, nodeId, wanted);
}

/**
 * Runs `work` for the ranges, `countMax` at a time. A partition that has changed loses its source,
 * and the next round finds a new one. Other errors are thrown only when no work is running, so that
 * every hold can be released.
 */
async function forEachInBatches<Range extends VersionedRange>(
  copying: Copying,
  { ranges, countMax }: { readonly ranges: readonly Range[]; readonly countMax: number },
  work: (range: Range) => Promise<void>,
): Promise<void> {
  const errors: unknown[] = [];
  const attempt = (range: Range): Promise<void> =>
    work(range).catch((error: unknown) => {
      // The next round finds a rebuilt replica here, or another leader.
      const isRetriableDamage =
        isKommanderError(error, 'APPLY_FAILED') &&
        copying.damageCount++ < damagedCopiesMax &&
        hasPeers(copying, range);
      if (isPartitionGoneError(error) || isRetriableDamage) dropSource(copying, range.partitionId);
      else errors.push(error);
    });
  for (let at = 0; at < ranges.length; at += countMax) {
    await Promise.all(ranges.slice(at, at + countMax).map(attempt));
    if (errors.length > 0) throw errors[0];
  }
}

function hasPeers({ api }: BackupWork, { partitionId }: VersionedRange): boolean {
  const partition = api.replicas.partitions.get(partitionId);
  return partition !== undefined && (!hasReplica(partition) || hasOtherVoter(partition));
}
