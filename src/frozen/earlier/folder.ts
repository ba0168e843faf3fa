// Reads and validates the numbered versions in a folder `NAME.versions`, for `kommander freeze`.

import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import * as v from 'valibot';
import { refusal, shown } from '../freeze/refusal.ts';
import { asStored, exactHash } from '../hashes.ts';
import { bundleName, recordFormat, type VersionsRecord } from './record.ts';

/** The name of the record's file. */
export const recordName = 'versions.json';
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

/** Undefined unless the folder has numbered versions. @throws INVALID_ARGUMENT */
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
  const areConsecutive = versions.every(({ number, migrationCount }, at) => {
    const before = versions[at - 1];
    if (before === undefined) return number > 0;
    return number === before.number + 1 && migrationCount >= before.migrationCount;
  });
  return areConsecutive && versions.at(-1)?.migrationCount === migrations.length;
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
