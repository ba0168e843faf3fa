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
} from '../../ports/builds.ts';
import { exactHash } from '../hashes.ts';
import type { Build, BuildMigration } from './format.ts';

/**
 * The comment by which an SQL file says that it changes the meaning of data. A build that lacks
 * such a file must not run on the migrated state.
 */
const irreversible = /^--\s*kommander:\s*irreversible\s*$/m;

const rollbackAdvice =
  'To undo a deployment, keep its migrations and its folder of builds, put the earlier source back, and freeze that';

/**
 * Why the build must never run on a state with this history. The text completes a sentence that
 * begins with "the build".
 */
export function refusalOf(build: Build, { migrations }: BuildHistory): string | undefined {
  const buildMigrations = new Map(build.migrations.map((each) => [each.name, each]));
  const appliedNames = new Set(migrations.map(({ name }) => name));
  for (const { name, hash, isReversible } of migrations) {
    const found = buildMigrations.get(name);
    const renamed =
      !found && build.migrations.find((it) => it.hash === hash && !appliedNames.has(it.name));
    if (renamed)
      return `has ${renamed.name}, which the cluster has run as ${name} and would run again. Give it that name back`;
    if (found === undefined && !isReversible)
      return `lacks the migration ${name}, which has changed the data in a way that this build does not know. ${rollbackAdvice}`;
    if (found !== undefined && found.hash !== hash && !found.replaces?.includes(hash))
      return `has another ${name} than the cluster has run. Put that back, and make the change in a new migration`;
  }
  return undefined;
}

/** What a proposal is made from. */
export interface ProposalBasis {
  readonly history: BuildHistory | undefined;
  readonly number: number;
  /** The build of the history's last version, if the node has it. It is loaded only if needed. */
  lastBuild(): Build | undefined;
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
  const { history, number } = basis;
  const applied = history?.migrations ?? [];
  const buildMigrations = new Set(build.migrations.map(({ name }) => name));
  const withNewlyStoredSql: KnownMigration[] = [];
  // A version's tables are defined by the SQL of all applied migrations. The history normally has
  // only their names and hashes, because the build has their SQL. If this build lacks one, the
  // history must keep that SQL from now on. Where it does not have it yet, take it from the last
  // build.
  for (const each of applied.filter(
    ({ name, sql }) => !buildMigrations.has(name) && sql === undefined,
  )) {
    const sql = basis.lastBuild()?.migrations.find(({ name }) => name === each.name)?.sql;
    if (sql === undefined) return undefined;
    withNewlyStoredSql.push({ ...each, sql });
  }
  const length = [...applied, ...withNewlyStoredSql].reduce(
    (sum, { sql = '' }) => sum + sql.length,
    0,
  );
  if (length > historyLimits.sqlLengthMax)
    throw new Error(
      `it lacks migrations of ${length} characters, of which the cluster can keep ${historyLimits.sqlLengthMax}. ${rollbackAdvice}`,
    );
  const appliedNames = new Set(applied.map(({ name }) => name));
  const added = build.migrations.filter(({ name }) => !appliedNames.has(name)).map(knownOf);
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
export function knownOf({ name, hash, sql }: BuildMigration): KnownMigration {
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
