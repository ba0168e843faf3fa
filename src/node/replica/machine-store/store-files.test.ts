// Which folders of stores a start deletes, and which it must keep.

import assert from 'node:assert/strict';
import { readdir, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { test } from 'node:test';
import { temporaryDirectory } from '../../../../test/support/temporary-directory.ts';
import { utf8Bytes } from '../../../base/bytes.ts';
import type { StoreHome } from '../../../services/instance.ts';
import { lockStore } from '../../../wal/directory/store-lock.ts';
import { metaKeys } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import {
  claimStoreFolder,
  removeLeftoverFolders,
  removeStoreFolder,
  storeFolderOf,
} from './store-files.ts';
import { lockStoreFolder } from './store-folder-lock.ts';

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
  assert.deepEqual((await readdir(directory)).sort(), [
    ...Object.values(kept).map((id) => `partition-${id}.store`),
    'stores.lock',
  ]);
});

function homesIn(directory: string) {
  const [own, other] = [0, 1].map(() => ({ directory, logIds: ['own'] }) as StoreHome);
  return { own: own as StoreHome, other: other as StoreHome, ...storeFolderOf(directory, 1) };
}

test('no folder is taken or deleted until another node has closed its last store', async (t) => {
  const directory = temporaryDirectory(t);
  const { own, other, path } = homesIn(directory);
  const paths = [path, storeFolderOf(directory, 2).path];
  const unlocks = await Promise.all(paths.map((each) => lockStoreFolder(other, each)));
  await claimStoreFolder(other, 1);
  for (const unlock of unlocks) {
    await assert.rejects(lockStoreFolder(own, path), { code: 'WAL_LOCKED' });
    await assert.rejects(removeStoreFolder(own, 1), { code: 'WAL_LOCKED' });
    unlock();
  }
  await removeStoreFolder(own, 1);
  assert.deepEqual(await readdir(directory), ['stores.lock']);
  (await lockStoreFolder(other, path))();
});

test('the stores may be in the directory of the log, which has a lock of its own', async (t) => {
  const directory = temporaryDirectory(t);
  const { own, path } = homesIn(directory);
  const log = await lockStore(directory);
  t.after(() => log.unlock());
  (await lockStoreFolder(own, path))();
  log.check();
});

test('a folder that a node of release 0.11.0 has locked is neither taken nor deleted', async (t) => {
  const { own, other, path } = homesIn(temporaryDirectory(t));
  await claimStoreFolder(own, 1);
  const released = await lockStore(path);
  await assert.rejects(lockStoreFolder(own, path), { code: 'WAL_LOCKED' });
  await assert.rejects(removeStoreFolder(own, 1), { code: 'WAL_LOCKED' });
  released.unlock();
  (await lockStoreFolder(other, path))();
  assert.deepEqual((await readdir(path)).sort(), ['data', 'owner']);
});
