// Works out the migrations of a new build from those that are frozen. A cluster may have run those,
// so they are neither changed nor removed, unless `--replace` says so. A migration is an SQL file
// if it has `sql`, and otherwise code: the options `migrate` and `migrateTimer`. Its `replaces`
// lists the hashes of its earlier texts; a cluster that has run one of those skips it.

import { join } from 'node:path';
import { failedAfter, sqlOfFiles } from '../../base/migration-files.ts';
import { shellWord } from '../../base/shell-word.ts';
import { messageOf } from '../../base/thrown.ts';
import type { MigrationCourse } from '../../services/service/store.ts';
import { counterpartsOf, dueOf } from '../builds/counterparts.ts';
import { type Build, type BuildMigration, filesOf } from '../builds/format.ts';
import { exactHash } from '../hashes.ts';
import type { Migration } from '../origin.ts';
import { type Difference, differenceOf } from '../sql-folder.ts';
import { refusal, shown } from './refusal.ts';

/**
 * The migrations of the current builds. After a Git merge, those of one branch follow the other's,
 * and one that both have counts once, whatever each has named it.
 */
export function inheritedFrom(
  builds: readonly Pick<Build, 'id' | 'migrations'>[],
): BuildMigration[] {
  const all = new Map<string, BuildMigration>();
  for (const { id, migrations } of builds) {
    const own = migrations.map((each) =>
      each.sql === undefined ? { ...each, build: each.build ?? id } : each,
    );
    const earlier = [...all.values()];
    const counterparts = counterpartsOf(earlier, own);
    for (const { name, hash } of earlier) {
      const counterpart = counterparts.get(name);
      if (counterpart?.replaces?.includes(hash)) all.set(name, { ...counterpart, name });
    }
    for (const each of dueOf(earlier, own)) if (!all.has(each.name)) all.set(each.name, each);
  }
  return [...all.values()];
}

/** The frozen migrations, and what may become of them. */
export interface Inheritance {
  readonly frozen: readonly BuildMigration[];
  readonly isReplaced: (migration: BuildMigration) => boolean;
  /** The serial number of the new build. */
  readonly serial: number;
}

/**
 * The frozen migrations in their order, and then the folder's new files, even if a Git merge has
 * brought one whose name sorts earlier.
 *
 * @throws INVALID_ARGUMENT
 */
export function withFiles(
  { frozen, isReplaced, serial }: Inheritance,
  folder: string,
): BuildMigration[] {
  const kept = filesOf(frozen.filter((each) => !isReplaced(each)));
  const { added, changed, missing } = differenceIn(folder, kept);
  const edited = kept.filter((each) => changed.includes(each) || missing.includes(each));
  const [migration] = edited;
  if (migration !== undefined) {
    const flags = [...frozen.filter(isReplaced), ...edited].map(
      ({ name }) => `--replace ${shellWord(name)}`,
    );
    const problem = missing.includes(migration) ? 'is missing' : 'has changed';
    throw refusal(
      `${shown(join(folder, migration.name))} ${problem}, but it is frozen. Put it back, and make the change in a new migration. Only if it has failed or was never deployed, freeze with ${flags.join(' ')}`,
    );
  }
  for (const { name, problem } of added)
    if (problem !== undefined) throw refusal(`${shown(join(folder, name))} ${problem}`);
  const files = new Map(
    added.map(({ name, sql }) => [name, { name, hash: exactHash(sql), serial, sql }]),
  );
  const inPlace = frozen.flatMap((each) => {
    if (each.sql === undefined || !isReplaced(each)) return each;
    const file = files.get(each.name);
    files.delete(each.name);
    return file === undefined ? [] : replacementFor(each, file);
  });
  const all = [...inPlace, ...files.values()];
  if (filesOf(all).length > 0) return all;
  throw refusal(`${shown(folder)} has no file *.sql; write or generate the first migration`);
}

/**
 * Adds the options `migrate` and `migrateTimer` of the source, unless they are frozen already.
 * They are identified by the hash of their text, so they run once however long they stay in the
 * source.
 *
 * @param code `hash` is undefined if the source has neither option. For a state in memory, `before`
 * is the previous build, whose fields `migrate` may expect. With `isRepeated`, they become a new
 * migration although they are frozen.
 */
export function withCode(
  { frozen, isReplaced, serial }: Inheritance,
  {
    hash,
    isRepeated,
    before,
  }: {
    readonly hash: string | undefined;
    readonly isRepeated: boolean;
    readonly before: string | undefined;
  },
): BuildMigration[] {
  const replaced = frozen.filter((each) => each.sql === undefined && isReplaced(each));
  const kept = frozen.filter((each) => !replaced.includes(each));
  const isOwn = ({ hash: known, replaces }: BuildMigration): boolean =>
    known === hash || replaces?.includes(hash ?? '') === true;
  if (hash === undefined || (kept.some(isOwn) && !isRepeated)) return kept;
  const name = `migrate-${hash.slice(0, 8)}${isRepeated ? `-${serial}` : ''}`;
  const sourceMigration = { name, hash, serial, before };
  const last = replaced.at(-1);
  if (last === undefined) return [...kept, sourceMigration];
  const successor = replacementFor(last, {
    ...sourceMigration,
    name: last.name,
    before: last.before,
  });
  return frozen.flatMap((each) => (each === last ? successor : kept.includes(each) ? each : []));
}

function replacementFor(earlier: BuildMigration, later: BuildMigration): BuildMigration {
  const replaces = [...(earlier.replaces ?? []), earlier.hash].filter(
    (each) => each !== later.hash,
  );
  return { ...later, ...(replaces.length > 0 && { replaces }) };
}

/** These are passed in because only the command line loads SQLite. */
export interface RebuildSearches {
  readonly lostTriggers: (
    schema: string,
    added: string,
  ) => readonly { readonly name: string; readonly table: string }[];
  readonly lostCounter: (schema: string, added: string) => string | undefined;
  readonly lossIn: (course: MigrationCourse) => string | undefined;
}

/**
 * After a Git merge, the files of one branch run after those of the other, which their author has
 * not seen. A cluster cannot tell that from the merged build, so only this check protects it.
 *
 * @param branches the builds that were merged, in the order of their migrations
 * @throws INVALID_ARGUMENT
 */
export function checkMerge(
  { lossIn }: Pick<RebuildSearches, 'lossIn'>,
  branches: readonly Pick<Build, 'migrations'>[],
  merged: readonly BuildMigration[],
): void {
  const files = merged.filter(({ sql }) => sql !== undefined);
  const earlier = new Set<BuildMigration>();
  for (const { migrations } of branches) {
    const ofBranch = migrations.filter(({ sql }) => sql !== undefined);
    const counterparts = counterpartsOf(ofBranch, files);
    // A file that `--replace` has corrected may need both branches, and so may those behind it.
    const end = ofBranch.findIndex(({ name, hash }) => counterparts.get(name)?.hash !== hash);
    const own = ofBranch
      .slice(0, end === -1 ? undefined : end)
      .flatMap(({ name }) => counterparts.get(name) ?? []);
    const course = {
      applied: filesOf(files.filter((each) => earlier.has(each))),
      own: own.map((each) => ({ name: each.name, sql: each.sql ?? '', isDue: !earlier.has(each) })),
      later: filesOf(files.filter((each) => !earlier.has(each) && !own.includes(each))),
    };
    const loss = earlier.size === 0 ? undefined : lossIn(course);
    if (loss !== undefined) throw refusal(`after the merge of two branches, ${loss}`);
    for (const each of counterparts.values()) earlier.add(each);
  }
}

/**
 * Refuses a file that a Git merge has brought in a second time, under its name in another branch.
 * @throws INVALID_ARGUMENT
 */
export function checkBackports(
  branches: readonly Build[],
  merged: readonly BuildMigration[],
): void {
  const inherited = inheritedFrom(branches);
  for (const { migrations } of branches)
    for (const [name, own] of counterpartsOf(inherited, migrations)) {
      const isCopy = (each: BuildMigration) => each.name === own.name && each.hash === own.hash;
      if (own.name !== name && merged.some(isCopy) && !inherited.some(isCopy))
        throw refusal(`${own.name} is ${name} of another branch, and would run twice; delete it`);
    }
}

/**
 * Refuses new migrations that rebuild a table, and lose its triggers or its AUTOINCREMENT counter.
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
