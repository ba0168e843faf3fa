// What a folder of frozen code records about the files that it was made from. All paths are
// relative to that folder, and have `/`.

/** Where a service was frozen from. */
export interface Origin {
  /** The folder of SQL migrations, if the service has one. */
  readonly migrationsFolder?: string | undefined;
  /** The module that exports the service. */
  readonly module: string;
  /** The folder's `placeOf` when it was frozen. Older folders lack it. */
  readonly place?: string | undefined;
  /** The `textHash` of each file of the application that the newest code was made from. */
  readonly sources: Readonly<Record<string, string>>;
  /** The `tokenHash` of those that are scripts or JSON. Older folders lack it. */
  readonly tokenHashes?: Readonly<Record<string, string>> | undefined;
}

/** One file of SQL. Its lines end with LF. */
export interface Migration {
  readonly name: string;
  readonly sql: string;
}

/** The statements of several files as one text. A file may end in a comment, or without `;`. */
export function joinedSql(migrations: readonly Migration[]): string {
  return migrations.map(({ sql }) => sql).join('\n;\n');
}
