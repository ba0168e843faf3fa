// The folder `NAME.versions`: reads and checks what it has, and writes the files that lead to its
// bundles.

import {
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import * as v from 'valibot';
import { asStored, exactHash } from '../hashes.ts';
import { bundleName, recordFormat, type VersionsRecord } from '../record.ts';
import { refusal, shown } from './refusal.ts';
import type { Service } from './services.ts';

const recordName = 'versions.json';
const count = v.pipe(v.number(), v.safeInteger(), v.minValue(0));
const recordSchema = v.object({
  format: v.literal(recordFormat),
  module: v.string(),
  sources: v.record(v.string(), v.string()),
  migrationsFolder: v.optional(v.string()),
  migrations: v.array(v.object({ name: v.string(), sql: v.string() })),
  versions: v.array(
    v.object({
      number: count,
      id: v.optional(v.string()),
      migrationCount: count,
      esbuild: v.string(),
      hashes: v.object({
        file: v.string(),
        code: v.string(),
        commands: v.string(),
        inputs: v.string(),
      }),
    }),
  ),
});

const afterMerge =
  'If two branches have frozen a version, take the whole folder from the one that is deployed, and freeze again';

/** Undefined for a service that was never frozen. @throws INVALID_ARGUMENT */
export function recordIn(folder: string): VersionsRecord | undefined {
  const path = join(folder, recordName);
  if (existsSync(path)) return parseRecord(readFileSync(path, 'utf8'), shown(path));
  // Starting afresh would give new code the numbers of versions that a cluster has already run.
  if (existsSync(folder) && readdirSync(folder).some((name) => /^\d+\.mjs$/.test(name)))
    throw refusal(`${shown(path)} is missing; restore it from your version control`);
  return undefined;
}

/** @throws INVALID_ARGUMENT */
export function parseRecord(text: string, path: string): VersionsRecord {
  let json: unknown;
  try {
    json = JSON.parse(asStored(text));
  } catch (cause) {
    throw refusal(`${path} is not JSON. ${afterMerge}`, cause);
  }
  if (Number((json as Partial<VersionsRecord> | null)?.format) > recordFormat)
    throw refusal(`${path} was written by a later release of Kommander; upgrade it`);
  const { success, output } = v.safeParse(recordSchema, json);
  if (success && isConsistent(output)) return output;
  throw refusal(`${path} is not as kommander freeze has written it. ${afterMerge}`);
}

function isConsistent({ versions, migrations }: VersionsRecord): boolean {
  const follows = versions.every(({ number, migrationCount }, at) => {
    const before = versions[at - 1];
    if (before === undefined) return number > 0;
    return number === before.number + 1 && migrationCount >= before.migrationCount;
  });
  return follows && versions.at(-1)?.migrationCount === migrations.length;
}

/** @throws INVALID_ARGUMENT a bundle is missing, or was edited */
export function checkBundles(folder: string, { versions }: VersionsRecord): void {
  for (const { number, hashes } of versions) {
    const path = join(folder, bundleName(number));
    if (!existsSync(path))
      throw refusal(`${shown(path)} is missing; restore it from your version control`);
    if (exactHash(readFileSync(path, 'utf8')) !== hashes.file)
      throw refusal(
        `${shown(path)} has changed since it was frozen; restore it from your version control, and keep formatters out of its folder. ${afterMerge}`,
      );
  }
}

/** Whether the folder's `index.js`, which the definition imports, matches this record. */
export function hasIndex({ folder, index }: Service, record: VersionsRecord): boolean {
  const path = join(folder, index);
  return existsSync(path) && asStored(readFileSync(path, 'utf8')) === indexText(record);
}

/** What a folder is to have from now on. */
export interface FolderChange {
  readonly record: VersionsRecord;
  /** The text of the newest version, if a version was added. */
  readonly bundle?: string | undefined;
  /** The numbers of the bundles to delete. */
  readonly removed: readonly number[];
}

/** Writes in such an order that, after an interruption, the record names only existing bundles. */
export function writeFolder(service: Service, { record, bundle, removed }: FolderChange): void {
  const { folder, index } = service;
  const write = (name: string, text: string): void => {
    const path = join(folder, name);
    // An unchanged file is not written, or a program that watches the folder would restart.
    if (existsSync(path) && asStored(readFileSync(path, 'utf8')) === text) return;
    writeFileSync(`${path}.new`, text);
    renameSync(`${path}.new`, path);
  };
  mkdirSync(folder, { recursive: true });
  if (bundle !== undefined) write(bundleName(record.versions.at(-1)?.number ?? 0), bundle);
  write(recordName, `${JSON.stringify(record, undefined, 2)}\n`);
  write(index, indexText(record));
  write(index.replace(/\.(m?)js$/, '.d.$1ts'), typesText(record));
  write('.gitattributes', '* linguist-generated\n*.mjs -merge\n');
  for (const number of removed) rmSync(join(folder, bundleName(number)), { force: true });
}

const head = '// Written by `kommander freeze`. Do not edit this file.';

function indexText({ versions, migrationsFolder }: VersionsRecord): string {
  const hasSql = migrationsFolder !== undefined;
  const beside = (name: string): string => `'./${name}'`;
  return [
    head,
    "import { openVersions } from 'kommander/frozen';",
    ...(hasSql ? ["import { sqlite } from 'kommander/sqlite';"] : []),
    `import record from ${beside(recordName)} with { type: 'json' };`,
    ...versions.map(
      ({ number }) => `import { service as version${number} } from ${beside(bundleName(number))};`,
    ),
    '',
    'export const { versions, schema } = openVersions({',
    '  url: import.meta.url,',
    '  record,',
    ...(hasSql ? ['  sqlite,'] : []),
    '  bundles: {',
    ...versions.map(({ number }) => `    ${number}: version${number},`),
    '  },',
    '});',
    '',
  ].join('\n');
}

/**
 * The types of commands and queries come from the source, so this file of types hardly ever
 * changes.
 */
function typesText({ migrationsFolder }: VersionsRecord): string {
  const hasSql = migrationsFolder !== undefined;
  return [
    head,
    "import type { Service } from 'kommander';",
    ...(hasSql ? ["import type { Database } from 'kommander/sqlite';"] : []),
    '',
    '/** Spread it at the beginning of the definition. */',
    'export declare const versions: {',
    '  readonly version?: number;',
    `  readonly previous?: Service<${hasSql ? 'Database' : 'any'}, any, any, any, any, any>;`,
    ...(hasSql ? ['  readonly initial: () => Database;'] : []),
    '};',
    ...(hasSql
      ? [
          '',
          '/** All migrations, for `sqlite({ schema, keys })`. */',
          'export declare const schema: string;',
        ]
      : []),
    '',
  ].join('\n');
}
