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
 * The hash of the source's migration; undefined if it has none. If it differs from the last frozen
 * migration only in variable names, comments or SQL layout, the frozen hash is returned, so that it
 * does not run again.
 *
 * @throws INVALID_ARGUMENT a migration that has stayed in the source for a while was edited
 */
export async function sourceMigrationOf(
  esbuild: Esbuild,
  baseline: FreezeBaseline,
  next: Partial<AnyDefinition>,
): Promise<string | undefined> {
  const { order, stored, currents, migrations, isReplaced } = baseline;
  const hash = migrationHashOf(next);
  // A migration without `sql` is code. Its `build` names the build whose definition has that code.
  const lastCodeMigration = migrations.findLast(({ sql }) => sql === undefined);
  const buildOfLast = stored.builds.get(lastCodeMigration?.build ?? '');
  if (hash === undefined || lastCodeMigration === undefined || buildOfLast === undefined)
    return hash;
  if (isReplaced(lastCodeMigration) || migrations.some((each) => each.hash === hash)) return hash;
  const definitionOf = (build: Build) => load(build, createRequire(order.module)).written;
  const [earlier, present] = await Promise.all(
    [definitionOf(buildOfLast), next].map((each) => normalizedMigrationOf(esbuild, each)),
  );
  if (earlier === present) return lastCodeMigration.hash;
  // If the last frozen build (`currents`) is a later one and still has a migration, the old
  // migration was left in the source and then edited.
  const laterBuildWithMigration = currents.find(
    (each) => each !== buildOfLast && migrationHashOf(definitionOf(each)),
  );
  if (laterBuildWithMigration === undefined) return hash;
  throw refusal(
    `the migration ${lastCodeMigration.name} of "${order.name}" has changed, and would run again. To correct it, freeze with --replace ${lastCodeMigration.name}. For a further migration, first delete this one and freeze`,
  );
}

/** It depends on the release of esbuild, so it is only compared, and never stored. */
async function normalizedMigrationOf(
  esbuild: Esbuild,
  definition: Partial<AnyDefinition>,
): Promise<string> {
  const normalizedSteps = migrationStepsOf(definition).map(async (step) => {
    if (typeof step !== 'function') return sqlWordsOf(step ?? '');
    const source = withoutNaming(String(step));
    const minified = async (text: string): Promise<string> =>
      (await esbuild.transform(`run(${text})`, { minify: true, logLevel: 'silent' })).code;
    // The text of a method is no expression.
    return await minified(source).catch(() => minified(`{${source}}`));
  });
  return JSON.stringify(await Promise.all(normalizedSteps));
}

const sqlToken = /'[^']*'|"[^"]*"|--.*|\/\*[\s\S]*?\*\/|\w+|\S/g;

function sqlWordsOf(sql: string): string {
  const words = (sql.match(sqlToken) ?? []).filter((each) => !/^(?:--|\/\*|;)/.test(each));
  return words.map((each) => (/^['"]/.test(each) ? each : each.toLowerCase())).join(' ');
}
