// The source files of the project, for the tests that check their style and their imports.

import assert from 'node:assert/strict';
import { existsSync, readdirSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { isInstalledOrBuilt } from '../support/pages.ts';

export const root = path.join(import.meta.dirname, '../..');

export interface Manifest {
  readonly exports: Readonly<Record<string, string>>;
  readonly bin: Readonly<Record<string, string>>;
  readonly dependencies: Readonly<Record<string, string>>;
  readonly devDependencies: Readonly<Record<string, string>>;
  readonly optionalDependencies: Readonly<Record<string, string>>;
}
export const manifest = JSON.parse(
  readFileSync(path.join(root, 'package.json'), 'utf8'),
) as Manifest;
export interface SourceFile {
  /** From the project's root, with `/`. */
  readonly path: string;
  readonly lines: readonly string[];
}

export const files = ['src', 'test', 'scripts', 'benchmarks', 'examples']
  .flatMap(sourceFiles)
  .filter((file) => !/^src\/(?:sqlite|transport)\/generated\/|\.versions\//.test(file.path));
export const sources = files.filter((file) => file.path.startsWith('src/'));
export const code = sources.filter((file) => !isTest(file));

/** Test files, everything in `test/`, and the contract suites. */
export function isTest(file: SourceFile): boolean {
  return /\.test\.ts$|-contract\.ts$/.test(file.path) || file.path.startsWith('test/');
}

/** The folder of `src/` that a file belongs to; a file of `src/` itself is its own. */
export function folderOf(file: SourceFile): string {
  const [, folder = '', rest] = file.path.split('/');
  return rest === undefined ? folder.replace(/\.ts$/, '') : folder;
}

export function resolveImport(file: SourceFile, target: string): string {
  return path.posix.join(path.posix.dirname(file.path), target);
}

/** What a file imports or re-exports, statically or not. */
export function importsOf(file: SourceFile): { at: string; target: string }[] {
  return file.lines.flatMap((line, position) => {
    if (isComment(line)) return [];
    const found = line.matchAll(/\b(?:from|import)[ (]+'([^']+)'/g);
    return [...found].map(([, target = '']) => ({ at: `${file.path}:${position + 1}`, target }));
  });
}

export function isComment(line: string): boolean {
  return /^\s*(?:\/\/|\*|\/\*)/.test(line);
}

export function expectNone(offenders: readonly string[], what = 'offenders'): void {
  assert.ok(offenders.length === 0, `${offenders.length} ${what}:\n  ${offenders.join('\n  ')}`);
}

/**
 * Fails with the offenders that no exception covers, and with the exceptions that nothing needs any
 * more.
 */
export function expectOnly(
  offenders: readonly string[],
  exceptions: Readonly<Record<string, string>>,
): void {
  const covers = (exception: string, offender: string): boolean =>
    offender.startsWith(exception.endsWith('/') ? exception : `${exception}:`);
  const excepted = Object.keys(exceptions);
  expectNone(offenders.filter((offender) => !excepted.some((each) => covers(each, offender))));
  expectNone(
    excepted.filter((each) => !offenders.some((offender) => covers(each, offender))),
    'exceptions that are not needed any more',
  );
}

function sourceFiles(folder: string): SourceFile[] {
  if (!existsSync(path.join(root, folder))) return [];
  return readdirSync(path.join(root, folder), { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && /\.(?:ts|mjs)$/.test(entry.name))
    .map((entry) => path.join(entry.parentPath, entry.name))
    .filter((file) => !isInstalledOrBuilt(path.relative(root, file)))
    .map((file) => ({
      path: path.relative(root, file).replaceAll(path.sep, '/'),
      lines: readFileSync(file, 'utf8').trimEnd().split('\n'),
    }))
    .sort((a, b) => (a.path < b.path ? -1 : 1));
}
