// Decides whether a build fits the tables that the migrations of other builds have made, as in a
// rollback or in `kommander migrate`, and words the way out of each refusal. The storage lists the
// differences (docs/internals/builds.md#other-orders-of-migrations).

import { hasFiles, sqlOfFiles } from '../../base/migration-files.ts';
import { unusedAssignment, unusedItem, unusedItems } from '../../base/unused.ts';
import type { BuildHistory, KnownMigration, OfferedMigration } from '../../ports/builds.ts';
import type { Misfit } from '../../services/service/store.ts';
import { counterpartsOf, dueOf, hasTextOf } from './counterparts.ts';
import { appliedFilesOf, type Linker, storageFor } from './definitions.ts';
import { filesOf } from './format.ts';
import { deployingAdvice } from './next-version.ts';

/** The tables of a cluster, as they are or will be. */
export interface Tables {
  readonly linker: Linker;
  readonly history: BuildHistory | undefined;
  /** The migrations that make them. They begin with those of the history. */
  readonly applied: readonly KnownMigration[];
  /** Those of the node's build, which has the SQL that `applied` lacks. */
  readonly own: readonly OfferedMigration[];
}

/** A build that is to work on them. Of one that is not deployed yet, the code is not known. */
interface User {
  readonly id: string | undefined;
  readonly migrations: readonly OfferedMigration[];
  readonly text?: string;
}

const restoringAdvice =
  'Put its source beside the migrations that the cluster has run, add one that restores what it needs, and freeze that';

/** How a refusal is worded for the build of a node, and for the two of `kommander migrate`. */
const roles = {
  deployed: { lead: '', again: 'start the nodes', advice: restoringAdvice },
  running: {
    lead: 'the running build could not go on: ',
    again: 'run this command',
    advice: deployingAdvice,
  },
  later: {
    lead: 'the new build could not be deployed: ',
    again: 'run this command',
    advice: restoringAdvice,
  },
} as const;

/**
 * @param unused the value of KOMMANDER_UNUSED
 * @throws why the build cannot work on the tables
 */
export function checkFit(
  tables: Tables,
  user: User,
  {
    role,
    unused,
  }: { readonly role: 'deployed' | 'running' | 'later'; readonly unused: string | undefined },
): void {
  const itemOf = (subject: string): string => unusedItem(user.id ?? '', subject);
  const declared = unusedItems(unused);
  const misfits = newMisfits(tables, user, role === 'running').filter(
    ({ subject }) => subject === undefined || !declared.includes(itemOf(subject)),
  );
  // The variable is offered only if it would help.
  const first = misfits.find(({ subject }) => subject === undefined) ?? misfits[0];
  if (first === undefined) return;
  const { lead, again, advice } = roles[role];
  const subjects = [...new Set(misfits.flatMap(({ subject }) => subject ?? []))];
  const offer =
    first.subject === undefined || user.id === undefined
      ? ''
      : `If that build never uses ${subjects.join(' or ')}, ${again} with ${unusedAssignment(unused, subjects.map(itemOf))} in the environment. Otherwise: `;
  // The running build cannot be corrected.
  const remedy = role === 'running' ? advice : (first.advice ?? advice);
  throw new Error(`${lead}${first.problem}. ${offer}${remedy}`);
}

/** The indexes of a build that the tables lack, and without which it is only slower. */
export function missingIndexesOf(tables: Tables, user: User): string[] {
  return misfitsOn(tables, user, false).flatMap(({ missingIndex }) => missingIndex ?? []);
}

/**
 * Leaves out the misfits with which the cluster has last run the build. So what a team has declared
 * as unused stays accepted, although nothing stores the declaration.
 */
function newMisfits(tables: Tables, user: User, isRunning: boolean): Misfit[] {
  const all = misfitsOn(tables, user, isRunning).filter((it) => it.missingIndex === undefined);
  const last = tables.history?.versions.findLast(({ build }) => build === user.id);
  if (all.length === 0 || last === undefined) return all;
  const former = { ...tables, applied: tables.applied.slice(0, last.migrationCount) };
  const accepted = misfitsOn(former, user, isRunning).filter((it) => it.missingIndex === undefined);
  return all.filter(({ key }) => !accepted.some((each) => each.key === key));
}

function misfitsOn(
  { linker, applied, own }: Tables,
  { migrations, text = '' }: User,
  isRunning: boolean,
): readonly Misfit[] {
  const [expected, present] = [filesOf(migrations), appliedFilesOf(own, applied)];
  if (expected.length === 0 || sqlOfFiles(expected) === sqlOfFiles(present)) return [];
  // The bundle may embed the SQL files as its `schema`. Those lines are not code, so skip them.
  const lines = text.split('\n').filter((line) => !hasFiles(line));
  const user = { code: lines.join('\n'), isRunning };
  return storageFor(linker, expected).misfitsWith?.(storageFor(linker, present), user) ?? [];
}

/**
 * Checks that the due migrations lose nothing where they run after other ones than in their build.
 *
 * @param migrations those of the build that brings the due ones
 * @throws what they would lose
 */
export function checkLosses(tables: Tables, migrations: readonly OfferedMigration[]): void {
  const applied = tables.applied.slice(0, tables.history?.migrations.length ?? 0);
  const due = new Set(dueOf(applied, migrations).map(({ name }) => name));
  const own = filesOf(migrations).map((each) => ({ ...each, isDue: due.has(each.name) }));
  const course = { applied: appliedFilesOf(tables.own, applied), own };
  const isOwnOrder = course.applied.every(({ sql }, at) => own[at]?.sql === sql && !own[at].isDue);
  const loss = isOwnOrder ? undefined : storageFor(tables.linker, []).lossIn?.(course);
  if (loss !== undefined) throw new Error(loss);
}

/** A refusal lists files until it has this many characters, and the next refusal the others. */
const listedLengthMax = 8_192;

/**
 * Adds to a refusal the files in which the build differs from the cluster. Their branch may be gone
 * and only the exact text counts, so it quotes those that the history stores. The others are in the
 * running build.
 */
export function withDifferingFiles(
  refusal: string,
  migrations: readonly OfferedMigration[],
  history: BuildHistory | undefined,
): string {
  const applied = history?.migrations ?? [];
  const counterparts = counterpartsOf(applied, migrations);
  let text = refusal;
  for (const known of applied) {
    const own = counterparts.get(known.name);
    if (own?.hash === known.hash || !known.isReversible) continue;
    if (text.length > listedLengthMax) return `${text}. More files differ`;
    const quote =
      known.sql === undefined ? '' : ` (as a JSON string: ${JSON.stringify(known.sql)})`;
    text +=
      own !== undefined && hasTextOf(own, known)
        ? `. The cluster has run an earlier text of ${own.name}${quote}; if that makes other tables, put it back, and freeze with --replace ${own.name}`
        : `. The build lacks the cluster's ${known.name}${quote}`;
  }
  return text;
}
