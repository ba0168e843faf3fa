// The file `versions.json`, in which release 0.5.0 has numbered the frozen versions of a service.
// It lives in the application's repository, so every later release must read it. All its paths are
// relative to its folder, and have `/`.

/** The format of `versions.json`, and of the files beside it. */
export const recordFormat = 1;

/** Where a service was frozen from. */
export interface Origin {
  /** The folder of SQL migrations, if the service has one. */
  readonly migrationsFolder?: string | undefined;
  /** The module that exports the service. */
  readonly module: string;
  /** The folder's `placeOf` when it was frozen. Releases before 0.13.0 wrote none. */
  readonly place?: string | undefined;
  /** The `textHash` of each file of the application that the newest code was made from. */
  readonly sources: Readonly<Record<string, string>>;
  /** The `tokenHash` of those that are scripts or JSON. Releases before 0.13.0 wrote none. */
  readonly tokenHashes?: Readonly<Record<string, string>> | undefined;
}

/** The versions of one service. */
export interface VersionsRecord extends Origin {
  readonly format: number;
  /** Ascending, without gaps. Only the record of a service that was never frozen has none. */
  readonly versions: readonly FrozenVersion[];
  /**
   * In the order in which they run. After a Git merge, that may differ from the order of the names.
   */
  readonly migrations: readonly Migration[];
}

/** One file of SQL. Its lines end with LF. */
export interface Migration {
  readonly name: string;
  readonly sql: string;
}

/** What is known of one bundle. */
export interface FrozenVersion {
  readonly number: number;
  /**
   * Tells this version from one that another branch has given the same number. The first frozen
   * version has none, because a cluster may have run its code before it was frozen.
   */
  readonly id?: string | undefined;
  /** How many of the `migrations` make its schema. */
  readonly migrationCount: number;
  /** The release of esbuild that has made the bundle. */
  readonly esbuild: string;
  readonly hashes: {
    /** Of the bundle's file. */
    readonly file: string;
    /** Of its code, without comments, layout and the schemas from folders. */
    readonly code: string;
    /** Like `code`, but also without the function `migrate`. */
    readonly commands: string;
    /** Of the files that went into it, wherever they were. It does not depend on esbuild. */
    readonly inputs: string;
  };
}

/** The name of a version's bundle. */
export function bundleName(number: number): string {
  return `${number}.mjs`;
}

/** The statements of several files as one text. A file may end in a comment, or without `;`. */
export function joinedSql(migrations: readonly Migration[]): string {
  return migrations.map(({ sql }) => sql).join('\n;\n');
}
