// The sizes of the states in a closed data directory, by the names and lengths of its snapshot
// files. None of them is opened.

import { readdir, stat } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import type { StateSize } from '../../node/shared/api/memory.ts';
import { snapshotFileOf } from '../../wal/closed/snapshot-copy.ts';
import { unlessMissing } from '../../wal/files/files.ts';
import { finishedSuffix } from '../../wal/snapshots/snapshot-files.ts';

/**
 * The newest snapshot of each partition that holds keys, largest first.
 * @throws an error of the file system
 */
export async function storedStates(data: string): Promise<StateSize[]> {
  const directory = dirname(join(data, snapshotFileOf('any')));
  const names = (await unlessMissing(readdir(directory))) ?? [];
  const snapshots = names.flatMap((name) => {
    const [, partition, index] = /^p([1-9]\d*)-i(\d+)-/.exec(name) ?? [];
    if (partition === undefined || !name.endsWith(finishedSuffix)) return [];
    return { name, partitionId: Number(partition), index: Number(index) };
  });
  snapshots.sort((one, other) => one.index - other.index);
  const newest = new Map(snapshots.map(({ partitionId, name }) => [partitionId, name]));
  const states: StateSize[] = [];
  for (const [partitionId, name] of newest)
    states.push({ partitionId, stateBytes: (await stat(join(directory, name))).size });
  return states.sort((one, other) => other.stateBytes - one.stateBytes);
}
