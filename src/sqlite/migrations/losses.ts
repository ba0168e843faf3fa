// A migration is written for the tables that the migrations before it in its build have made. A
// cluster that has run those of another branch has other tables. There the same statements may drop
// what their author has never seen, as a rebuilt table does, or put values into the wrong columns.
//
// This file finds that out on two empty databases: one runs the files as the cluster would, and the
// other as a new cluster of the build does. What the second lacks when a file begins is unknown to
// that file.

import { sqlOfFiles } from '../../base/migration-files.ts';
import { messageOf } from '../../base/thrown.ts';
import type { MigrationCourse } from '../../services/service/store.ts';
import { isSign, quoted, type SqlStatement, statementsOf, wordOf } from '../sql.ts';
import {
  identitiesOf,
  identityOf,
  isPlainIndex,
  misplacementBy,
  type SchemaObject,
  type ScratchSchema,
  tokensOf,
  withTwoSchemas,
} from './scratch-schema.ts';

type File = MigrationCourse['applied'][number];

/** An object without values that a file has dropped unawares. A later file may make up for it. */
interface Loss {
  readonly object: SchemaObject;
  readonly file: string;
  /** Whether a later file of the build has had the object. */
  isKnown: boolean;
}

interface Rehearsal {
  readonly present: ScratchSchema;
  readonly expected: ScratchSchema;
  /** By the keys of the objects. */
  readonly losses: Map<string, Loss>;
  /** For the identity of each object that a `DROP` has named, the file with that statement. */
  readonly named: Map<string, string>;
  /** Whether it is worth a refusal that the object goes or comes back. */
  readonly matters: (object: SchemaObject) => boolean;
}

/** What the due files would lose or misplace, or why they would fail, and what to do about it. */
export function lossIn({ applied, own, later }: MigrationCourse): string | undefined {
  if (!own.some(({ isDue }) => isDue)) return undefined;
  return withTwoSchemas((present, expected) => {
    // A cluster reports an index that it lacks. After a merge, nothing but `freeze` could tell.
    const matters = (object: SchemaObject): boolean => later !== undefined || !isPlainIndex(object);
    const rehearsal: Rehearsal = {
      present,
      expected,
      matters,
      losses: new Map(),
      named: new Map(),
    };
    present.run(sqlOfFiles(applied));
    const before = identitiesOf(present.objects());
    const rowCounts = present.rowCounts();
    for (const file of own) {
      const problem = file.isDue ? problemOfRun(rehearsal, file) : expected.run(file.sql);
      if (problem !== undefined) return problem;
      reviewLosses(rehearsal);
    }
    const wanted = identitiesOf(expected.objects());
    const revived = [...present.objects().values()].filter(
      (it) =>
        it.sql !== null &&
        matters(it) &&
        !before.has(identityOf(it)) &&
        !wanted.has(identityOf(it)),
    );
    for (const file of later ?? []) {
      present.run(sqlOfFiles([file]));
      noteNames(rehearsal, file);
      reviewLosses(rehearsal);
    }
    const after = identitiesOf(present.objects());
    const surplus = revived.find((it) => after.has(identityOf(it)));
    if (surplus === undefined)
      return remainingLoss(rehearsal) ?? brokenUser(rehearsal) ?? lostRows(rehearsal, rowCounts);
    return `its migrations would bring back ${surplus.title}, which one that has run already removes. Add a migration with \`${dropOf(surplus)}\`, and freeze that`;
  });
}

/** Runs a due file on both databases. @returns what it does to values */
function problemOfRun(rehearsal: Rehearsal, { name, sql }: File): string | undefined {
  const { present, expected, losses } = rehearsal;
  const statements = statementsOf(sql);
  const unknown = new Map(statements.some(isDrop) ? present.objects() : []);
  if (unknown.size > 0) for (const key of expected.objects().keys()) unknown.delete(key);
  const dropped = new Map<string, SchemaObject>();
  const emptied = new Set<string>();
  for (const statement of statements) {
    const misplacement =
      statement.effect === 'write' ? misplacementBy(statement.tokens, rehearsal) : undefined;
    if (misplacement !== undefined)
      return `${name} ${misplacement.text}. Name the columns there, and freeze with --replace ${name}`;
    const rewritten = rewrittenColumn(rehearsal, statement, emptied);
    if (rewritten !== undefined)
      return `${name} would write rows anew without the column ${rewritten}, which it does not know. ${adviceToRewrite(name)}`;
    const step = sqlOfFiles([{ name, sql: statement.sql }]);
    expected.run(step);
    try {
      present.run(step);
    } catch (error) {
      return `${messageOf(error)}. The cluster has run other migrations than that file expects. ${adviceForFailure(statement, name)}`;
    }
    const rows = isDrop(statement) ? present.rows() : undefined;
    for (const [key, object] of unknown)
      if (rows?.has(object.row) === false) dropped.set(key, object);
  }
  noteNames(rehearsal, { name, sql });
  for (const [key, object] of dropped) {
    if (object.kind === 'table' || object.kind === 'column')
      return `${name} would delete ${object.title} with its values, which it does not know. ${adviceToRewrite(name)}`;
    if (rehearsal.matters(object) && !isGivenUp(present, object.table, statements))
      losses.set(key, { object, file: name, isKnown: false });
  }
  return undefined;
}

/**
 * An unknown column whose values an insert resets, because it replaces rows or follows a `DELETE`.
 *
 * @param emptied the tables from which the file has deleted so far; it gets this statement's
 */
function rewrittenColumn(
  { present, expected }: Rehearsal,
  { tokens, effect }: SqlStatement,
  emptied: Set<string>,
): string | undefined {
  if (effect !== 'write') return undefined;
  const words = tokens.map(wordOf);
  const nameAfter = (at: number): string =>
    tokens[isSign(tokens[at + 2], '.') ? at + 3 : at + 1]?.value ?? '';
  if (words.includes('delete')) emptied.add(nameAfter(words.indexOf('delete') + 1));
  const at = words.indexOf('into');
  const table = nameAfter(at);
  if (at === -1 || (words[at - 1] !== 'replace' && !emptied.has(table))) return undefined;
  const known = expected.columnsOf(table);
  const column = present.columnsOf(table).find((each) => !known.includes(each));
  return column && `${table}.${column}`;
}

/** Whether a table is gone, and not copied into another. Its indexes then have no purpose left. */
function isGivenUp(
  present: ScratchSchema,
  table: string,
  statements: readonly SqlStatement[],
): boolean {
  const copies = ({ tokens }: SqlStatement): boolean =>
    tokens.some((token) => wordOf(token) === 'select') &&
    tokens.some(({ value }) => value === table);
  return present.columnsOf(table).length === 0 && !statements.some(copies);
}

function noteNames({ named }: Rehearsal, file: File): void {
  for (const { tokens } of statementsOf(file.sql).filter(isDrop))
    named.set(identityOf({ kind: wordOf(tokens[1]), name: tokens.at(-1)?.value ?? '' }), file.name);
}

function reviewLosses({ present, expected, losses }: Rehearsal): void {
  if (losses.size === 0) return;
  const [has, wants] = [present.objects(), expected.objects()];
  for (const [key, loss] of losses) {
    loss.isKnown ||= wants.has(key);
    if (has.has(key)) losses.delete(key);
  }
}

/** A loss is meant if the build has had the object and has removed it, or drops it by its name. */
function remainingLoss({ expected, losses, named }: Rehearsal): string | undefined {
  const wants = expected.objects();
  const wanted = identitiesOf(wants);
  for (const [key, { object, file, isKnown }] of losses) {
    const { title, sql } = object;
    const identity = identityOf(object);
    // A build that needs an index refuses another of its name, but would take another trigger.
    const isReplaceable = object.kind === 'index' || !wanted.has(identity);
    if (!wants.has(key) && (isKnown || (named.has(identity) && isReplaceable))) continue;
    const advice =
      sql === null || (wanted.has(identity) && !wants.has(key))
        ? adviceToRewrite(file)
        : `Add a migration that creates it again with IF NOT EXISTS, or that has \`${dropOf(object)}\`, and freeze that`;
    return `${file} would remove ${title}, which it does not know. ${advice}`;
  }
  return undefined;
}

/**
 * An unknown foreign key, trigger or view whose table is gone. They follow a table that is renamed,
 * so a rebuild that begins with that breaks them too.
 */
function brokenUser({ present, expected, named }: Rehearsal): string | undefined {
  const wants = expected.objects();
  for (const [key, object] of present.objects())
    for (const name of wants.has(key) ? [] : tablesUsedBy(object)) {
      const file = named.get(identityOf({ kind: 'table', name }));
      if (file !== undefined && present.columnsOf(name).length === 0)
        return `${file} would drop the table ${name}, and so break ${object.title}, which it does not know. ${adviceToRewrite(file)}`;
    }
  return undefined;
}

function tablesUsedBy(object: SchemaObject): string[] {
  if (object.kind === 'foreignKey') return [object.name];
  return tokensOf(object).flatMap(({ value }, at, tokens) =>
    ['from', 'join', 'into', 'update'].includes(wordOf(tokens[at - 1])) ? value : [],
  );
}

/** Rows that a backported file has inserted, and that a file before it in the build deletes. */
function lostRows(
  { present, expected }: Rehearsal,
  before: ReadonlyMap<string, number>,
): string | undefined {
  const wanted = expected.rowCounts();
  for (const [table, count] of present.rowCounts())
    if (count < Math.min(before.get(table) ?? 0, wanted.get(table) ?? 0))
      return `its migrations would delete rows of ${table} that one which has run already inserts. Add a migration that inserts them where they are missing, and freeze that`;
  return undefined;
}

function adviceForFailure(statement: SqlStatement, file: string): string {
  if (isDrop(statement)) return `Add IF EXISTS to that DROP, and freeze with --replace ${file}`;
  return `If it is a backport, give it exactly the text of the original, and freeze with --replace ${file}. Otherwise: ${adviceToRewrite(file)}`;
}

function adviceToRewrite(file: string): string {
  return `Delete that file, add the migrations of the other branch, write it anew behind them under another name, and freeze with --replace ${file}`;
}

function dropOf({ kind, name }: SchemaObject): string {
  return `DROP ${kind.toUpperCase()} IF EXISTS ${/^[a-z_]\w*$/.test(name) ? name : quoted(name)}`;
}

function isDrop({ tokens }: SqlStatement): boolean {
  return wordOf(tokens[0]) === 'drop';
}
