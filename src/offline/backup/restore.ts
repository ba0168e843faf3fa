// Restores a backup as a new cluster: checks the options, and gives the backup as a source
// (`source.ts`) to the store of one first member (`first-member-store.ts`).

import { invalidOption } from '../../base/errors.ts';
import { ownOptions } from '../../base/own-options.ts';
import { machineField } from '../../cluster/partition-map.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { checkAttempt, originalIndex } from '../../node/shared/formats/gaps.ts';
import { checkMembers } from '../../node/shared/options.ts';
import type { BackupAccess, BackupLocation } from '../../ports/backup-store.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionId, Wal } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { openCheckedSingleBackup } from './directory.ts';
import { fillStore } from './first-member-store.ts';
import { buildsFrom, type NeededBuilds } from './needed-builds.ts';
import type { ChosenSource, RestoreSource } from './source.ts';
import { type NeededVersions, notingVersions } from './versions.ts';

/** Which backup `restoreBackup` reads, and for which member of the new cluster. */
export interface RestoreOptions extends BackupAccess {
  /** What the option `backup` has as `to`, or a directory that `saveBackup` wrote. */
  readonly from?: BackupLocation;
  /** Instead of `from`: a directory that `saveBackup` wrote. */
  readonly directory?: string;
  /**
   * For a continuous backup: the last recovery point up to this time is restored. Default: the
   * newest recovery point. All members need the same recovery point, so give the others the `time`
   * that the first one has got.
   */
  readonly at?: Date | string | undefined;
  /**
   * The store of one first member, empty and not open. This function opens, fills and closes it.
   */
  readonly wal: Wal;
  /** The member that `wal` belongs to. */
  readonly nodeId: NodeId;
  /**
   * All first members of the new cluster, the same for every restore. They may differ from the old
   * cluster's members.
   */
  readonly members: NonNullable<NodeOptions['members']>;
  /**
   * Numbers the clusters that are restored from this backup with these members, from 1 (the
   * default). It must be the same for all members. Each attempt gets different log indexes, so its
   * cluster refuses log positions from the other attempts. A single member does not need it.
   */
  readonly attempt?: number;
  /**
   * Makes a copy for reading the past, which keeps the state of the recovery point permanently. It
   * refuses every write with READ_ONLY, and no timer, message, migration, schedule, consumer or
   * worker acts on it. Default: false, and the new cluster continues from the recovery point.
   */
  readonly readOnly?: boolean;
  /** Called often with the share of the work that is done, 0 … 1. */
  readonly onProgress?: (share: number) => void;
}

/** What the nodes of a restored cluster need in order to start. */
export interface RestoreResult {
  /** The id of the new cluster. */
  readonly clusterId: string;
  /**
   * Number of application partitions, to pass to the nodes as the option `partitions`. If the
   * cluster has a `stateMachine`, only its partitions count, not those of named machines.
   */
  readonly partitions: number;
  /** The time of the recovery point. */
  readonly time: Date;
  /** For a continuous backup: the code that the first start needs in order to replay the log. */
  readonly versions: readonly NeededVersions[];
  /** The builds of frozen services that the image must carry; absent if there are none. */
  readonly builds?: readonly NeededBuilds[];
  /**
   * For each log without a state machine or a name that lacks its first entries: the index that
   * the program's saved state must have reached. Absent if there are none.
   */
  readonly neededIndexes?: readonly {
    readonly partitionId: PartitionId;
    readonly index: LogIndex;
  }[];
  /** The names that the nodes need in their option `machines`; absent if there are none. */
  readonly machines?: readonly string[];
}

/**
 * Fills the empty store of one first member of a new cluster from a backup. Call it once for each
 * of them, with the same backup and the same members; then open the nodes with `openNode` as usual.
 *
 * @throws INVALID_OPTION the store is not empty or not durable, or the members are not valid
 * @throws INVALID_OPTION `at` is before the first recovery point, or within a gap
 * @throws BACKUP_CORRUPT the backup is damaged or incomplete. For a single backup, nothing was
 * written
 * @throws BACKUP_STORE_FAILED
 * @throws errors of the store; the store is then empty, or nodes refuse to open it
 */
export function restoreBackup(options: RestoreOptions): Promise<RestoreResult> {
  return restoreObserved(options, (source) => source);
}

/** As `restoreBackup`. @param observe wraps the source, to see what the restore reads */
export async function restoreObserved(
  options: RestoreOptions,
  observe: (source: RestoreSource) => RestoreSource,
): Promise<RestoreResult> {
  const members = checkMembers(options.members);
  const { wal, nodeId, attempt = 1, readOnly: isReadOnly = false, ...rest } = ownOptions(options);
  const { directory, from, at, onProgress, ...others } = rest;
  if (typeof isReadOnly !== 'boolean') throw invalidOption('readOnly', 'must be true or false');
  checkAttempt(attempt);
  if (!members.has(nodeId)) throw invalidOption('members', `does not list this node, "${nodeId}"`);
  if (!wal.durable) throw invalidOption('wal', 'is not durable; restore into a durable store');
  const fill = async ({ source, timeMs }: ChosenSource): Promise<RestoreResult> => {
    const versionTracker = notingVersions(observe(source));
    const clusterId = await fillStore(versionTracker.source, {
      wal,
      nodeId,
      members,
      attempt,
      isReadOnly,
    });
    const isNamedLog = (id: PartitionId): boolean => source.map.entries.get(id)?.log !== undefined;
    const ids = [...source.map.entries.keys()].filter((id) => !isNamedLog(id));
    const unnamed = ids.filter((id) => machineField(source.map, id).machine === undefined);
    const partitions = unnamed.length || ids.length;
    const machines = source.map.machines.filter((name) => name !== undefined);
    const versions = versionTracker.versions();
    const builds = buildsFrom(source.map, versionTracker.oldestStates());
    const cut = { time: new Date(timeMs), versions, ...(builds.length > 0 && { builds }) };
    const neededIndexes = source.copies
      .slice(1)
      .flatMap(({ partitionId, state, gaps, baseIndex }) => {
        const index = state === undefined ? originalIndex(gaps, baseIndex) : 0;
        return index > 0 && !isNamedLog(partitionId) ? { partitionId, index } : [];
      });
    return {
      clusterId,
      partitions,
      ...cut,
      ...(neededIndexes.length > 0 && { neededIndexes }),
      ...(machines.length > 0 && { machines }),
    };
  };
  if (directory !== undefined && from === undefined && at === undefined)
    return fill(await openCheckedSingleBackup(directory, onProgress));
  if (directory !== undefined && from !== undefined)
    throw invalidOption('directory', 'is given and from too: leave one of them out');
  const { keptAlive, openSource } = await import('./open-backup.ts');
  const { withEarlierEntries } = await import('./earlier-entries.ts');
  const { members: _, ...access } = others;
  const backupSource = { ...access, from: from ?? directory ?? '', at };
  return keptAlive(async () => {
    const { source, timeMs, history } = await openSource(backupSource, onProgress);
    return fill({ source: history ? await withEarlierEntries(source, history) : source, timeMs });
  });
}
