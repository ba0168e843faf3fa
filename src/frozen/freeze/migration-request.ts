// Reads from a folder of builds what `kommander migrate` tells a cluster of its current build.

import { statSync } from 'node:fs';
import { createRequire } from 'node:module';
import type { MigrationRequest } from '../../ports/builds.ts';
import { keysOf } from '../builds/definitions.ts';
import { imageOf } from '../builds/open-versions.ts';
import { storedIn } from './folder.ts';
import { refusal, shown } from './refusal.ts';

/** @throws INVALID_ARGUMENT, INVALID_OPTION */
export function migrationRequestIn(folder: string): MigrationRequest & { readonly build: string } {
  const isFolder = statSync(folder, { throwIfNoEntry: false })?.isDirectory() === true;
  const { heads = [], builds = [] } = isFolder ? storedIn(folder) : {};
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
  return {
    build: build.id,
    migrations: build.migrations,
    keys: keys.map(([table, column]) => ({ table, column })),
  };
}
