// A migration is written for the tables that the migrations before it in its build have made. A
// cluster that has run those of another branch has other tables. There the same statements may drop
// what their author has never seen, as a rebuilt table does, or put values into the wrong columns.
//
// This file finds that out on two empty databases: one runs the files as the cluster would, and the
// other as a new cluster of the build does. What the second lacks when a file begins is unknown to
// that file.

import { sqlOfFiles } from '../../base/migration-files.ts';
import type { MigrationCourse } from '../../services/service/store.ts';
import { type SqlStatement, statementsOf, wordOf } from '../sql.ts';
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

/**
 * What the due files would lose or misplace, and what to do about it.
 *
 * @throws the error of a statement that fails on the cluster's tables
 */
export function lossIn({ applied, own, later = [] }: MigrationCourse): string | undefined {
  if (!own.some(({ isDue }) => isDue)) return undefined;
  return withTwoSchemas((present, expected) => {
    const rehearsal: Rehearsal = { present, expected, losses: new Map(), named: new Set() };
    present.run(sqlOfFiles(applied));
    const before = titlesOf(present.objects());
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
    if (surplus === undefined) return remainingLoss(rehearsal);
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
  for (const statement of statements) {
    const misplacement =
      statement.effect === 'write' ? misplacementBy(statement.tokens, rehearsal) : undefined;
    if (misplacement !== undefined)
      return `${name} ${misplacement}. Name the columns there, and freeze with --replace ${name}`;
    for (const schema of [present, expected])
      schema.run(sqlOfFiles([{ name, sql: statement.sql }]));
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
    if (isKnown ? !wants.has(key) : named.has(title) && !wantedTitles.has(title)) continue;
    const advice =
      sql === null || (wantedTitles.has(title) && !wants.has(key))
        ? adviceToRewrite(file)
        : `Add a migration that creates it again with IF NOT EXISTS, or that has \`${dropOf(object)}\`, and freeze that`;
    return `${file} would remove ${title}, which it does not know. ${advice}`;
  }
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
