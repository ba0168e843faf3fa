// The file `versions.json`, the *record*, which lists the numbered versions of a service: the
// format of frozen code before builds. It lives in the application's repository, so it must stay
// readable. All its paths are relative to its folder, and have `/`.

import type { Migration, Origin } from '../origin.ts';

/** The format of `versions.json`, and of the files beside it. */
export const recordFormat = 1;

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
