// Restores a backup as a new cluster: checks the options, and gives the backup as a source
// (`source.ts`) to the store of one first member (`filling.ts`).

import { invalidOption } from '../../base/errors.ts';
import { machineField } from '../../cluster/partition-map.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import { checkAttempt } from '../../node/shared/formats/gaps.ts';
import { checkMembers } from '../../node/shared/options.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { Wal } from '../../ports/wal.ts';
import { openBackup } from './directory.ts';
import { fillStore } from './filling.ts';
import { singleSource } from './single-source.ts';
import { type RestoreSource, readThrough } from './source.ts';

export interface RestoreOptions {
  /** A directory that `saveBackup` wrote. */
  readonly directory: string;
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
   * Counts the clusters that are made from this backup with these members, from 1 (the default),
   * and is the same for all members. Each gets other log indexes, and so refuses the positions of
   * the others. A single member does not need it.
   */
  readonly attempt?: number;
  /** Called often with the share of the work that is done, 0 … 1. */
  readonly onProgress?: (share: number) => void;
}

export interface RestoreResult {
  /** The id of the new cluster. */
  readonly clusterId: string;
  /**
   * Number of application partitions, to pass to the nodes as the option `partitions`. Beside a
   * `stateMachine`, the partitions of named machines do not count.
   */
  readonly partitions: number;
  /** The names that the nodes need in their option `machines`; absent if there are none. */
  readonly machines?: readonly string[];
}

/**
 * Fills the empty store of one first member of a new cluster from a backup. Call it once for each
 * of them, with the same backup and the same members; then open the nodes with `openNode` as usual.
 *
 * @throws INVALID_OPTION the store is not empty or not durable, or the members are not valid
 * @throws BACKUP_CORRUPT the backup is damaged or incomplete; nothing was written
 * @throws errors of the store; the store is then empty, or nodes refuse to open it
 */
export async function restoreBackup(options: RestoreOptions): Promise<RestoreResult> {
  const members = checkMembers(options.members);
  const { wal, nodeId, attempt = 1 } = options;
  checkAttempt(attempt);
  if (!members.has(nodeId)) throw invalidOption('members', `does not list this node, "${nodeId}"`);
  if (!wal.durable) throw invalidOption('wal', 'is not durable; restore into a durable store');
  const source = await checkedSingle(options.directory, options);
  const clusterId = await fillStore(source, { wal, nodeId, members, attempt });
  const ids = [...source.map.entries.keys()];
  const unnamed = ids.filter((id) => machineField(source.map, id).machine === undefined);
  const machines = source.map.machines.filter((name) => name !== undefined);
  const partitions = unnamed.length || ids.length;
  return { clusterId, partitions, ...(machines.length > 0 && { machines }) };
}

/** The application's partitions are read twice: to check them here, and to store them. */
async function checkedSingle(
  directory: string,
  { onProgress }: RestoreOptions,
): Promise<RestoreSource> {
  const backup = await openBackup(directory);
  const copies = backup.manifest.partitions.slice(1);
  const totalBytes = 2 * copies.reduce((sum, copy) => sum + copy.byteLength, 0);
  let readBytes = 0;
  const source = await singleSource({
    ...backup,
    async *pieces(copy) {
      for await (const piece of backup.pieces(copy)) {
        if (copy.partition > 0) {
          readBytes += piece.byteLength;
          onProgress?.(Math.min(1, readBytes / totalBytes));
        }
        yield piece;
      }
    },
  });
  await readThrough(source);
  return source;
}
