// What a new build inherits from numbered versions, whose numbers count as the serials of builds.

import type { BuildMigration } from '../builds/format.ts';
import { refusal } from '../freeze/refusal.ts';
import type { Service } from '../freeze/services.ts';
import { exactHash } from '../hashes.ts';
import type { VersionsRecord } from './record.ts';

/** The SQL migrations of the record, in the form that a build has. */
export function inheritedFromRecord({ migrations, versions }: VersionsRecord): BuildMigration[] {
  return migrations.map(({ name, sql }, at) => {
    const serial = versions.find(({ migrationCount }) => migrationCount > at)?.number ?? 0;
    return { name, hash: exactHash(sql), serial, sql };
  });
}

/**
 * Drops the versions from `number` on. If none is left, the service counts as never frozen. That is
 * allowed only if the record still began with the very first frozen version, which has no `id`.
 */
export function recordBefore(
  { name }: Service,
  record: VersionsRecord,
  number: number,
): VersionsRecord | undefined {
  const versions = record.versions.filter((each) => each.number < number);
  const last = versions.at(-1);
  if (last !== undefined)
    return { ...record, versions, migrations: record.migrations.slice(0, last.migrationCount) };
  if (record.versions[0]?.id === undefined) return undefined;
  throw refusal(`version ${number} of "${name}" cannot be replaced: the one before it is gone`);
}
