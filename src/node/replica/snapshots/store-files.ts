// Deletes the files of a typed machine's store when its partition is gone and no machine is left to
// do so: a machine's name is removed from the cluster only after all nodes have been deployed
// without it.

import { readdir } from 'node:fs/promises';
import { join } from 'node:path';
import { removePath } from '../../../ports/file-system.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { storeFileName } from '../../../services/instance.ts';

export async function removeStoreFiles(directory: string, partitionId: PartitionId): Promise<void> {
  const names = await readdir(directory).catch((error: unknown) => {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
    return [];
  });
  const prefix = storeFileName(partitionId);
  for (const name of names.filter((each) => each.startsWith(prefix)))
    await removePath(join(directory, name));
}
