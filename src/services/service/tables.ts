// The types and limits of administrators' SQL on the tables of a service, shared by the HTTP port
// and the store. A statement never gets into the log, because nothing could stop a slow one while
// it is applied. Instead it is run as a read, and the entry lists the rows that it would change
// (docs/internals/stored-formats.md#services).

import { MalformedBytesError } from '../../base/bytes.ts';
import { isObject } from '../../base/plain-object.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Version } from './versions.ts';

/** The name of the query that reads tables, and of the entry that changes rows. */
export const sqlCall = '_sql';

export const sqlLimits = {
  statementLengthMax: 262_144,
  /** Bytes of an answer, and of the rows that are gathered from all partitions for it. */
  bytesMax: 62_914_560,
  timeoutMsMax: 600_000,
  /** The rows that one statement changes. */
  changedRowsMax: 10_000,
  /** Bytes of the changes of one partition, which must fit into an entry. */
  changeBytesMax: 1_000_000,
} as const;

/**
 * A value of SQLite as JSON. A whole number stands for an integer. Values that JSON would lose are
 * wrapped in an object, and a blob is in base64.
 */
export type SqlCell =
  | null
  | number
  | string
  | { readonly integer: string }
  | { readonly real: string }
  | { readonly blob: string };

export interface SqlRows {
  readonly columns: readonly string[];
  /** For each row, a line with the JSON of its cells. */
  readonly lines: Uint8Array;
}

export interface RowChange {
  /** Null in a service without `keys`. */
  readonly key: string | null;
  /**
   * `at` is the rowid or the primary key, and `hash` is a hash of the row as it was read. Both are
   * empty for a new row.
   */
  readonly at: readonly SqlCell[];
  readonly hash: string;
  /** The new values, one for each of the `columns` of `RowChanges`. */
  readonly values: readonly SqlCell[];
}

export interface RowChanges {
  readonly verb: 'insert' | 'update' | 'delete';
  readonly table: string;
  readonly columns: readonly string[];
  readonly rows: readonly RowChange[];
  /**
   * Only in an import: the columns of the primary key. A row is left out if the table already has
   * one with the same values in them.
   */
  readonly skipBy?: readonly string[];
  /**
   * Only in an import: the indexes of the rows that are inserted in one statement with the next
   * row. Foreign keys are checked after each statement, so such rows may refer to each other.
   */
  readonly joined?: readonly number[] | undefined;
}

/** What an import must know of a column. */
export interface ColumnShape {
  readonly name: string;
  /** What its declared type says that it holds. */
  readonly kind: 'integer' | 'real' | 'text' | 'blob' | 'any';
  readonly isPrimary: boolean;
  readonly isGenerated: boolean;
  readonly isNullable: boolean;
  /** Also true for a column that is the rowid. */
  readonly hasDefault: boolean;
  /** The column's default, as SQL. */
  readonly defaultSql: string;
  /** Whether it has the affinity NUMERIC, which turns a string of digits into a number. */
  readonly isNumeric: boolean;
  /** Whether its declared type is one of dates, such as DATE, DATETIME or TIMESTAMP. */
  readonly isDate?: boolean;
}

/** One pair of columns of a foreign key from a table to itself. */
export interface SelfReferencePart {
  readonly from: string;
  readonly to: string;
  /** The type and the collation of `to`, as SQL. They decide which values are equal. */
  readonly traits: string;
  /** Whether an index begins with `from`. */
  readonly isIndexed?: boolean;
}

/** What an import must know of a table. */
export interface TableShape {
  readonly name: string;
  readonly columns: readonly ColumnShape[];
  /** The column that decides the partition of a row; null in a service without `keys`. */
  readonly key: string | null;
  /** The foreign keys from the table to itself. */
  readonly selfReferences: readonly (readonly SelfReferencePart[])[];
}

/** What the dashboard shows of a table or view. */
export interface TableDescription {
  readonly name: string;
  readonly kind: 'table' | 'view' | 'virtual';
  readonly hasRowid: boolean;
  /** Its `CREATE` statement. */
  readonly definition: string;
  readonly columns: readonly {
    readonly name: string;
    /** As it was declared; empty if it was not. */
    readonly type: string;
    /** Its position in the primary key, from 1; otherwise 0. */
    readonly primaryPosition: number;
    readonly isNotNull: boolean;
    readonly isGenerated: boolean;
    readonly defaultSql: string | null;
    /** The parent table of its foreign key. */
    readonly references: string | null;
  }[];
  readonly indexes: readonly {
    readonly name: string;
    /** Null stands for an expression. */
    readonly columns: readonly (string | null)[];
    readonly isUnique: boolean;
    readonly isPartial: boolean;
  }[];
}

export interface ChangePlan extends RowChanges {
  /**
   * Whether each row's change depends only on that row. If so, a part of the plan can be recomputed
   * after other parts were applied.
   */
  readonly isByRow: boolean;
}

/**
 * Either runs a statement and keeps its rows under `id`, or fetches more of the kept rows,
 * beginning at the byte `from`.
 */
export type SqlRequest = { readonly id: string } & (
  | Selection
  | { readonly from: number }
  | ExportStep
);

/** Fetches a page of the export `id`. Page 0 is empty, and fixes the state that the others show. */
export interface ExportStep extends Pick<Selection, 'timeoutMs'> {
  readonly export: ExportScope;
  /** A negative number ends the export. */
  readonly page: number;
}

/** What is exported from one partition. */
export interface ExportScope {
  /** Without it, all tables, with those that SQLite keeps for virtual tables and for sequences. */
  readonly table: string | undefined;
  readonly hasRowids: boolean;
}

/** A reading statement to run in one partition, with its limits. */
export interface Selection {
  readonly sql: string;
  readonly timeoutMs: number;
  readonly bytesMax: number;
  /** Returns only this many columns, counted from the end of each row. */
  readonly lastCount?: number | undefined;
  /** Becomes the first cell of each row. */
  readonly label?: number | undefined;
}

export interface SqlPage extends SqlRows {
  readonly byteCount: number;
  /** Only in an export. */
  readonly isLast?: boolean;
}

/** The partitions that one statement reads, which are all in one version. */
export interface SqlReading {
  readonly version: Version;
  readonly partitions: readonly SqlPartition[];
  /** What is left of the statement's time. */
  restMs(): number;
  /** Throws if the statement is no longer wanted. */
  check(): void;
}

export interface SqlPartition {
  readonly partitionId: PartitionId;
  /** Undefined if the partition has had no command, and so has no database. */
  readonly runSql: ((request: SqlRequest) => Promise<SqlPage>) | undefined;
}

/** These run on the node that the administrator asks. All throw REQUEST_REFUSED. */
export interface TableTools {
  definitionsOf(version: Version): string[];
  describeTables(version: Version): TableDescription[];
  shapeOf(version: Version, table: string): TableShape;
  /** Answers as if the partitions were one database. */
  selectWhole(this: void, reading: SqlReading, sql: string): Promise<SqlRows>;
  /** Answers for each partition, whose id is the first column. */
  selectEach(this: void, reading: SqlReading, sql: string): Promise<SqlRows>;
  planChanges(reading: SqlReading, sql: string): Promise<ChangePlan>;
  /** The lines of one state of a partition, in chunks. The first chunk is empty. */
  exportPartition(
    version: Version,
    partition: SqlPartition,
    scope: ExportScope,
  ): AsyncGenerator<Uint8Array, undefined>;
}

/** Checks what an administrator has sent, or what an entry contains. @throws MalformedBytesError */
export function parseRowChanges(given: unknown): RowChanges {
  const { verb, table, columns, rows } = Object(given) as RowChanges;
  const isRow = (row: RowChange): boolean =>
    isObject(row) &&
    (row.key === null || typeof row.key === 'string') &&
    typeof row.hash === 'string' &&
    [row.at, row.values].every((cells) => Array.isArray(cells) && cells.every(isCell)) &&
    row.values.length === columns.length;
  if (
    ['insert', 'update', 'delete'].includes(verb) &&
    typeof table === 'string' &&
    Array.isArray(columns) &&
    columns.every((column) => typeof column === 'string') &&
    (columns.length === 0) === (verb === 'delete') &&
    Array.isArray(rows) &&
    rows.length <= sqlLimits.changedRowsMax &&
    rows.every(isRow)
  )
    return { verb, table, columns, rows };
  throw new MalformedBytesError('these are not the changes of a plan');
}

function isCell(cell: unknown): boolean {
  if (!isObject(cell)) return cell === null || typeof cell === 'string' || Number.isFinite(cell);
  const [[kind, text] = [], other] = Object.entries(cell);
  if (typeof text !== 'string' || other !== undefined) return false;
  if (kind !== 'integer')
    return kind === 'blob' || (kind === 'real' && !Number.isNaN(Number(text)));
  return /^-?\d{1,19}$/.test(text) && BigInt.asIntN(64, BigInt(text)) === BigInt(text);
}
