// `kommander freeze` identifies a migration in code (the options `migrate` and `migrateTimer`) by a
// hash of its text, and a cluster runs each migration that it has not run yet. So a migration that
// was only reformatted would run a second time, and ruin the data. This file tells a new migration
// from a reformatting of the last frozen one, and from one that has come back into the source.

import { createRequire } from 'node:module';
import type { AnyDefinition } from '../../services/definition.ts';
import { hasTextOf } from '../builds/counterparts.ts';
import type { Build } from '../builds/format.ts';
import { load } from '../builds/script.ts';
import type { FreezeBaseline, Order } from './base-history.ts';
import type { Esbuild } from './esbuild.ts';
import { migrationHashOf, migrationStepsOf, withoutNaming } from './load-check.ts';
import { refusal } from './refusal.ts';

/**
 * The hash of the source's migration, and the name of the frozen one that it is to repeat. If it
 * comes back after a build without it, it may be meant to run again, or old source may have been
 * put back. A wrong guess would ruin the data either way, so the user must say it.
 *
 * @throws INVALID_ARGUMENT
 */
export async function sourceMigrationOf(
  esbuild: Esbuild,
  baseline: FreezeBaseline,
  next: Partial<AnyDefinition>,
): Promise<{ readonly hash: string | undefined; readonly repeated?: string }> {
  const { order, currentBuilds, migrations, isReplaced } = baseline;
  const hash = await hashOf(esbuild, baseline, next);
  const frozen = migrations.findLast((each) => hash !== undefined && hasTextOf(each, { hash }));
  if (frozen === undefined || isReplaced(frozen)) return { hash };
  const previous = currentBuilds.map((each) => definitionOf(order, each));
  const [present, ...texts] = await Promise.all(
    [next, ...previous].map((each) => normalizedMigrationOf(esbuild, each)),
  );
  const hasStayed =
    texts.includes(present ?? '') || previous.some((each) => migrationHashOf(each) === hash);
  if (hasStayed) return { hash };
  if (order.repeated?.includes(frozen.name)) return { hash, repeated: frozen.name };
  throw refusal(
    `"${order.name}" has the migration ${frozen.name} again, which clusters have run. If you have put earlier source back, delete its migrate and migrateTimer. To run them once more, freeze with --repeat ${frozen.name}`,
  );
}

/**
 * The hash of the source's migration; undefined if it has none. If it differs from the last frozen
 * migration only in variable names, comments or SQL layout, the frozen hash is returned, so that it
 * does not run again.
 *
 * @param baseline the builds and migrations that are frozen so far, and the request (`order`)
 * @param next the definition that is being frozen
 * @throws INVALID_ARGUMENT a migration that has stayed in the source for a while was edited
 */
async function hashOf(
  esbuild: Esbuild,
  baseline: FreezeBaseline,
  next: Partial<AnyDefinition>,
): Promise<string | undefined> {
  const { order, stored, currentBuilds, migrations, isReplaced } = baseline;
  const hash = migrationHashOf(next);
  // A migration without `sql` is code. Its `build` names the build whose definition has that code.
  const lastCodeMigration = migrations.findLast(({ sql }) => sql === undefined);
  const buildOfLast = stored.builds.get(lastCodeMigration?.build ?? '');
  if (hash === undefined || lastCodeMigration === undefined || buildOfLast === undefined)
    return hash;
  // There is nothing to compare if `--replace` withdraws the last migration, or if this very text
  // is frozen already.
  if (isReplaced(lastCodeMigration) || migrations.some((each) => each.hash === hash)) return hash;
  const [earlier, present] = await Promise.all(
    [definitionOf(order, buildOfLast), next].map((each) => normalizedMigrationOf(esbuild, each)),
  );
  if (earlier === present) return lastCodeMigration.hash;
  // The code really differs. If the build that was frozen last is later than the one
  // that brought the old migration, and still has a migration, then the old one was left in the
  // source and has now been edited. That is refused. Otherwise this is a new migration.
  const laterBuildWithMigration = currentBuilds.find(
    (each) => each !== buildOfLast && migrationHashOf(definitionOf(order, each)),
  );
  if (laterBuildWithMigration === undefined) return hash;
  throw refusal(
    `the migration ${lastCodeMigration.name} of "${order.name}" has changed, and would run again. To correct it, freeze with --replace ${lastCodeMigration.name}. For a further migration, first delete this one and freeze`,
  );
}

function definitionOf({ module }: Order, build: Build): Partial<AnyDefinition> {
  return load(build, createRequire(module)).sourceDefinition;
}

/**
 * The migration's text without variable names, comments and layout. It depends on the release of
 * esbuild, so it is only compared, and never stored.
 */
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
