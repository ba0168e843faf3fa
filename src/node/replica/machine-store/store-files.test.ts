// Which folders of stores a start deletes, and which it must keep.

import assert from 'node:assert/strict';
import { readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { utf8Bytes } from '../../../base/bytes.ts';
import type { StoreHome } from '../../../services/instance.ts';
import { metaKeys } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import {
  claimStoreFolder,
  lockStoreFolder,
  removeLeftoverFolders,
  removeStoreFolder,
  storeFolderOf,
} from './store-files.ts';

test("a start deletes a store only if it is this log's, and its partition and replica are gone", async (t) => {
  const directory = temporaryDirectory(t);
  const homeOf = (logId: string) => ({ directory, logIds: [logId] }) as StoreHome;
  const leftover = 1;
  const kept = { mapped: 2, running: 3, refused: 4, foreign: 5, notMappedYet: 6 };
  for (const id of [leftover, ...Object.values(kept)]) {
    await claimStoreFolder(homeOf(id === kept.foreign ? 'other' : 'own'), id);
    await writeFile(join(storeFolderOf(directory, id).dataPath, 'state'), '');
  }
  const replicas = {
    settings: { storeHome: homeOf('own') },
    partitions: new Map([[kept.running, {}]]),
    cluster: { map: { entries: new Map([[kept.mapped, {}]]), nextPartitionId: kept.notMappedYet } },
  } as unknown as Replicas;
  const meta = new Map([[metaKeys.ownStore + kept.refused, utf8Bytes('refused 9')]]);
  await removeLeftoverFolders(replicas, meta);
  assert.deepEqual(
    (await readdir(directory)).sort(),
    Object.values(kept).map((id) => `partition-${id}.store`),
  );
});

test('an empty folder that another node uses is neither taken nor deleted', async (t) => {
  const home = { directory: temporaryDirectory(t), logIds: ['own'] } as StoreHome;
  const unlock = await lockStoreFolder(home, 1);
  await assert.rejects(lockStoreFolder(home, 1), { code: 'WAL_LOCKED' });
  await assert.rejects(removeStoreFolder(home, 1), { code: 'WAL_LOCKED' });
  unlock?.();
  await removeStoreFolder(home, 1);
  assert.deepEqual(await readdir(home.directory ?? ''), []);
});
