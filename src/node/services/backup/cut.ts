// Finds copies of all partitions that fit one version of the map, so that every key is in exactly
// one of them. A split or merge costs only the copies of its own partitions
// (docs/internals/storage.md#taking-a-backup).

import { must } from '../../../base/assert.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { changeOf, indexed, type PartitionMap } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { refreshMap } from '../../control/index.ts';
import { backOff, earlierMember, poll, retry, retryOn } from '../../peers/index.ts';
import type { Partition } from '../../replica/index.ts';
import {
  damageOf,
  hasOtherVoter,
  hasReplica,
  isDamaged,
  isInDoubt,
  partitionOf,
  trustedSources,
} from '../../replica/index.ts';
import { checkOpen, limitsIn } from '../../shared/index.ts';
import type { HeldCopy } from '../state/backup.ts';
import {
  type BackupWork,
  catchUpHere,
  holdHere,
  isCopiedAsLog,
  notCopied,
  stepLimits,
  type VersionedRange,
} from './local-copies.ts';
import { type CaughtUp, catchUpThere, holdThere } from './remote-copies.ts';

/** Partitions that ask their leaders at a time. */
const readsMax = 64;
/** Snapshots that are taken at a time; each may hold a whole state in memory. */
const snapshotsMax = 2;
/**
 * Rounds for the partitions that have changed. The pauses between them add up to about 30 election
 * timeouts.
 */
const roundsMax = 128;
/** Copies that may fail for a damaged store before the backup does. */
const damagesMax = 16;
/** Pauses without a running rebuild after which a backup gives up on a damaged replica. */
const idlePausesMax = 32;

interface Source extends VersionedRange, CaughtUp {
  copy: HeldCopy | undefined;
}

export interface Cut extends BackupWork {
  /** The map, without the splits and merges that are under way. */
  map: PartitionMap;
  /** The position of partition 0 when `map` was read. */
  system: CaughtUp;
  /** Invariant: each source has the version that its range has in `map`. */
  readonly sources: Map<PartitionId, Source>;
  damageCount: number;
}

/**
 * Finds, for every partition, a replica that has everything acknowledged so far. Nothing is held
 * yet.
 */
export async function beginCut(work: BackupWork): Promise<Cut> {
  const cut: Cut = { ...work, ...(await readMap(work)), sources: new Map(), damageCount: 0 };
  await complete(cut, () => findSources(cut));
  return cut;
}

/**
 * Holds all states; the map is final then. Logs cannot be split, and are held only while they are
 * copied.
 */
export function holdStates(cut: Cut): Promise<void> {
  return complete(cut, async () => {
    await findSources(cut);
    const unheld = [...cut.sources.values()].filter(({ copy }) => copy === undefined);
    await forEach(cut, { ranges: unheld, countMax: snapshotsMax }, async (source) => {
      if (!isCopiedAsLog(partitionOf(cut.services.replicas, source.partitionId)))
        await hold(cut, source);
    });
  });
}

/** The copy of a partition of the final map. */
export async function copyIn(cut: Cut, partitionId: PartitionId): Promise<HeldCopy> {
  const source = must(cut.sources.get(partitionId), 'the cut is complete');
  try {
    return source.copy ?? (await hold(cut, source));
  } catch (error) {
    throw isOutdated(error)
      ? notCopied(partitionId, 'its log was removed or replaced meanwhile')
      : error;
  }
}

/** Frees the partition's copy, if one is held. */
export function dropSource({ sources }: Cut, partitionId: PartitionId): void {
  sources.get(partitionId)?.copy?.free();
  sources.delete(partitionId);
}

/** Repeats `round` with newer maps until every partition has its source. @throws PARTITION_BUSY */
async function complete(cut: Cut, round: () => Promise<void>): Promise<void> {
  for (let count = 1; ; count++) {
    const { version } = cut.map;
    await round();
    const missingId = [...cut.map.entries.keys()].find((id) => !cut.sources.has(id));
    if (missingId === undefined) return;
    if (count === roundsMax) throw notCopied(missingId, 'it is still being split, merged or moved');
    if (cut.services.cluster.map.version === version)
      await backOff(cut.services.peers, stepLimits(cut), count);
    Object.assign(cut, await readMap(cut));
    for (const [id, { rangeVersion }] of cut.sources) {
      if (cut.map.entries.get(id)?.rangeVersion !== rangeVersion) dropSource(cut, id);
    }
  }
}

async function readMap(work: BackupWork): Promise<Pick<Cut, 'map' | 'system'>> {
  const { services } = work;
  const system = await catchUp(work, { partitionId: 0, rangeVersion: 0 });
  if (system.nodeId !== services.settings.nodeId)
    await refreshMap(services.control, stepLimits(work));
  // Left out: the target of a split that has no keys yet, and the source of a merge that has none
  // any more.
  const entries = [...services.cluster.map.entries.values()].filter(
    ({ partitionId, range }) =>
      range !== undefined || changeOf(services.cluster.map, partitionId) === undefined,
  );
  return { system, map: { ...services.cluster.map, ...indexed(entries), changes: [] } };
}

function findSources(cut: Cut): Promise<void> {
  const ranges = [...cut.map.entries.values()].filter(
    ({ partitionId }) => !cut.sources.has(partitionId),
  );
  return forEach(cut, { ranges, countMax: readsMax }, async ({ partitionId, rangeVersion }) => {
    const range = { partitionId, rangeVersion };
    cut.sources.set(partitionId, { ...range, ...(await catchUp(cut, range)), copy: undefined });
  });
}

/** A replica in doubt is busy: it hands over, and is then left out. */
const whenLeaderless = retryOn('NO_LEADER', 'NO_REPLICA', 'PEER_UNAVAILABLE', 'PARTITION_BUSY');

async function catchUp(work: BackupWork, range: VersionedRange): Promise<CaughtUp> {
  const { services } = work;
  const own = services.replicas.partitions.get(range.partitionId);
  if (own !== undefined && hasReplica(own) && isDamaged(own)) await awaitRebuild(work, own);
  const attempt = async (): Promise<CaughtUp> => {
    if (own !== undefined && isInDoubt(own) && (await staysInDoubt(work, own)))
      return catchUpThere(work, range);
    const mayCopyRemotely =
      services.cluster.map.version > 0 || earlierMember(services.peers, 'map') === undefined;
    if (mayCopyRemotely && !hasReplica(partitionOf(services.replicas, range.partitionId)))
      return catchUpThere(work, range);
    return { ...(await catchUpHere(work, range)), nodeId: services.settings.nodeId };
  };
  return await retry(services.peers, stepLimits(work), whenLeaderless, attempt);
}

/** A peer holds one copy for this node, which the rebuild needs. @throws APPLY_FAILED */
async function awaitRebuild({ services, signal }: BackupWork, partition: Partition): Promise<void> {
  const limits = { deadlineMs: Number.POSITIVE_INFINITY, signal };
  for (let count = 0; isDamaged(partition); ) {
    checkOpen(services);
    if (count === idlePausesMax || !hasOtherVoter(partition)) throw damageOf(partition);
    if (services.rebuilding.size === 0) count += 1;
    await backOff(services.peers, limits, idlePausesMax);
  }
}

/** Waits for the rebuild of a replica in doubt if one is due, for the same reason. */
async function staysInDoubt(work: BackupWork, partition: Partition): Promise<boolean> {
  const { replicas, rebuilding, peers } = work.services;
  const isRebuilding = (): boolean => rebuilding.has(partition.id);
  const isDue = (): boolean =>
    partition.outcomes?.doubt?.isChecked === false ||
    trustedSources(replicas, partition).length > 0;
  const limits = { ...limitsIn(replicas, replicas.settings.electionMs), signal: work.signal };
  await poll(peers, limits, () => isRebuilding() || !isDue());
  await poll(peers, { ...limits, deadlineMs: Number.POSITIVE_INFINITY }, () => !isRebuilding());
  return isInDoubt(partition);
}

async function hold(cut: Cut, source: Source): Promise<HeldCopy> {
  const isHere = source.nodeId === cut.services.settings.nodeId;
  source.copy = await (isHere ? holdHere(cut, source) : holdThere(cut, source.nodeId, source));
  return source.copy;
}

/**
 * A partition that has changed loses its source. Other errors are thrown when no work is under way,
 * so no hold is missed.
 */
async function forEach<Range extends VersionedRange>(
  cut: Cut,
  { ranges, countMax }: { readonly ranges: readonly Range[]; readonly countMax: number },
  work: (range: Range) => Promise<void>,
): Promise<void> {
  const errors: unknown[] = [];
  const attempt = (range: Range): Promise<void> =>
    work(range).catch((error: unknown) => {
      // The next round finds a rebuilt replica here, or another leader.
      const isOfDamage =
        isKommanderError(error, 'APPLY_FAILED') &&
        cut.damageCount++ < damagesMax &&
        hasPeers(cut, range);
      if (isOutdated(error) || isOfDamage) dropSource(cut, range.partitionId);
      else errors.push(error);
    });
  for (let at = 0; at < ranges.length; at += countMax) {
    await Promise.all(ranges.slice(at, at + countMax).map(attempt));
    if (errors.length > 0) throw errors[0];
  }
}

function hasPeers({ services }: BackupWork, { partitionId }: VersionedRange): boolean {
  const partition = services.replicas.partitions.get(partitionId);
  return partition !== undefined && (!hasReplica(partition) || hasOtherVoter(partition));
}

function isOutdated(error: unknown): boolean {
  return isKommanderError(error, 'PARTITION_MOVED') || isKommanderError(error, 'UNKNOWN_PARTITION');
}
