// During the recovery from a lost quorum, copies the builds (frozen bundles of service code) from
// the surviving nodes into the directory of a new member, whose deployment may lack the code that
// its log needs.

import { mkdir, readdir, readFile, writeFile } from 'node:fs/promises';
import { basename, dirname, join, relative } from 'node:path';
import { intactBuildIn } from '../../frozen/builds/format.ts';
import { syncDirectory } from '../../ports/file-system.ts';
import { buildsFolderName } from '../../services/deployed.ts';
import { stateFolderName } from '../../wal/directory/store-directory.ts';
import { unlessMissing } from '../../wal/files/files.ts';

/** The copies are durable afterwards. @throws the errors of the file system */
export async function copyBuilds(survivors: readonly string[], draft: string): Promise<void> {
  const folderIn = (data: string): string => join(data, stateFolderName, buildsFolderName);
  const copied = new Set<string>();
  for (const from of survivors.map(folderIn)) {
    const entries = await unlessMissing(readdir(from, { recursive: true, withFileTypes: true }));
    for (const { parentPath, name } of entries ?? []) {
      const source = join(parentPath, name);
      const target = join(folderIn(draft), relative(from, source));
      const text = name.endsWith('.json') && !copied.has(target) && (await textOf(source));
      if (!text) continue;
      await mkdir(dirname(target), { recursive: true, mode: 0o700 });
      await writeFile(target, text, { flush: true, mode: 0o600 });
      copied.add(target);
    }
  }
  if (copied.size === 0) return;
  const folders = new Set([...copied].map((path) => dirname(path)));
  for (const folder of [...folders, folderIn(draft), dirname(folderIn(draft))])
    await syncDirectory(folder);
}

/** Undefined for a damaged file, so that the copy of another survivor is taken. */
async function textOf(path: string): Promise<string | undefined> {
  try {
    const text = await readFile(path, 'utf8');
    return intactBuildIn(text, basename(path, '.json')) && text;
  } catch {
    return undefined;
  }
}
