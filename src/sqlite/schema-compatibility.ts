// Checks whether code that was written for an older schema can run on the tables that later
// migrations have produced. It finds only structural breaks: a removed column, index or trigger, a
// new required column, or an INSERT without column names into a changed table. It cannot know what
// the data means.

import type { SchemaUser } from '../services/service/store.ts';
import { misplacementBy, type ScratchSchema, withTwoSchemas } from './migrations/scratch-schema.ts';
import type { Schema } from './schema.ts';
import { libraryPrefix, statementsOf } from './sql.ts';

interface Column {
  readonly table: string;
  readonly name: string;
  /** Whether an insert must give it a value. */
  readonly isRequired: number;
}

/** A single column that is the primary key may be the rowid, which SQLite fills in. */
const columnsSql = `SELECT list.name AS "table", part.name,
    "notnull" AND dflt_value IS NULL AND NOT hidden
      AND NOT (pk AND upper(part.type) = 'INTEGER') AS isRequired
  FROM pragma_table_list list, pragma_table_xinfo(list.name) part
  WHERE list.schema = 'main' AND list.type <> 'shadow'
    AND list.name NOT GLOB 'sqlite_*' AND list.name NOT GLOB '${libraryPrefix}*'`;

/** An insert that names no columns, as it stands in JavaScript, where quotes may be escaped. */
const positionalInsert =
  /\b(?:insert(?:\s+or\s+\w+)?|replace)\s+into\s+[\\"`[]*(\w+)[\\"`\]]*(?:\s|\\n)+(?:values|select)\b/gi;

/** Why code that was written for `codeSchema` cannot work on `presentSchema`. */
export function incompatibilityOf(
  codeSchema: Schema,
  presentSchema: Schema,
  user: SchemaUser,
): string | undefined {
  return withTwoSchemas((expected, present) => {
    expected.run(codeSchema.sql);
    present.run(presentSchema.sql);
    const columnsOf = (schema: ScratchSchema): Column[] => schema.all<Column>(columnsSql);
    return (
      misfitOf(columnsOf(expected), columnsOf(present), user) ?? lackOf(expected, present, user)
    );
  });
}

/** A column that is missing, or that an insert of the code would not fill as it means to. */
function misfitOf(
  expectedColumns: readonly Column[],
  presentColumns: readonly Column[],
  { code, advice }: SchemaUser,
): string | undefined {
  const qualifiedNameOf = ({ table, name }: Column): string => `${table}.${name}`.toLowerCase();
  const [expectedNames, presentNames] = [expectedColumns, presentColumns].map(
    (all) => new Set(all.map(qualifiedNameOf)),
  );
  const removedColumn = expectedColumns.find((each) => !presentNames?.has(qualifiedNameOf(each)));
  if (removedColumn !== undefined)
    return `it needs the column ${removedColumn.table}.${removedColumn.name}, which the cluster's tables would lack. ${advice}`;
  const namesIn = (all: readonly Column[], table: string): string =>
    all
      .flatMap((each) => (each.table.toLowerCase() === table.toLowerCase() ? each.name : []))
      .join();
  for (const [, table = ''] of code.matchAll(positionalInsert))
    if (
      namesIn(expectedColumns, table) !== '' &&
      namesIn(expectedColumns, table) !== namesIn(presentColumns, table)
    )
      return `it inserts into ${table} without naming the columns, which are now ${namesIn(presentColumns, table)}. Name them in that INSERT, and freeze that`;
  const tables = new Set(expectedColumns.map(({ table }) => table.toLowerCase()));
  const newRequiredColumn = presentColumns.find(
    (each) =>
      each.isRequired &&
      tables.has(each.table.toLowerCase()) &&
      !expectedNames?.has(qualifiedNameOf(each)),
  );
  if (newRequiredColumn === undefined) return undefined;
  return `it cannot insert a row without the column ${newRequiredColumn.table}.${newRequiredColumn.name}, which a later migration has added as NOT NULL without a default. ${advice}`;
}

/**
 * An index, trigger or view that is missing, or a trigger that would misplace values. A trigger or
 * view that a later migration has revised counts as present, and other constraints may have
 * changed.
 */
function lackOf(
  expected: ScratchSchema,
  present: ScratchSchema,
  { advice }: SchemaUser,
): string | undefined {
  const has = present.objects();
  const titles = new Set(Array.from(has.values(), ({ title }) => title));
  for (const [key, { kind, title, sql }] of expected.objects()) {
    const mayBeRevised = kind === 'trigger' || kind === 'view';
    if (kind !== 'constraint' && !(mayBeRevised ? titles.has(title) : has.has(key)))
      return `it needs ${title}, which the cluster's tables would lack, or have in another form. ${advice}`;
    const [trigger] = kind === 'trigger' && has.has(key) ? statementsOf(sql ?? '') : [];
    const misplacement = trigger && misplacementBy(trigger.tokens, { expected, present });
    if (misplacement !== undefined)
      return `${title} ${misplacement}. Add a migration that creates it with the names of the columns, and freeze that`;
  }
  return undefined;
}
