// No declaration that users can reach has the type `any`. It reads the built package: `npm test`
// builds first.

import assert from 'node:assert/strict';
import path from 'node:path';
import { test } from 'node:test';
import { parseSync, Visitor } from 'oxc-parser';
import { read } from './support/pages.ts';

function anyCount(source: string): number {
  let count = 0;
  const visitor = new Visitor({
    TSAnyKeyword() {
      count += 1;
    },
  });
  visitor.visit(parseSync('source.d.ts', source).program);
  return count;
}

test('no public type is any (slow)', () => {
  assert.equal(anyCount('/** any */ export type Loose = Map<"any", any>;'), 1);
  const { exports } = JSON.parse(read('package.json')) as { exports: Record<string, string> };
  const files = declarationsOf(Object.values(exports).filter((file) => file.endsWith('.js')));
  assert.ok(files.has('dist/node/shared/api/typed.d.ts'), 'imports are followed');
  assert.deepEqual(
    [...files].filter((file) => /\bany\b/.test(read(file)) && anyCount(read(file)) > 0),
    [],
  );
});

test('the types of the main entry need no other package, not even those of Node.js', () => {
  const foreign = /(?:from |import\()["'](?!\.)/;
  assert.deepEqual(
    [...declarationsOf(['./dist/index.js'])].filter((file) => foreign.test(read(file))),
    [],
  );
});

/** The declaration files of these modules, and all that they import. */
function declarationsOf(modules: readonly string[]): Set<string> {
  const declarationOf = (...parts: string[]) =>
    path.posix.join(...parts).replace(/\.[jt]s$/, '.d.ts');
  const files = new Set(modules.map((file) => declarationOf(file)));
  for (const file of files) {
    for (const [, target = ''] of read(file).matchAll(/(?:from |import\()["'](\.[^"']+)/g))
      files.add(declarationOf(file, '..', target));
  }
  return files;
}
