// During a deployment, works out the proposal that makes a build (a service's bundled code and
// migrations) the cluster's next version, or why it cannot become one. These functions are pure, so
// all nodes with the same build and the same history agree.

import {
  type BuildHistory,
  type BuildProposal,
  historyLimits,
  type KnownMigration,
  type NumberedBuild,
} from '../../ports/builds.ts';
import { exactHash } from '../hashes.ts';
import type { Build, BuildMigration } from './format.ts';

/** The comment by which a file says that it changes the meaning of data. */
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
 * @returns the proposal, with placeholders for `keys` and `since`; undefined if it needs SQL from
 * the last build, and this node lacks that build
 * @throws Error the SQL that only other builds have is too long
 */
export function proposalOf(build: Build, basis: ProposalBasis): BuildProposal | undefined {
  const { history, number } = basis;
  const known = history?.migrations ?? [];
  const buildMigrations = new Set(build.migrations.map(({ name }) => name));
  const changed: KnownMigration[] = [];
  // If this build lacks an applied migration, the history must keep that migration's SQL from now
  // on. Where the history does not have the SQL yet, take it from the last build.
  for (const each of known.filter(
    ({ name, sql }) => !buildMigrations.has(name) && sql === undefined,
  )) {
    const sql = basis.lastBuild()?.migrations.find(({ name }) => name === each.name)?.sql;
    if (sql === undefined) return undefined;
    changed.push({ ...each, sql });
  }
  const length = [...known, ...changed].reduce((sum, { sql = '' }) => sum + sql.length, 0);
  if (length > historyLimits.sqlLengthMax)
    throw new Error(
      `it lacks migrations of ${length} characters, of which the cluster can keep ${historyLimits.sqlLengthMax}. ${rollbackAdvice}`,
    );
  const names = new Set(known.map(({ name }) => name));
  const added = build.migrations.filter(({ name }) => !names.has(name)).map(knownOf);
  const version = {
    ...plainVersion(build, number),
    migrationCount: known.length + added.length,
    cancelled: cancelledFor(build, history),
  };
  const after = history?.versions.at(-1)?.number ?? 0;
  return { after, version, migrations: [...changed, ...added] };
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

export function knownOf({ name, hash, sql }: BuildMigration): KnownMigration {
  return { name, hash, isReversible: sql !== undefined && !irreversible.test(sql), sql: undefined };
}

/** The commands whose timers an operator wants cancelled when the cluster switches to the build. */
export function cancelledFor({ id }: Build, history: BuildHistory | undefined): readonly string[] {
  return history?.cancelling?.build === id ? history.cancelling.commands : [];
}

/** Distinguishes a version from all others that might get its number. */
export function idOf({ build, cancelled }: Pick<NumberedBuild, 'build' | 'cancelled'>): string {
  return cancelled.length === 0 ? build : `${build}-${exactHash(JSON.stringify(cancelled))}`;
}
