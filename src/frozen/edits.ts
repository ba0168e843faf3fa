// Lets a node notice that it was deployed with source edits that `kommander freeze` has never
// bundled. Such a node does not start, so comments and formatting must not count as edits.

import { existsSync, readFileSync, realpathSync } from 'node:fs';
import { basename, dirname, join, relative, resolve, sep } from 'node:path';
import { fileURLToPath } from 'node:url';
import { tokenHash, unformattedSql } from './formatting.ts';
import { textHash } from './hashes.ts';
import type { Migration, Origin } from './origin.ts';
import { differenceOf } from './sql-folder.ts';

type Frozen = Origin & { readonly migrations: readonly Migration[] };

/**
 * A compiler's output for a source in JavaScript has the name of that source. It would look edited,
 * and no freeze of the source could change that.
 */
const compilerMark = /["']__esModule["']|^\/\/# sourceMappingURL=/m;

/**
 * The path of a folder of versions from the nearest `package.json`. It is the same in every
 * checkout, and differs for a copy among a compiler's output. The folder need not exist yet.
 */
export function placeOf(folder: string): string | undefined {
  const parent = ifReadable(() => realpathSync(dirname(folder))) ?? dirname(folder);
  for (let root = parent; ; root = dirname(root)) {
    if (existsSync(join(root, 'package.json')))
      return relative(root, join(parent, basename(folder))).replaceAll(sep, '/');
    if (root === dirname(root)) return undefined;
  }
}

/**
 * The files that have changed since they were frozen, by their paths from the working directory. A
 * missing file does not count, because a compiled or bundled application has no sources.
 *
 * @param url of the file `index.js` in the folder of the versions
 */
export function editedFiles(url: string | undefined, record: Frozen): string[] {
  const folder = folderWithSources(url, record);
  if (folder === undefined) return [];
  // Some compilers leave no mark. They do not change SQL, so that is compared in any place.
  const isCopy = record.place !== undefined && record.place !== placeOf(folder);
  const sources = Object.entries(isCopy ? {} : record.sources).flatMap(([path, frozen]) => {
    const text = textAt(folder, path);
    const isSame =
      text === undefined ||
      textHash(text) === frozen ||
      tokenHash(text) === record.tokenHashes?.[path];
    return isSame ? [] : path;
  });
  const paths = [...sources, ...editedMigrations(folder, record)];
  return paths.map((path) => relative('.', resolve(folder, path)));
}

/** The folder of `url`; undefined if the application is deployed without its sources. */
export function folderWithSources(
  url: string | undefined,
  { module }: Pick<Frozen, 'module'>,
): string | undefined {
  if (url?.startsWith('file:') !== true) return undefined;
  const folder = dirname(fileURLToPath(url));
  const text = basename(folder).endsWith('.versions') ? textAt(folder, module) : undefined;
  return text === undefined || compilerMark.test(text) ? undefined : folder;
}

/** Undefined if the file cannot be read. */
export function textAt(folder: string, path: string): string | undefined {
  return ifReadable(() => readFileSync(resolve(folder, path), 'utf8'));
}

function editedMigrations(folder: string, record: Frozen): string[] {
  const { migrationsFolder } = record;
  if (migrationsFolder === undefined) return [];
  const found = ifReadable(() =>
    differenceOf(resolve(folder, migrationsFolder), record.migrations, unformattedSql),
  );
  if (found === undefined) return [];
  return [...found.changed, ...found.added].map(({ name }) => `${migrationsFolder}/${name}`);
}

/** A node does not need these files, so a failure to read one must not keep it from starting. */
function ifReadable<Result>(read: () => Result): Result | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}
