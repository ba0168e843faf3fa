// Lists what stands in the way of code that was written for one schema, on the tables that other
// migrations have produced. It compares structures, and knows neither what the data means nor which
// columns the code uses. `frozen/builds/fit.ts` decides what follows from the list.

import type { Misfit, SchemaUser } from '../services/service/store.ts';
import {
  identitiesOf,
  identityOf,
  isPlainIndex,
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
 * The changes after which some statements of the running code may fail, but which are too common,
 * and too often harmless, to be refused. Each completes "fails if it".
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
      ...additionsIn(sides)
        .filter(canFail)
        .map(({ title }) => `violates ${title}`),
      ...dropped.map(({ title }) => `names ${title}`),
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
    if (kind === 'index' && named.has(name) && !isRevised) return { problem };
    const hasColumns = columns.every((each) => present.columns.has(`${table}.${each}`));
    if (!present.tables.has(table) || !hasColumns || (kind === 'trigger' && isRevised)) return [];
    return isPlainIndex(object) ? { problem, missingIndex: name } : { problem };
  });
}

/** The inserts of the code and of its triggers that would put values into the wrong columns. */
function misplacementsIn({ expected, present }: Sides, code: string): Misfit[] {
  const misfits: Misfit[] = [];
  for (const [, table = ''] of code.matchAll(positionalInsert)) {
    const [wanted, found] = [expected, present].map(({ schema }) => schema.columnsOf(table).join());
    if (wanted !== '' && found !== '' && wanted !== found)
      misfits.push({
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
        problem: `${object.title} ${misplacement}`,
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
      subject: table,
      problem: `it cannot insert a row without the column ${name}, which a later migration has added as NOT NULL without a default`,
    }));
}

/**
 * What forbids writes that the code may make today. A rollback is not refused for these, because
 * the build that it replaces may be worse than some failed writes.
 */
function restrictionsIn(sides: Sides): Misfit[] {
  const { expected, present } = sides;
  const misfits: Misfit[] = [];
  const add = (subject: string, problem: string): void => void misfits.push({ subject, problem });
  const triggers = [...present.objects.values()].filter(({ kind }) => kind === 'trigger');
  for (const [name, was] of expected.columns) {
    const is = present.columns.get(name);
    if (is === undefined || was.isOfView || was.isGenerated) continue;
    if (is.isOfView) {
      if (!triggers.some(({ table }) => table === is.table))
        add(is.table, `it may write to ${is.table}, which would become a view`);
      continue;
    }
    if (isRequired(is) && !isRequired(was))
      add(
        is.table,
        `it may insert rows without ${name}, which would be NOT NULL without a default`,
      );
    if (is.isGenerated) add(name, `it may write to ${name}, which would be generated`);
    if (is.refusesNull && !was.refusesNull)
      add(name, `it may write NULL to ${name}, which would be NOT NULL`);
    if (is.filling === null && was.filling !== null)
      add(name, `it may insert rows without ${name}, which would lose its default`);
  }
  for (const object of additionsIn(sides))
    if (forbidsWrites(object, sides)) add(object.table, `its writes may violate ${object.title}`);
  return misfits;
}

function forbidsWrites(object: SchemaObject, { expected, present }: Sides): boolean {
  const { kind, table, columns } = object;
  if (kind === 'check' || kind === 'foreignKey') {
    // A CHECK that replaces another usually allows one more value, which the next build needs.
    const replacesOne = [...expected.objects].some(
      ([key, old]) =>
        old.kind === 'check' &&
        old.table === table &&
        !present.objects.has(key) &&
        old.columns.some((each) => columns.includes(each)),
    );
    return concerns(object, expected) && !(kind === 'check' && replacesOne);
  }
  // All rows that the code inserts would have the same values in these columns.
  const isConstant = (column: string): boolean =>
    /^['\d-]/.test(present.columns.get(`${table}.${column}`)?.filling ?? '');
  const isPartial = tokensOf(object).some((token) => wordOf(token) === 'where');
  const isUnique = kind === 'unique' || (kind === 'index' && !isPlainIndex(object));
  return isUnique && !isPartial && !concerns(object, expected) && columns.every(isConstant);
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

function isRequired({ refusesNull, filling, isGenerated }: Column): boolean {
  return Boolean(refusesNull) && filling === null && !isGenerated;
}
