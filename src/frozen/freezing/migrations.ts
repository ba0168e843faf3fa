// Compares a folder of SQL migrations with the frozen ones. A cluster may have run those, so they
// must be neither changed nor removed.

import { join } from 'node:path';
import { messageOf } from '../../base/thrown.ts';
import { joinedSql, type Migration, type VersionsRecord } from '../record.ts';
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

/** The type of `lostTriggers`, which is passed in because only the command line loads SQLite. */
export type TriggerSearch = (
  schema: string,
  added: string,
) => readonly { readonly name: string; readonly table: string }[];

/**
 * Refuses the new migrations of the last version if they lose a trigger.
 *
 * @throws INVALID_ARGUMENT
 */
export function checkTriggers(
  { versions, migrations }: VersionsRecord,
  lostTriggers: TriggerSearch,
): void {
  const count = versions.at(-2)?.migrationCount ?? migrations.length;
  if (count === 0 || count === migrations.length) return;
  const [lost] = lostTriggers(
    joinedSql(migrations.slice(0, count)),
    joinedSql(migrations.slice(count)),
  );
  if (lost === undefined) return;
  throw refusal(
    `the new migrations rebuild the table "${lost.table}", which loses its trigger "${lost.name}". Create the trigger again at their end. If it is meant to go, add: DROP TRIGGER IF EXISTS "${lost.name}"`,
  );
}

function differenceIn(folder: string, frozen: readonly Migration[]): Difference {
  try {
    return differenceOf(folder, frozen);
  } catch (cause) {
    throw refusal(`the migrations in ${shown(folder)} cannot be read: ${messageOf(cause)}`, cause);
  }
}
