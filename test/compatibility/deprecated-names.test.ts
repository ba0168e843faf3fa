// Deprecated names lead to a successor, and an editor marks them and nothing else. It reads the
// built package: `npm test` builds first.

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { inDirectory, read, root } from '../support/pages.ts';

const entries = {
  kommander: 'index',
  'kommander/adapters': 'adapters',
  'kommander/tools': 'tools',
};
const tag = /\/\*\* @deprecated Use `(\w+)` of `([\w/]+)`\. \*\/\nexport \w+ (\w+)/g;
const deprecated = [...read('src/deprecated.ts').matchAll(tag)].map(
  ([, successor = '', entry = '', name = '']) => ({ name, successor, entry }),
);

function exportsOf(file: string): string[] {
  const text = read(`src/${file}.ts`);
  return [...text.matchAll(/\{([^}]*)\} from/g)].flatMap(
    ([, names = '']) => names.match(/\w+(?=,|\s*$)/g) ?? [],
  );
}

test('each deprecated export names a successor that is exported', () => {
  assert.equal(deprecated.length, read('src/deprecated.ts').split('\nexport ').length - 1);
  const page = read('docs/reference/api.md');
  for (const { name, successor, entry } of deprecated) {
    const file = entries[entry as keyof typeof entries];
    assert.ok(exportsOf(file).includes(successor), `${entry} has ${successor}`);
    assert.ok(page.includes(`\`${name}\``), `the reference has ${name}`);
  }
});

test('each deprecated field, method or overload names a successor that is declared', () => {
  const files = globSync('src/{services,node/shared/api}/**/*.ts', { cwd: root });
  const sources = files.map(read).join('');
  const successors = [...sources.matchAll(/@deprecated(?: Use `(\w+)`)?/g)].map(([, name]) => name);
  assert.equal(successors.length, 5);
  for (const name of successors)
    assert.match(sources, new RegExp(`^ {2}(?:readonly )?${name}[?:(]`, 'm'));
});

test('an editor marks what is deprecated, and none of its successors (slow)', async () => {
  const { API } = await import('typescript/sync');
  const oldNames = [...new Set(deprecated.map(({ name }) => name))];
  const old = `
    import type { ${oldNames.join()} } from 'kommander';
    import { defineMachine } from 'kommander';
    defineMachine({ initial: () => ({}), apply: (_, amount: number) => amount });`;
  const imports = Object.entries(entries).map(([entry, file]) => {
    const names = exportsOf(file).map((name) => `${name} as ${file}_${name}`);
    return `import type { ${names.join()} } from '${entry}';`;
  });
  const present = `${imports.join('\n')}
    import { defineMachine, type KommanderNode } from 'kommander';
    defineMachine({ initial: () => ({}), commands: { add: (_, amount: number) => amount } });
    await ({} as KommanderNode).changeMembership(1, []);`;
  await inDirectory(async (directory) => {
    const compilerOptions = { module: 'nodenext', strict: true, noEmit: true, types: [] };
    const files = {
      'old.ts': old,
      'present.ts': present,
      'tsconfig.json': JSON.stringify({ compilerOptions }),
    };
    for (const [name, text] of Object.entries(files))
      await writeFile(path.join(directory, name), text);
    const api = new API({ cwd: directory });
    try {
      const openProjects = [path.join(directory, 'tsconfig.json')];
      const { program } = api.createSnapshot({ openProjects }).getProjects()[0] ?? assert.fail();
      const markedIn = (name: keyof typeof files): string[] => {
        const file = path.join(directory, name);
        assert.deepEqual(program.getSemanticDiagnostics(file), []);
        const marks = program
          .getSuggestionDiagnostics(file)
          .filter((each) => each.reportsDeprecated);
        return [...new Set(marks.map(({ pos, end }) => files[name].slice(pos, end)))].sort();
      };
      const names = [...oldNames, 'defineMachine'];
      assert.deepEqual(markedIn('old.ts'), names.sort());
      assert.deepEqual(markedIn('present.ts'), []);
    } finally {
      api.close();
    }
  });
});
