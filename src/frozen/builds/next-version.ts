// During a deployment, works out the proposal that makes a build (a service's bundled code and
// migrations) the cluster's next version, or why it cannot become one. Both depend on the history,
// in which the cluster records the build of each version and every migration that has run. A build
// may lack some of those migrations, as after a rollback, and may bring new ones. These functions
// are pure, so all nodes with the same build and the same history agree.

import {
  type BuildHistory,
  type BuildProposal,
  historyLimits,
  type KnownMigration,
  type NumberedBuild,
  type OfferedMigration,
} from '../../ports/builds.ts';
import { exactHash } from '../hashes.ts';
import { counterpartsOf, dueOf, hasTextOf } from './counterparts.ts';
import type { Build } from './format.ts';

/**
 * The comment by which an SQL file says that it changes the meaning of data. A build that lacks
 * such a file must not run on the migrated state.
 */
const irreversible = /^--\s*kommander:\s*irreversible\s*$/m;

/** The way out for files that cannot run before their deployment. */
export const deployingAdvice =
  'Deploy without kommander migrate; the files then run when the last node has the new build';

const rollbackAdvice =
  'To undo a deployment, keep its migrations and its folder of builds, put the earlier source back, and freeze that';

/**
 * Why the build must never run on a state with this history. The text completes a sentence that
 * begins with "the build".
 */
export function refusalOf(
  migrations: readonly OfferedMigration[],
  { migrations: applied }: BuildHistory,
): string | undefined {
  const counterparts = counterpartsOf(applied, migrations);
  for (const known of applied) {
    const own = counterparts.get(known.name);
    if (own === undefined && !known.isReversible)
      return `lacks the migration ${known.name}, which has changed the data in a way that this build does not know. ${rollbackAdvice}`;
    if (own !== undefined && !hasTextOf(own, known))
      return `has another ${known.name} than the cluster has run. Put that back, make the change in a new migration, and freeze with --replace ${own.name}`;
  }
  return undefined;
}

/**
 * The files of a build that can run before it is deployed: the due ones, up to a migration in code.
 *
 * @throws Error one of them cannot
 */
export function earlyFilesOf(
  migrations: readonly OfferedMigration[],
  history: BuildHistory,
): OfferedMigration[] {
  const refusal = refusalOf(migrations, history);
  if (refusal !== undefined) throw new Error(`the new build ${refusal}`);
  const due = dueOf(history.migrations, migrations);
  const files = due.filter(({ sql }) => sql !== undefined);
  for (const [at, file] of files.entries()) {
    if (file !== due[at])
      throw new Error(
        `${file.name} must run after ${due[at]?.name}, which is code of the new build. ${deployingAdvice}`,
      );
    if (!knownOf(file).isReversible)
      throw new Error(
        `${file.name} is irreversible, so the running build cannot work after it. ${deployingAdvice}`,
      );
  }
  return files;
}

/** What a proposal is made from. */
export interface ProposalBasis {
  readonly history: BuildHistory | undefined;
  readonly number: number;
  /** The build of the history's last version, if the node has it. It is loaded only if needed. */
  lastBuild(): Build | undefined;
  /** Files of a later build, which are to run although this build lacks them. */
  readonly earlyFiles?: readonly OfferedMigration[];
}

/**
 * The addition to the history that gives the build its version number. It lists the migrations that
 * are new, and those whose SQL the history must store from now on.
 *
 * @returns the proposal, with placeholders for `keys` and `since` (see `NumberedBuild`); undefined
 * if it needs SQL from the last build, and this node lacks that build
 * @throws Error the SQL that only other builds have is too long
 */
export function proposalOf(build: Build, basis: ProposalBasis): BuildProposal | undefined {
  const { history, number, earlyFiles = [] } = basis;
  const applied = history?.migrations ?? [];
  const counterparts = counterpartsOf(applied, build.migrations);
  // A version's tables are defined by the SQL of all applied migrations. The history normally has
  // only their names and hashes, because the build has their SQL. If this build lacks one, the
  // history must keep that SQL from now on. Where it does not have it yet, take it from the last
  // build. It also keeps that of a renamed file, which the build does not have under that name.
  const unstored = applied.filter(({ name, sql }) => {
    const own = counterparts.get(name);
    return sql === undefined && (own === undefined || (own.name !== name && own.sql !== undefined));
  });
  const ofLastBuild = counterpartsOf(
    applied,
    (unstored.length > 0 ? basis.lastBuild()?.migrations : undefined) ?? [],
  );
  const withNewlyStoredSql = unstored.map((each) => ({
    ...each,
    sql: (ofLastBuild.get(each.name) ?? counterparts.get(each.name))?.sql,
  }));
  if (withNewlyStoredSql.some(({ sql }) => sql === undefined)) return undefined;
  const appliedNames = new Set(applied.map(({ name }) => name));
  // On another branch, the name of a new file may have belonged to one that this build has too.
  const added = [
    ...dueOf(applied, build.migrations).map(knownOf),
    ...earlyFiles.map((each) => ({ ...knownOf(each), sql: each.sql })),
  ].map((each) =>
    appliedNames.has(each.name) ? { ...each, name: `${each.name} ${each.hash}` } : each,
  );
  const length = [...applied, ...withNewlyStoredSql, ...added].reduce(
    (sum, { sql = '' }) => sum + sql.length,
    0,
  );
  if (length > historyLimits.sqlLengthMax)
    throw new Error(
      `it lacks migrations of ${length} characters, of which the cluster can keep ${historyLimits.sqlLengthMax}. ${rollbackAdvice}`,
    );
  const version = {
    ...plainVersion(build, number),
    migrationCount: applied.length + added.length,
    cancelled: cancelledFor(build, history),
  };
  const after = history?.versions.at(-1)?.number ?? 0;
  return { after, version, migrations: [...withNewlyStoredSql, ...added] };
}

/** The build as a version that has had exactly its own migrations. */
export function plainVersion(build: Build, number: number): NumberedBuild {
  return {
    number,
    build: build.id,
    since: number,
    migrationCount: build.migrations.length,
    keys: [],
    cancelled: [],
    isFirst: false,
  };
}

/** A migration as the history first records it: without its SQL. */
export function knownOf({ name, hash, sql }: OfferedMigration): KnownMigration {
  return { name, hash, isReversible: sql !== undefined && !irreversible.test(sql), sql: undefined };
}

/**
 * The commands whose timers an administrator wants cancelled when the cluster switches to the
 * build.
 */
export function cancelledFor({ id }: Build, history: BuildHistory | undefined): readonly string[] {
  return history?.cancelling?.build === id ? history.cancelling.commands : [];
}

/**
 * An id that tells this version from any other that might compete for its number: the id of its
 * build, plus a hash of the commands whose timers it cancels.
 */
export function idOf({ build, cancelled }: Pick<NumberedBuild, 'build' | 'cancelled'>): string {
  return cancelled.length === 0 ? build : `${build}-${exactHash(JSON.stringify(cancelled))}`;
}
