// Reads from a folder of builds what `kommander migrate` tells a cluster of its current build.

import { statSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import type { MigrationRequest } from '../../ports/builds.ts';
import { keysOf } from '../builds/definitions.ts';
import { filesOf } from '../builds/format.ts';
import { imageOf } from '../builds/open-versions.ts';
import { editedBundles } from '../earlier/edits.ts';
import { editedFiles } from '../edits.ts';
import { storedIn } from './folder.ts';
import { refusal, shown } from './refusal.ts';

/** @throws INVALID_ARGUMENT, INVALID_OPTION */
export function migrationRequestIn(folder: string): MigrationRequest & {
  readonly build: string;
  /** The files that have changed since the build was frozen, as far as they are there. */
  readonly edits: readonly string[];
} {
  const isFolder = statSync(folder, { throwIfNoEntry: false })?.isDirectory() === true;
  const { heads = [], builds = [], record } = isFolder ? storedIn(folder) : {};
  const [head, otherHead] = heads;
  if (head === undefined)
    throw refusal(
      `${shown(folder)} is no folder of builds; name the folder NAME.versions that kommander freeze has written`,
    );
  if (otherHead !== undefined)
    throw refusal(`${shown(folder)} is a merge of two branches; run kommander freeze`);
  const image = imageOf({ builds: [...builds.values()] }, head, createRequire(import.meta.url));
  const { build, sourceDefinition } = image.deployedBuild;
  const keys = Object.entries(keysOf(sourceDefinition.initial) ?? {});
  const origin = {
    ...head,
    migrations: filesOf(build.migrations),
    versions: record?.versions ?? [],
  };
  const url = pathToFileURL(join(folder, 'index.js')).href;
  return {
    build: build.id,
    edits: [...editedFiles(url, origin), ...editedBundles(url, origin)],
    migrations: build.migrations,
    keys: keys.map(([table, column]) => ({ table, column })),
  };
}
