// Reads, validates and writes the folder `NAME.versions`, in which `kommander freeze` stores a
// service. `builds.json` has its builds (bundled code with migrations), and the generated
// `index.js` imports them. Release 0.5.0 wrote numbered bundles instead, listed in `versions.json`
// (the "record"). A folder may have both formats.

import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import * as v from 'valibot';
import { removePathSync, renamePathSync } from '../../ports/file-system.ts';
import { type Build, buildsFormat, buildsIn, type Head, headsIn } from '../builds/format.ts';
import { asStored, exactHash } from '../hashes.ts';
import { bundleName, recordFormat, type VersionsRecord } from '../record.ts';
import { buildsName, buildsText, parseBuilds } from './builds-file.ts';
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

/** Undefined unless release 0.5.0 has frozen the service. @throws INVALID_ARGUMENT */
function recordIn(folder: string): VersionsRecord | undefined {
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
  const areConsecutive = versions.every(({ number, migrationCount }, at) => {
    const before = versions[at - 1];
    if (before === undefined) return number > 0;
    return number === before.number + 1 && migrationCount >= before.migrationCount;
  });
  return areConsecutive && versions.at(-1)?.migrationCount === migrations.length;
}

/** @throws INVALID_ARGUMENT a bundle is missing, or was edited */
function checkBundles(folder: string, { versions }: VersionsRecord): void {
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

/**
 * What a folder contains. A head is the line of `builds.json` that names the current build. There
 * is neither a record nor a head if its service was never frozen.
 */
export interface FolderContents {
  /** The numbered versions of release 0.5.0. */
  readonly record: VersionsRecord | undefined;
  /** Normally one; several after a Git merge. */
  readonly heads: readonly Head[];
  readonly builds: ReadonlyMap<string, Build>;
}

/** What is to be written. A folder of release 0.5.0 gets no head until its source changes. */
export interface Contents extends Omit<FolderContents, 'heads'> {
  readonly head: Head | undefined;
}

export function contentsOf({ record, heads, builds }: FolderContents): Contents {
  return { record, head: heads[0], builds };
}

/** @throws INVALID_ARGUMENT */
export function storedIn(folder: string): FolderContents {
  const record = recordIn(folder);
  if (record !== undefined) checkBundles(folder, record);
  const path = join(folder, buildsName);
  if (!existsSync(path)) {
    // Starting afresh would lose the migrations in code, and call the next build the first.
    const index = ['index.js', 'index.mjs'].map((name) => join(folder, name)).find(existsSync);
    if (index !== undefined && readFileSync(index, 'utf8').includes(buildsName))
      throw refusal(`${shown(path)} is missing; restore it from your version control`);
    return { record, heads: [], builds: new Map() };
  }
  const file = parseBuilds(readFileSync(path, 'utf8'));
  const [heads, builds] = [headsIn(file ?? []), buildsIn(file ?? [])];
  if (file !== undefined && heads.every(({ current }) => builds.has(current)))
    return { record, heads: heads.sort((one, other) => other.serial - one.serial), builds };
  throw refusal(
    `${shown(path)} is not as kommander freeze has written it; restore it from your version control`,
  );
}

/** Whether the folder's `index.js`, which the definition imports, matches these contents. */
export function hasIndex({ folder, index }: Service, contents: Contents): boolean {
  const path = join(folder, index);
  return existsSync(path) && asStored(readFileSync(path, 'utf8')) === indexText(contents);
}

/**
 * Writes in such an order that, after an interruption, the next run finds all that it needs.
 * @returns the numbers of the versions of release 0.5.0 that it has removed
 */
export function writeFolder({ folder, index }: Service, contents: Contents): number[] {
  const { record, head, builds } = contents;
  const write = (name: string, text: string): void => {
    const path = join(folder, name);
    // An unchanged file is not written, or a program that watches the folder would restart.
    if (existsSync(path) && asStored(readFileSync(path, 'utf8')) === text) return;
    writeFileSync(`${path}.new`, text);
    renamePathSync(`${path}.new`, path);
  };
  const numbers = recordIn(folder)?.versions.map(({ number }) => number) ?? [];
  const removed = numbers.filter((each) => !record?.versions.some(({ number }) => number === each));
  mkdirSync(folder, { recursive: true });
  if (head !== undefined) write(buildsName, buildsText(head, builds.values()));
  if (record !== undefined) write(recordName, `${JSON.stringify(record, undefined, 2)}\n`);
  write(index, indexText(contents));
  write(index.replace(/\.(m?)js$/, '.d.$1ts'), typesText((head ?? record)?.migrationsFolder));
  if (head !== undefined) write('.gitattributes', attributes);
  for (const number of removed) removePathSync(join(folder, bundleName(number)));
  if (record === undefined) removePathSync(join(folder, recordName));
  return removed;
}

/** Git keeps the lines of both branches, and the next `freeze` sorts them out. */
const attributes = `* linguist-generated
*.mjs -merge
index.* merge=union
${buildsName} -diff merge=union
`;

const warning = '// Written by `kommander freeze`. Do not edit this file.';

function indexText(contents: Contents): string {
  const { versions = [], migrationsFolder } = contents.record ?? {};
  const bundles = versions.map(({ number }) => `    ${number}: version${number},`);
  const recordImports = [
    ...(versions.length > 0
      ? [`import record from ${siblingSpecifier(recordName)} with { type: 'json' };`]
      : []),
    ...versions.map(
      ({ number }) =>
        `import { service as version${number} } from ${siblingSpecifier(bundleName(number))};`,
    ),
  ];
  const [imports, fields] =
    contents.head === undefined
      ? numberedParts(migrationsFolder !== undefined, bundles)
      : buildParts(contents, bundles);
  const call = ['export const { versions, schema } = openVersions({', '  url: import.meta.url,'];
  const opening = "import { openVersions } from 'kommander/frozen';";
  return [warning, opening, ...imports, ...recordImports, '', ...call, ...fields, '});', ''].join(
    '\n',
  );
}

type IndexParts = readonly [imports: readonly string[], fields: readonly string[]];

function numberedParts(hasSql: boolean, bundles: readonly string[]): IndexParts {
  return [
    hasSql ? ["import { sqlite } from 'kommander/sqlite';"] : [],
    ['  record,', ...(hasSql ? ['  sqlite,'] : []), '  bundles: {', ...bundles, '  },'],
  ];
}

function buildParts({ builds }: Contents, bundles: readonly string[]): IndexParts {
  const entries = [...new Set([...builds.values()].flatMap(({ imports }) => imports))].sort();
  const nameOf = (entry: string): string => entry.replaceAll('/', '_');
  const numbered = ['  numbered: { record, bundles: {', ...bundles, '  } },'];
  return [
    [
      ...entries.map((entry) => `import * as ${nameOf(entry)} from '${entry}';`),
      `import builds from ${siblingSpecifier(buildsName)} with { type: 'json' };`,
    ],
    [
      // Release 0.5.0 reads this field, and says that it must be upgraded.
      `  record: { format: ${buildsFormat} },`,
      '  builds,',
      '  modules: {',
      ...entries.map((entry) => `    '${entry}': ${nameOf(entry)},`),
      '  },',
      ...(bundles.length > 0 ? numbered : []),
    ],
  ];
}

function siblingSpecifier(name: string): string {
  return `'./${name}'`;
}

/**
 * The types of commands and queries come from the source, so this file of types hardly ever
 * changes.
 */
function typesText(migrationsFolder: string | undefined): string {
  const hasSql = migrationsFolder !== undefined;
  return [
    warning,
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
