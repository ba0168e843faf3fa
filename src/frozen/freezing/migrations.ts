// Compares a folder of SQL migrations with the frozen ones. A cluster may have run those, so they
// must be neither changed nor removed.

import { join } from 'node:path';
import { failedAfter, sqlOfFiles } from '../../base/migration-files.ts';
import { messageOf } from '../../base/thrown.ts';
import type { Migration, VersionsRecord } from '../record.ts';
import { type Difference, differenceOf } from '../sql-folder.ts';
import { refusal, shown } from './refusal.ts';

/**
 * The frozen migrations in their order, and then the new ones, even if a Git merge has brought a
 * new migration whose name sorts earlier.
 *
 * @throws INVALID_ARGUMENT
 */
export function migrationsAfter(record: VersionsRecord, folder: string): Migration[] {
  const { added, changed, missing } = differenceIn(folder, record.migrations);
  for (const [at, migration] of record.migrations.entries()) {
    if (!changed.includes(migration) && !missing.includes(migration)) continue;
    const first = record.versions.find(({ migrationCount }) => migrationCount > at);
    const problem = missing.includes(migration) ? 'is missing' : 'has changed';
    throw refusal(
      `${shown(join(folder, migration.name))} ${problem}, but version ${first?.number} has it. Put it back, and make the change in a new migration. Only if no cluster has switched to that version, freeze with --replace ${first?.number}`,
    );
  }
  for (const { name, problem } of added)
    if (problem !== undefined) throw refusal(`${shown(join(folder, name))} ${problem}`);
  const all = [...record.migrations, ...added.map(({ name, sql }) => ({ name, sql }))];
  if (all.length > 0) return all;
  throw refusal(`${shown(folder)} has no file *.sql; write or generate the first migration`);
}

/** These are passed in because only the command line loads SQLite. */
export interface RebuildSearches {
  readonly lostTriggers: (
    schema: string,
    added: string,
  ) => readonly { readonly name: string; readonly table: string }[];
  readonly lostCounter: (schema: string, added: string) => string | undefined;
}

/**
 * Refuses new migrations that rebuild a table, and lose its triggers or its counter.
 *
 * @param frozenCount how many of the migrations were frozen before
 * @throws INVALID_ARGUMENT
 */
export function checkRebuilds(
  { lostTriggers, lostCounter }: RebuildSearches,
  migrations: readonly Migration[],
  frozenCount: number,
): void {
  if (frozenCount === 0 || frozenCount === migrations.length) return;
  const schema = sqlOfFiles(migrations.slice(0, frozenCount));
  const added = sqlOfFiles(migrations.slice(frozenCount));
  const [lost] = lostTriggers(schema, added);
  const problem =
    lost === undefined
      ? lostCounter(schema, added)
      : `the new migrations rebuild the table "${lost.table}", which loses its trigger "${lost.name}". Create the trigger again at their end. If it is meant to go, add: DROP TRIGGER IF EXISTS "${lost.name}"`;
  if (problem !== undefined) throw refusal(failedAfter(added, problem).message);
}

function differenceIn(folder: string, frozen: readonly Migration[]): Difference {
  try {
    return differenceOf(folder, frozen);
  } catch (cause) {
    throw refusal(`the migrations in ${shown(folder)} cannot be read: ${messageOf(cause)}`, cause);
  }
}
