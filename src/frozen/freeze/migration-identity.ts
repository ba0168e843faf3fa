// Tells whether the options `migrate` and `migrateTimer` of the source are a new migration, or only
// a reformatting of the last one. A new one runs, and a migration that runs twice ruins the data.

import { createRequire } from 'node:module';
import type { AnyDefinition } from '../../services/definition.ts';
import type { Build } from '../builds/format.ts';
import { load } from '../builds/script.ts';
import type { FreezeBaseline } from './base-history.ts';
import type { Esbuild } from './esbuild.ts';
import { migrationHashOf, migrationStepsOf, withoutNaming } from './load-check.ts';
import { refusal } from './refusal.ts';

/**
 * The hash of the source's migration; undefined if it has none. That is the hash of the last frozen
 * one if only names of variables, comments or the layout of SQL differ.
 *
 * @throws INVALID_ARGUMENT a migration that has stayed in the source for a while was edited
 */
export async function sourceMigrationOf(
  esbuild: Esbuild,
  start: FreezeBaseline,
  next: Partial<AnyDefinition>,
): Promise<string | undefined> {
  const { order, stored, currents, migrations, isReplaced } = start;
  const hash = migrationHashOf(next);
  const last = migrations.findLast(({ sql }) => sql === undefined);
  const pinned = stored.builds.get(last?.build ?? '');
  if (hash === undefined || last === undefined || pinned === undefined) return hash;
  if (isReplaced(last) || migrations.some((each) => each.hash === hash)) return hash;
  const definitionOf = (build: Build) => load(build, createRequire(order.module)).written;
  const [earlier, present] = await Promise.all(
    [definitionOf(pinned), next].map((each) => normalizedMigrationOf(esbuild, each)),
  );
  if (earlier === present) return last.hash;
  const laterBuildWithMigration = currents.find(
    (each) => each !== pinned && migrationHashOf(definitionOf(each)),
  );
  if (laterBuildWithMigration === undefined) return hash;
  throw refusal(
    `the migration ${last.name} of "${order.name}" has changed, and would run again. To correct it, freeze with --replace ${last.name}. For a further migration, first delete this one and freeze`,
  );
}

/** It depends on the release of esbuild, so it is only compared, and never stored. */
async function normalizedMigrationOf(
  esbuild: Esbuild,
  definition: Partial<AnyDefinition>,
): Promise<string> {
  const meanings = migrationStepsOf(definition).map(async (step) => {
    if (typeof step !== 'function') return sqlWordsOf(step ?? '');
    const source = withoutNaming(String(step));
    const minified = async (text: string): Promise<string> =>
      (await esbuild.transform(`run(${text})`, { minify: true, logLevel: 'silent' })).code;
    // The text of a method is no expression.
    return await minified(source).catch(() => minified(`{${source}}`));
  });
  return JSON.stringify(await Promise.all(meanings));
}

const sqlToken = /'[^']*'|"[^"]*"|--.*|\/\*[\s\S]*?\*\/|\w+|\S/g;

function sqlWordsOf(sql: string): string {
  const words = (sql.match(sqlToken) ?? []).filter((each) => !/^(?:--|\/\*|;)/.test(each));
  return words.map((each) => (/^['"]/.test(each) ? each : each.toLowerCase())).join(' ');
}
