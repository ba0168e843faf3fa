// Lists what stands in the way of code that was written for one schema, on the tables that other
// migrations have produced. It compares structures, and knows neither what the data means nor which
// columns the code uses. `frozen/builds/fit.ts` decides what follows from the list.

import type { Misfit, SchemaUser } from '../services/service/store.ts';
import {
  identitiesOf,
  identityOf,
  isPlainIndex,
  keyOf,
  misplacementBy,
  type SchemaObject,
  type SchemaObjects,
  type ScratchSchema,
  tokensOf,
  withTwoSchemas,
} from './migrations/scratch-schema.ts';
import { libraryPrefix, wordOf } from './sql.ts';

interface Column {
  readonly table: string;
  /** With its table, as in `users.email`. */
  readonly name: string;
  readonly isOfView: number;
  readonly isGenerated: number;
  readonly refusesNull: number;
  /** What it gets from an insert that leaves it out. */
  readonly filling: string | null;
}

/** A primary key without an index is the rowid, which SQLite fills in, also for a NULL. */
const columnsSql = `SELECT "table", name, isOfView, hidden > 0 AS isGenerated,
    "notnull" AND NOT isRowid AS refusesNull,
    iif(isRowid, 'rowid', nullif(upper(dflt_value), 'NULL')) AS filling
  FROM (SELECT lower(list.name) AS "table", lower(list.name || '.' || part.name) AS name,
      list.type = 'view' AS isOfView, hidden, "notnull", dflt_value,
      pk AND NOT EXISTS (SELECT 1 FROM pragma_index_list(list.name) WHERE origin = 'pk') AS isRowid
    FROM pragma_table_list list, pragma_table_xinfo(list.name) part
    WHERE list.schema = 'main' AND list.type <> 'shadow'
      AND list.name NOT GLOB 'sqlite_*' AND list.name NOT GLOB '${libraryPrefix}*')`;

/** An insert that names no columns, as it stands in JavaScript, where quotes may be escaped. */
const positionalInsert =
  /\b(?:insert(?:\s+or\s+\w+)?|replace)\s+into\s+[\\"`[]*(\w+)[\\"`\]]*(?:\s|\\n)+(?:values|select)\b/gi;
const indexedBy = /indexed(?:\s|\\n)+by(?:\s|\\n)+[\\"'`[]*([\w-]+)/gi;

interface Side {
  readonly schema: ScratchSchema;
  readonly objects: SchemaObjects;
  readonly columns: ReadonlyMap<string, Column>;
  /** With the views. */
  readonly tables: ReadonlySet<string>;
}

/** The tables for which the code was written, and those on which it is to work. */
type Sides<Each = Side> = Readonly<Record<'expected' | 'present', Each>>;

/** @param schemas the SQL of each side */
export function misfitsOf(schemas: Sides<string>, { code, isRunning }: SchemaUser): Misfit[] {
  return withSides(schemas, (sides) => [
    ...removalsIn(sides),
    ...lackOf(sides, code),
    ...misplacementsIn(sides, code),
    ...requiredColumnsIn(sides),
    ...(isRunning ? restrictionsIn(sides) : []),
  ]);
}

/**
 * The changes after which a statement of the running code fails or not, depending on its values.
 * Each completes "fails if it".
 */
export function risksOf(schemas: Sides<string>): string[] {
  return withSides(schemas, (sides) => {
    const { expected, present } = sides;
    const canFail = (object: SchemaObject): boolean =>
      object.kind === 'trigger'
        ? tokensOf(object).some((token) => wordOf(token) === 'raise')
        : !isPlainIndex(object) && object.kind !== 'constraint' && concerns(object, expected);
    const kept = identitiesOf(present.objects);
    const dropped = [...expected.objects.values()].filter(
      (it) => isPlainIndex(it) && !kept.has(identityOf(it)),
    );
    return [
      ...columnRisksIn(sides),
      ...additionsIn(sides)
        .filter(canFail)
        .map(({ title }) => `violates ${title}`),
      ...dropped.map(({ title }) => `names ${title}`),
    ];
  });
}

function columnRisksIn({ expected, present }: Sides): string[] {
  return [...expected.columns].flatMap(([name, was]) => {
    const is = present.columns.get(name);
    if (is === undefined || !isWritable(was) || !isWritable(is)) return [];
    return [
      ...(is.refusesNull && !was.refusesNull ? [`leaves NULL in ${name}`] : []),
      ...(is.filling === null && was.filling !== null ? [`relies on the default of ${name}`] : []),
    ];
  });
}

function withSides<Result>(schemas: Sides<string>, compare: (sides: Sides) => Result): Result {
  const sideOf = (schema: ScratchSchema, sql: string): Side => {
    schema.run(sql);
    const all = schema.all<Column>(columnsSql);
    const columns = new Map(all.map((each) => [each.name, each]));
    return {
      schema,
      columns,
      objects: schema.objects(),
      tables: new Set(all.map((it) => it.table)),
    };
  };
  return withTwoSchemas((one, other) =>
    compare({ expected: sideOf(one, schemas.expected), present: sideOf(other, schemas.present) }),
  );
}

/** The tables, views and columns that are gone. */
function removalsIn({ expected, present }: Sides): Misfit[] {
  const gone = new Map<string, string>();
  for (const { table, name, isOfView } of expected.columns.values())
    if (!present.tables.has(table)) gone.set(table, isOfView ? 'view' : 'table');
    else if (!present.columns.has(name)) gone.set(name, 'column');
  return Array.from(gone, ([subject, kind]) => ({
    key: `removed ${subject}`,
    subject,
    problem: `it needs the ${kind} ${subject}, which the cluster's tables would lack`,
  }));
}

/**
 * The indexes, unique constraints and triggers that are missing although their columns are there. A
 * trigger that a later migration has revised counts as present.
 */
function lackOf({ expected, present }: Sides, code: string): Misfit[] {
  const identities = identitiesOf(present.objects);
  const texts = [code, ...Array.from(present.objects.values(), ({ sql }) => sql)].join('\n');
  const named = new Set(Array.from(texts.matchAll(indexedBy), ([, name]) => name?.toLowerCase()));
  return [...expected.objects].flatMap(([key, object]): Misfit | [] => {
    const { kind, title, name, table, columns } = object;
    if (!['index', 'unique', 'trigger'].includes(kind) || present.objects.has(key)) return [];
    const problem = `it needs ${title}, which the cluster's tables would lack, or have in another form`;
    const isRevised = identities.has(identityOf(object));
    if (kind === 'index' && named.has(name) && !isRevised) return { key, problem };
    const hasColumns = columns.every((each) => present.columns.has(`${table}.${each}`));
    if (!present.tables.has(table) || !hasColumns || (kind === 'trigger' && isRevised)) return [];
    return isPlainIndex(object) ? { key, problem, missingIndex: name } : { key, problem };
  });
}

/** The inserts of the code and of its triggers that would put values into the wrong columns. */
function misplacementsIn({ expected, present }: Sides, code: string): Misfit[] {
  const misfits: Misfit[] = [];
  for (const [, table = ''] of code.matchAll(positionalInsert)) {
    const [wanted, found] = [expected, present].map(({ schema }) => schema.columnsOf(table).join());
    if (wanted !== '' && found !== '' && wanted !== found)
      misfits.push({
        key: `order ${table} ${found}`,
        problem: `it inserts into ${table} without naming the columns, which are now ${found}`,
        advice: 'Name them in that INSERT, and freeze that',
      });
  }
  const schemas = { expected: expected.schema, present: present.schema };
  for (const [key, object] of expected.objects) {
    if (object.kind !== 'trigger' || !present.objects.has(key)) continue;
    const misplacement = misplacementBy(tokensOf(object), schemas);
    if (misplacement !== undefined)
      misfits.push({
        key: `order ${key} ${misplacement.table} ${misplacement.found}`,
        problem: `${object.title} ${misplacement.text}`,
        advice: 'Add a migration that creates it with the names of the columns, and freeze that',
      });
  }
  return misfits;
}

/** The columns that the code does not know, and that every insert must fill. */
function requiredColumnsIn({ expected, present }: Sides): Misfit[] {
  return [...present.columns.values()]
    .filter(
      (it) => isRequired(it) && expected.tables.has(it.table) && !expected.columns.has(it.name),
    )
    .map(({ table, name }) => ({
      key: `required ${name}`,
      subject: table,
      problem: `it cannot insert a row without the column ${name}, which a later migration has added as NOT NULL without a default`,
    }));
}

/**
 * What forbids a write whatever its values. A rollback is not refused for these, because the build
 * that it replaces may be worse than some failed writes.
 */
function restrictionsIn(sides: Sides): Misfit[] {
  const { expected, present } = sides;
  const misfits: Misfit[] = [];
  const add = (subject: string, problem: string, key = `unwritable ${subject}`): void =>
    void misfits.push({ key, subject, problem });
  // A trigger may do the write of a view, or replace a default.
  const hasTrigger = (table: string): boolean =>
    [...present.objects.values()].some((it) => it.kind === 'trigger' && it.table === table);
  for (const [name, was] of expected.columns) {
    const is = present.columns.get(name);
    if (is === undefined || !isWritable(was)) continue;
    if (is.isGenerated) add(name, `it cannot write to ${name}, which would be generated`);
    if (is.isOfView && !hasTrigger(is.table))
      add(is.table, `it cannot write to ${is.table}, which would become a view`);
  }
  for (const object of additionsIn(sides))
    if (allowsOneRow(object, sides) && !hasTrigger(object.table))
      add(object.table, `its inserts would violate ${object.title}`, keyOf(object));
  return misfits;
}

/** Whether it is unique over columns in which all rows of the code would have the same default. */
function allowsOneRow(object: SchemaObject, { expected, present }: Sides): boolean {
  const { kind, table, columns } = object;
  const isConstant = (column: string): boolean =>
    /^(?:'[^']*'|-?[\d.]+)$/.test(present.columns.get(`${table}.${column}`)?.filling ?? '');
  const isUnique = kind === 'unique' || (kind === 'index' && !isPlainIndex(object));
  // A condition or an expression may exempt the default.
  const exemptions = `SELECT 1 FROM pragma_index_list(?) list, pragma_index_info(list.name)
    WHERE lower(list.name) = ? AND (partial OR cid < 0)`;
  if (!isUnique || present.schema.all(exemptions, table, object.name).length > 0) return false;
  return !concerns(object, expected) && columns.every(isConstant);
}

/** What is new on the tables that the code knows. */
function additionsIn({ expected, present }: Sides): SchemaObject[] {
  return [...present.objects].flatMap(([key, object]) =>
    expected.tables.has(object.table) && !expected.objects.has(key) ? object : [],
  );
}

/** Whether the object concerns a column that this side has. */
function concerns({ table, columns }: SchemaObject, side: Side): boolean {
  return columns.some((each) => side.columns.has(`${table}.${each}`));
}

function isWritable({ isOfView, isGenerated }: Column): boolean {
  return !isOfView && !isGenerated;
}

function isRequired({ refusesNull, filling, isGenerated }: Column): boolean {
  return Boolean(refusesNull) && filling === null && !isGenerated;
}
