// Lets a node notice that it was deployed with source edits that `kommander freeze` has never
// bundled. Such a node does not start, so comments and formatting must not count as edits.

import { readFileSync } from 'node:fs';
import { basename, dirname, relative, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { tokenHash, unformattedSql } from './formatting.ts';
import { exactHash, textHash } from './hashes.ts';
import { bundleName, type VersionsRecord } from './record.ts';
import { differenceOf } from './sql-folder.ts';

type Frozen = Omit<VersionsRecord, 'format'>;

/**
 * A compiler's output for a source in JavaScript has the name of that source. It would look edited,
 * and no freeze of the source could change that.
 */
const compilerMark = /["']__esModule["']|^\/\/# sourceMappingURL=/m;

/**
 * The files that have changed since they were frozen, by their paths from the working directory. A
 * missing file does not count, because a compiled or bundled application has no sources.
 *
 * @param url of the file `index.js` in the folder of the versions
 */
export function editedFiles(url: string | undefined, record: Frozen): string[] {
  if (url?.startsWith('file:') !== true) return [];
  const folder = dirname(fileURLToPath(url));
  if (!basename(folder).endsWith('.versions')) return [];
  const textOf = (path: string): string | undefined =>
    ifReadable(() => readFileSync(resolve(folder, path), 'utf8'));
  const moduleText = textOf(record.module);
  if (moduleText === undefined || compilerMark.test(moduleText)) return [];
  const differs = (path: string, hashOf: (text: string) => string, frozen?: string): boolean => {
    const text = textOf(path);
    return text !== undefined && hashOf(text) !== frozen;
  };
  const sources = Object.entries(record.sources).flatMap(([path, frozen]) =>
    differs(path, textHash, frozen) && differs(path, tokenHash, record.tokenHashes?.[path])
      ? path
      : [],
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
