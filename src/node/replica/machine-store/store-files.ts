// The stores in `stateDirectory`. A service has a file there, with its companions. A raw machine
// with `openReplicaStore` has a folder: the machine gets `data` in it, and the file `owner` names
// the log and the partition that the store belongs to.
// `store-folder-lock.ts` keeps other nodes out.

import { existsSync, readdirSync } from 'node:fs';
import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { must } from '../../../base/assert.ts';
import { isRetired } from '../../../cluster/partition-map.ts';
import {
  parentOfCreated,
  removePath,
  renamePath,
  syncDirectory,
  syncFile,
} from '../../../ports/file-system.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isStateName, type StoreHome, storeFileName } from '../../../services/instance.ts';
import { closeToOthers } from '../../../wal/directory/private-files.ts';
import type { Replicas } from '../state/context.ts';
import { lockName, lockStoreFolder } from './store-folder-lock.ts';
import { isRefusal } from './store-rule.ts';
import { storeNoteIn } from './uncertain-store.ts';

const deletedSuffix = '-deleted';

export function storeFolderOf(
  directory: string,
  partitionId: PartitionId,
): Record<'path' | 'dataPath' | 'ownerPath', string> {
  const path = join(directory, `partition-${partitionId}.store`);
  return { path, dataPath: join(path, 'data'), ownerPath: join(path, 'owner') };
}

/** Closes to others whatever is open to them in `stateDirectory`. */
export function closeStateDirectory({ directory }: StoreHome): void {
  const isOwn = (name: string): boolean => isStateName(name) || name === lockName;
  if (directory !== undefined) closeToOthers(directory, isOwn);
}

/** Whether the folder has files that were written for another partition, or by no known member. */
export async function isForeignFolder(home: StoreHome, partitionId: PartitionId): Promise<boolean> {
  const { dataPath, ownerPath } = folderIn(home, partitionId);
  const owner = await ifPresent(readFile(ownerPath, 'utf8'));
  const logIds = [...home.logIds, ...(home.peerLogIds ?? [])];
  if (!owner || logIds.some((logId) => owner === ownerText(logId, partitionId))) return false;
  return ((await ifPresent(readdir(dataPath))) ?? []).length > 0;
}

/** Creates the folder if it is missing, and makes it this log's, durably. */
export async function claimStoreFolder(home: StoreHome, partitionId: PartitionId): Promise<void> {
  const { path, dataPath, ownerPath } = folderIn(home, partitionId);
  const owner = ownerText(must(home.logIds[0], 'a store is opened after its log'), partitionId);
  const created = await mkdir(dataPath, { recursive: true, mode: 0o700 });
  if (created === undefined && (await ifPresent(readFile(ownerPath, 'utf8'))) === owner) return;
  const highest = parentOfCreated(dataPath, created ?? path);
  for (let at = path; at !== highest; at = dirname(at)) await syncDirectory(dirname(at));
  const draftPath = `${ownerPath}.new`;
  await writeFile(draftPath, owner);
  await syncFile(draftPath);
  await renamePath(draftPath, ownerPath);
  await syncDirectory(path);
}

/**
 * Deletes the folder unless it is foreign. After a crash it is whole, or has another name.
 * @throws WAL_LOCKED another node uses it
 */
export async function removeStoreFolder(home: StoreHome, partitionId: PartitionId): Promise<void> {
  if (home.removeFolder !== undefined) return home.removeFolder(partitionId);
  if (home.directory === undefined) return;
  const { path } = folderIn(home, partitionId);
  if (!existsSync(path) && !existsSync(path + deletedSuffix)) return;
  if (await isForeignFolder(home, partitionId)) return;
  const unlock = await lockStoreFolder(home, path);
  try {
    await removePath(path + deletedSuffix, { recursive: true });
    await ifPresent(
      renamePath(path, path + deletedSuffix).then(() => syncDirectory(dirname(path))),
    );
    await removePath(path + deletedSuffix, { recursive: true });
  } finally {
    unlock();
  }
}

/**
 * Deletes the store of a partition that is gone, when no machine is left to do so: a machine's name
 * is removed from the cluster only after all nodes have been deployed without it.
 */
export async function removeStoreFiles(home: StoreHome, partitionId: PartitionId): Promise<void> {
  const { directory } = home;
  if (directory === undefined) return;
  const prefix = storeFileName(partitionId);
  for (const name of (await ifPresent(readdir(directory))) ?? [])
    if (name.startsWith(prefix)) await removePath(join(directory, name));
  await removeStoreFolder(home, partitionId);
}

/**
 * At the start, deletes the folders of the partitions whose logs were dropped before a crash. What
 * cannot be deleted is tried again at the next start.
 */
export async function removeLeftoverFolders(
  replicas: Replicas,
  meta: ReadonlyMap<string, Uint8Array>,
): Promise<void> {
  const { storeHome } = replicas.settings;
  const { directory } = storeHome;
  if (directory === undefined) return;
  for (const name of namesIn(directory)) {
    const partitionId = Number(/^partition-(\d+)\.store/.exec(name)?.[1] ?? 0);
    if (replicas.partitions.has(partitionId) || !isRetired(replicas.cluster.map, partitionId))
      continue;
    if (isRefusal(storeNoteIn(meta, partitionId))) continue;
    await removeStoreFolder(storeHome, partitionId).catch((error: unknown) =>
      replicas.observe({
        level: 'error',
        name: 'replica-not-released',
        fields: { partitionId, error },
      }),
    );
  }
}

/** It is synchronous, so that a start under a virtual clock waits for no real disk. */
function namesIn(directory: string): string[] {
  try {
    return readdirSync(directory);
  } catch {
    // A node without stores needs no such directory, and a store reports its own failure.
    return [];
  }
}

function folderIn({ directory }: StoreHome, partitionId: PartitionId) {
  return storeFolderOf(must(directory, 'only a kept store has a folder'), partitionId);
}

function ownerText(logId: string, partitionId: PartitionId): string {
  return `${logId} ${partitionId}\n`;
}

function ifPresent<Result>(work: Promise<Result>): Promise<Result | undefined> {
  return work.catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    return undefined;
  });
}
