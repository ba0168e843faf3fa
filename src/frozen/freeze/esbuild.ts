// Loads esbuild, which is an optional peer dependency. Its types are repeated here as far as they
// are used, because the package must compile without it.

import { createRequire } from 'node:module';
import { KommanderError } from '../../base/errors.ts';
import { errorCodeOf } from '../../base/thrown.ts';

/** The functions of esbuild that freezing needs. */
export interface Esbuild {
  readonly version: string;
  build(options: object): Promise<Built>;
  transform(text: string, options: object): Promise<{ readonly code: string }>;
}

/** The result of a build with `metafile`, and without `write`. */
export interface Built {
  readonly warnings: readonly BuildMessage[];
  readonly outputFiles: readonly { readonly path: string; readonly text: string }[];
  readonly metafile: {
    readonly inputs: Readonly<Record<string, { readonly imports: readonly Import[] }>>;
    readonly outputs: Readonly<Record<string, Output>>;
  };
}

interface Output {
  readonly imports: readonly Import[];
  readonly exports: readonly string[];
  readonly inputs: Readonly<Record<string, { readonly bytesInOutput: number }>>;
}

interface Import {
  readonly path: string;
  readonly kind: string;
}

/** What a plugin is given. */
export interface PluginBuild {
  onResolve(which: { readonly filter: RegExp }, resolve: (given: Resolving) => object): void;
  onLoad(
    which: { readonly filter: RegExp; readonly namespace: string },
    load: (given: { readonly path: string }) => object,
  ): void;
}

interface Resolving {
  readonly path: string;
  readonly importer: string;
  readonly resolveDir: string;
}

interface BuildMessage {
  readonly id: string;
  readonly text: string;
  readonly location: { readonly file: string; readonly line: number } | null;
}

const install = 'npm install --save-dev esbuild';

/**
 * @param places files or URLs from which the package is looked for, in this order
 * @throws MISSING_DEPENDENCY
 */
export function loadEsbuild(places: readonly string[]): Esbuild {
  for (const place of places) {
    try {
      return createRequire(place)('esbuild') as Esbuild;
    } catch (error) {
      if (errorCodeOf(error) !== 'MODULE_NOT_FOUND') throw error;
    }
  }
  throw new KommanderError(`freezing needs the package esbuild: ${install}`, {
    code: 'MISSING_DEPENDENCY',
    details: { install },
  });
}

/** The first message of a build that has failed; undefined for any other error. */
export function firstMessageOf(error: unknown): BuildMessage | undefined {
  return (Object(error) as { readonly errors?: readonly BuildMessage[] }).errors?.[0];
}
