// The quick import of the package's own modules leaves all other modules to Node.js.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { root } from '../support/pages.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';

test('only own files are taken for ES modules, and only during the import', (t) => {
  const directory = temporaryDirectory(t);
  const tell = (name: string): string =>
    `console.log('${name}', typeof require === 'function' ? 'examined' : 'taken');`;
  const importsPart = `import ${JSON.stringify('./part.js')};`;
  const files = {
    'package.json': '{ "type": "commonjs" }',
    'dist/own.js': tell('own'),
    'dist/later.js': tell('later'),
    'dist/node_modules/dependency/index.mjs': importsPart,
    'dist/node_modules/dependency/part.js': tell('dependency'),
    'application.mjs': importsPart,
    'part.js': tell('application'),
    'dist/main.mjs': `const load = (name) => import(name);
      const { importOwn } = await load('./server/own-modules.mjs');
      await importOwn(async () => {
        for (const name of ['./own.js', 'dependency/index.mjs', '../application.mjs'])
          await load(name);
      });
      await load('./later.js');`,
  };
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(dirname(join(directory, name)), { recursive: true });
    writeFileSync(join(directory, name), text);
  }
  cpSync(join(root, 'dist/server/own-modules.js'), join(directory, 'dist/server/own-modules.mjs'));
  assert.equal(
    execFileSync(process.execPath, [join(directory, 'dist/main.mjs')], { encoding: 'utf8' }),
    'own taken\ndependency examined\napplication examined\nlater examined\n',
  );
});
