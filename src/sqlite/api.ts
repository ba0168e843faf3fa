// The public types of a state in SQLite. They follow `node:sqlite` where they can.

/** The argument of `sqlite`. */
export interface SqliteOptions {
  /** The `CREATE` statements of this version, as for an empty database. */
  readonly schema: string;
  /**
   * Lets partitions be split and merged: for every table, the column that holds the key of the
   * command which has inserted the row. Every primary, unique and foreign key must include it.
   */
  readonly keys?: Readonly<Record<string, string>>;
}

/** What a column holds. An integer is a `bigint` if it is unsafe, or after `setReadBigInts`. */
export type SqlValue = null | number | bigint | string | Uint8Array;

/** A value for a parameter of a statement. Whole numbers and booleans are bound as integers. */
export type SqlInput = SqlValue | boolean;

/** Values for `?`, which may follow an object with the values of named parameters. */
export type SqlParameters =
  readonly SqlInput[] | readonly [named: Readonly<Record<string, SqlInput>>, ...SqlInput[]];

/** A row by the names of its columns. */
export type SqlRow = Record<string, SqlValue>;

/** What a statement has changed. */
export interface SqlChanges {
  readonly changes: number;
  /** 0 until the command has inserted a row. A rowid that is no safe integer is a `bigint`. */
  readonly lastInsertRowid: number;
}

/** A query of Kysely. Only `compile` is called; `execute` gives the type of the rows. */
export interface CompilableQuery<Row = unknown> {
  compile(): { readonly sql: string; readonly parameters: readonly unknown[] };
  execute(): Promise<Row[]>;
}

/** One statement. It may be kept for later commands and queries of the same database. */
export interface Statement<Row = SqlRow> {
  run(...parameters: SqlParameters): SqlChanges;
  get(...parameters: SqlParameters): Row | undefined;
  all(...parameters: SqlParameters): Row[];
  /** Reads one row at a time, until the command or query ends. */
  iterate(...parameters: SqlParameters): IterableIterator<Row>;
  /** The columns of the rows. */
  columns(): { readonly name: string }[];
  setReadBigInts(isOn: boolean): void;
  setReturnArrays(isOn: boolean): void;
}

/**
 * The database of one partition, which works only while a command, query or migration runs.
 * Statements are prepared once. SQL that is wrong or not allowed throws a `TypeError`, and a
 * violated constraint an `Error` with the `code` SQLITE_CONSTRAINT.
 */
export interface Database {
  run(sql: string, ...parameters: SqlParameters): SqlChanges;
  run(query: CompilableQuery): SqlChanges;
  /** The first row. */
  get<Row = SqlRow>(sql: string, ...parameters: SqlParameters): Row | undefined;
  get<Row>(query: CompilableQuery<Row>): Row | undefined;
  all<Row = SqlRow>(sql: string, ...parameters: SqlParameters): Row[];
  all<Row>(query: CompilableQuery<Row>): Row[];
  prepare<Row = SqlRow>(sql: string): Statement<Row>;
  /** Runs any number of statements without parameters. */
  exec(sql: string): void;
  /**
   * Undoes what `run` has changed if it throws, so that the command can catch that and continue.
   */
  transaction<Result>(run: () => Result): Result;
}
