// Finds the functions of a seeded bug among the sources, and gives the changed texts.

import { globSync, readFileSync } from 'node:fs';
import path from 'node:path';
import { must } from '../../src/base/assert.ts';
import type { Place, SeededBug } from './bug.ts';
import { changed, type FunctionIndex, functionsOf } from './change.ts';

/**
 * Every source file of the library but tests and what serves them, by its path from the project's
 * root.
 */
export type Sources = ReadonlyMap<string, string>;

export function readSources(root: string): Sources {
  const exclude = ['src/**/*.test.ts', 'src/testing/**', 'src/transport/generated/**'];
  const files = globSync('src/**/*.ts', { cwd: root, exclude });
  return new Map(files.map((file) => [file, readFileSync(path.join(root, file), 'utf8')]));
}

/**
 * The texts of the files that `bug` changes, by file.
 *
 * @throws when a function of it is not there exactly once, or has no such place
 */
export function seeded(bug: SeededBug, sources: Sources): Map<string, string> {
  const results = new Map<string, string>();
  for (const place of bug.places) {
    const file = fileOf(place, sources);
    const source = results.get(file) ?? must(sources.get(file), 'the file was found');
    results.set(file, changed(source, place.function, place.change));
  }
  return results;
}

/** Parsing takes longer than a seed, so a string is parsed only if it is needed, and once. */
const indexes = new Map<string, FunctionIndex>();

function indexOf(text: string): FunctionIndex {
  const index = indexes.get(text) ?? functionsOf(text);
  indexes.set(text, index);
  return index;
}

function fileOf(place: Place, sources: Sources): string {
  const names = [place.function, ...(place.beside === undefined ? [] : [place.beside])];
  const files = [...sources]
    .filter(([, text]) => names.every((name) => text.includes(name) && indexOf(text).has(name)))
    .map(([file]) => file);
  const [file, ...others] = files;
  const wanted = names.join(' beside ');
  if (file === undefined) throw new Error(`no source has a function ${wanted}: was it renamed?`);
  if (others.length > 0) throw new Error(`several sources have a function ${wanted}: ${files}`);
  return file;
}
