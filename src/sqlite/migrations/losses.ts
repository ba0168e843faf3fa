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
import { isSign, type SqlStatement, statementsOf, wordOf } from '../sql.ts';
import {
  misplacementBy,
  type SchemaObject,
  type SchemaObjects,
  type ScratchSchema,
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
  /** The titles of the objects that a `DROP` has named. */
  readonly named: Set<string>;
}

/** What the due files would lose or misplace, or why they would fail, and what to do about it. */
export function lossIn({ applied, own, later = [] }: MigrationCourse): string | undefined {
  if (!own.some(({ isDue }) => isDue)) return undefined;
  return withTwoSchemas((present, expected) => {
    const rehearsal: Rehearsal = { present, expected, losses: new Map(), named: new Set() };
    present.run(sqlOfFiles(applied));
    const before = titlesOf(present.objects());
    const rowCounts = present.rowCounts();
    for (const file of own) {
      const problem = file.isDue ? problemOfRun(rehearsal, file) : expected.run(file.sql);
      if (problem !== undefined) return problem;
      reviewLosses(rehearsal);
    }
    const wanted = titlesOf(expected.objects());
    const revived = [...present.objects().values()].filter(
      ({ sql, title }) => sql !== null && !before.has(title) && !wanted.has(title),
    );
    for (const file of later) {
      present.run(sqlOfFiles([file]));
      noteNames(rehearsal, statementsOf(file.sql));
      reviewLosses(rehearsal);
    }
    const after = titlesOf(present.objects());
    const surplus = revived.find(({ title }) => after.has(title));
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
      return `${name} ${misplacement}. Name the columns there, and freeze with --replace ${name}`;
    const rewritten = rewrittenColumn(rehearsal, statement, emptied);
    if (rewritten !== undefined)
      return `${name} would write rows anew without the column ${rewritten}, which it does not know. ${adviceToRewrite(name)}`;
    const step = sqlOfFiles([{ name, sql: statement.sql }]);
    expected.run(step);
    try {
      present.run(step);
    } catch (error) {
      return `${messageOf(error)}. The cluster has run other migrations than that file expects. If it is a backport, give it exactly the text of the original, and freeze with --replace ${name}. Otherwise: ${adviceToRewrite(name)}`;
    }
    const rows = isDrop(statement) ? present.rows() : undefined;
    for (const [key, object] of unknown)
      if (rows?.has(object.row) === false) dropped.set(key, object);
  }
  noteNames(rehearsal, statements);
  for (const [key, object] of dropped) {
    if (object.kind === 'table' || object.kind === 'column')
      return `${name} would delete ${object.title} with its values, which it does not know. ${adviceToRewrite(name)}`;
    if (!isGivenUp(present, object.table, statements))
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
  const known = expected.columnsOf(table).split(', ');
  const column = present
    .columnsOf(table)
    .split(', ')
    .find((each) => !known.includes(each));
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
  return present.columnsOf(table) === '' && !statements.some(copies);
}

function noteNames({ named }: Rehearsal, statements: readonly SqlStatement[]): void {
  for (const { tokens } of statements.filter(isDrop))
    named.add(`the ${wordOf(tokens[1])} ${tokens.at(-1)?.value}`);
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
  const wantedTitles = titlesOf(wants);
  for (const [key, { object, file, isKnown }] of losses) {
    const { title, sql } = object;
    // A build that needs an index refuses another of its name, but would take another trigger.
    const isReplaceable = object.kind === 'index' || !wantedTitles.has(title);
    if (!wants.has(key) && (isKnown || (named.has(title) && isReplaceable))) continue;
    const advice =
      sql === null || (wantedTitles.has(title) && !wants.has(key))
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
  for (const [key, { title, sql }] of present.objects()) {
    const tokens = statementsOf(sql ?? title)[0]?.tokens ?? [];
    const gone = tokens.find(
      ({ value }, at) =>
        ['from', 'join', 'into', 'update', 'to'].includes(wordOf(tokens[at - 1])) &&
        named.has(`the table ${value}`) &&
        present.columnsOf(value) === '',
    );
    if (gone !== undefined && !wants.has(key))
      return `its migrations would drop the table ${gone.value}, and so break ${title}, which they do not know. ${adviceToRewrite('FILE')}`;
  }
  return undefined;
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

function adviceToRewrite(file: string): string {
  return `Delete that file, add the migrations of the other branch, write it anew behind them under another name, and freeze with --replace ${file}`;
}

function dropOf({ kind, title }: SchemaObject): string {
  return `DROP ${kind.toUpperCase()} IF EXISTS ${title.slice(`the ${kind} `.length)}`;
}

function isDrop({ tokens }: SqlStatement): boolean {
  return wordOf(tokens[0]) === 'drop';
}

function titlesOf(objects: SchemaObjects): Set<string> {
  return new Set(Array.from(objects.values(), ({ title }) => title));
}
