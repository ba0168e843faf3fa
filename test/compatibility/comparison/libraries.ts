// Loads the public entries of today's code, or of a release, from their sources.

import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';

export type Library = typeof import('../../../src/index.ts') &
  Pick<typeof import('../../../src/client/with-recipes.ts'), 'createClient'> &
  Pick<typeof import('../../../src/recipes/index.ts'), 'openRecipes' | 'recipeMachine'> &
  typeof import('../../../src/transport/memory.ts') &
  typeof import('../../../src/wal/memory.ts');

/** Early releases lack some of these. */
const entries = [
  'client/index',
  'client/with-recipes',
  'recipes/index',
  'transport/memory',
  'wal/memory',
  'index',
];

/** @param root has the folder `src`; by default that of this project */
export async function libraryAt(
  root: string = join(import.meta.dirname, '../../..'),
): Promise<Library> {
  const files = entries.map((entry) => join(root, 'src', `${entry}.ts`)).filter(existsSync);
  const modules = await Promise.all(
    files.map((file) => import(pathToFileURL(file).href) as Promise<object>),
  );
  return Object.assign({}, ...modules) as Library;
}
