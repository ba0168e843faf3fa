// Keeps objects as files below a directory, which several computers may share. A file is written
// under a draft's name, synced, and then linked to its own name, which fails if that name exists.

import { link, mkdir, open, readdir, rm, rmdir } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { errorCodeOf } from '../../base/thrown.ts';
import type { BackupStore } from '../../ports/backup-store.ts';
import { drawNonce } from '../../time/seed.ts';

export function directoryStore(root: string): BackupStore {
  return {
    async putIfAbsent(name, bytes) {
      const path = join(root, name);
      const folder = dirname(path);
      const created = await mkdir(folder, { recursive: true, mode: 0o700 });
      const draft = `${path}.${drawNonce()}.draft`;
      let isNew: boolean;
      try {
        await using file = await open(draft, 'wx', 0o600);
        await file.writeFile(bytes);
        await file.sync();
        isNew =
          (await unless(
            ['EEXIST'],
            link(draft, path).then(() => true),
          )) ?? false;
      } finally {
        await rm(draft, { force: true });
      }
      const top = created === undefined ? folder : dirname(created);
      for (let each = folder; ; each = dirname(each)) {
        await syncFolder(each);
        if (each.length <= top.length) return isNew;
      }
    },
    async get(name) {
      const file = await unless(['ENOENT'], open(join(root, name), 'r'));
      return file?.createReadStream({ highWaterMark: 1_048_576 });
    },
    async list(prefix, { after = '', limit }) {
      const names: string[] = [];
      for await (const name of namesBelow(root, '', { prefix, after })) {
        if (names.length === limit) return { names, hasMore: true };
        names.push(name);
      }
      return { names, hasMore: false };
    },
    async delete(name) {
      await rm(join(root, name), { force: true });
      if (!name.includes('/')) return;
      await unless(['ENOENT', 'ENOTEMPTY', 'EEXIST'], rmdir(dirname(join(root, name))));
    },
  };
}

/** Reads only the folders that can have a wanted name. */
async function* namesBelow(
  root: string,
  folder: string,
  wanted: { readonly prefix: string; readonly after: string },
): AsyncGenerator<string, undefined> {
  const { prefix, after } = wanted;
  const entries = await unless(['ENOENT'], readdir(join(root, folder), { withFileTypes: true }));
  const names = (entries ?? [])
    .filter(({ name }) => /^[a-z0-9-]+$/.test(name))
    .map((entry) => `${folder}${entry.name}${entry.isDirectory() ? '/' : ''}`);
  for (const name of names.sort()) {
    if (!name.endsWith('/')) {
      if (name.startsWith(prefix) && name > after) yield name;
    } else if (name.startsWith(prefix) || prefix.startsWith(name)) {
      if (name > after || after.startsWith(name)) yield* namesBelow(root, name, wanted);
    }
  }
}

async function syncFolder(path: string): Promise<void> {
  // Windows cannot open directories. NTFS journals their changes.
  if (process.platform === 'win32') return;
  await using folder = await open(path, 'r');
  await folder.sync();
}

/** Undefined if `work` fails with one of these codes. */
function unless<Value>(codes: readonly string[], work: Promise<Value>): Promise<Value | undefined> {
  return work.catch((error: unknown) => {
    if (!codes.includes(errorCodeOf(error) ?? '')) throw error;
    return undefined;
  });
}
