// Lets a node notice that it was deployed with source edits that `kommander freeze` has never
// bundled. This is for advice only: the node runs the frozen code in any case.

import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { exactHash, textHash } from './hashes.ts';
import { bundleName, type VersionsRecord } from './record.ts';
import { differenceOf } from './sql-folder.ts';

type Frozen = Omit<VersionsRecord, 'format'>;

/**
 * The files that have changed since they were frozen, by their paths from the working directory. A
 * missing file does not count, because a compiled or bundled application has no sources.
 *
 * @param url of the file `index.js` in the folder of the versions
 */
export function editedFiles(url: string | undefined, record: Frozen): string[] {
  if (url?.startsWith('file:') !== true) return [];
  const folder = dirname(fileURLToPath(url));
  if (!basename(folder).endsWith('.versions') || !existsSync(resolve(folder, record.module)))
    return [];
  const differs = (path: string, hashOf: (text: string) => string, frozen: string): boolean => {
    const text = ifReadable(() => readFileSync(resolve(folder, path), 'utf8'));
    return text !== undefined && hashOf(text) !== frozen;
  };
  const sources = Object.entries(record.sources).flatMap(([path, frozen]) =>
    differs(path, textHash, frozen) ? path : [],
  );
  const bundles = record.versions.flatMap(({ number, hashes }) =>
    differs(bundleName(number), exactHash, hashes.file) ? bundleName(number) : [],
  );
  const paths = [...sources, ...editedMigrations(folder, record), ...bundles];
  return paths.map((path) => relative('.', resolve(folder, path)));
}

function editedMigrations(folder: string, record: Frozen): string[] {
  const { migrationsFolder } = record;
  if (migrationsFolder === undefined) return [];
  const found = ifReadable(() =>
    differenceOf(resolve(folder, migrationsFolder), record.migrations),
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
