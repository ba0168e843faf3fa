// A bundle does what its source does.
// Slow: every case runs esbuild several times.

import assert from 'node:assert/strict';
import { createRequire } from 'node:module';
import { test } from 'node:test';
import { load } from '../../src/frozen/builds/script.ts';
import { counter, importOf, Project } from './project.ts';

/** The `step` of the counter, as the bundle has it. */
async function frozenStep(project: Project): Promise<unknown> {
  await project.freeze();
  const { sourceDefinition } = load(
    project.builds().current,
    createRequire(project.path('shop.ts')),
  );
  return sourceDefinition.commands?.add?.({ total: '' }, undefined, undefined as never);
}

test('classes and functions keep their names, also if two modules use one name', async (t) => {
  const named = `class SoldOut { static make() { return new SoldOut(); } }
    function price() {}
    const tax = () => 1;
    export const names = [SoldOut, price, tax].map(({ name }) => name).join();`;
  const step = `${importOf('names as others', 'other.ts')} ${named}
    export const step = others + ' ' + names;`;
  const project = new Project(t, { ...counter, 'other.ts': named, 'step.ts': step });
  assert.equal(await frozenStep(project), 'SoldOut,price,tax SoldOut,price,tax');
});

test('a bundle has the file of a package that Node.js would load', async (t) => {
  const exports = { module: './bundlers.js', 'module-sync': './node.js', default: './bundlers.js' };
  const project = new Project(t, {
    ...counter,
    'step.ts': "export { step } from 'steps';",
    'node_modules/steps/package.json': JSON.stringify({ type: 'module', exports }),
    'node_modules/steps/bundlers.js': "export const step = 'bundlers';",
    'node_modules/steps/node.js': "export const step = 'node';",
  });
  assert.equal(await frozenStep(project), 'node');
});

test('code that would do something else in a bundle is refused', async (t) => {
  const project = new Project(t, { ...counter, 'step.ts': "export const step = eval('1');" });
  await project.refuses(/step\.ts:1 calls eval/);
  project.write('setup/package.json', '{ "sideEffects": false }');
  project.write('setup/index.js', 'globalThis.step = 1;');
  project.write('step.ts', `import ${JSON.stringify('./setup/index.js')}; export const step = 1;`);
  await project.refuses(/step\.ts:1 imports a module that a bundle would lack/);
});

test('a bundle ends with the licences of its packages, which are no change of its code', async (t) => {
  const folder = 'node_modules/@acme/steps';
  const project = new Project(t, {
    ...counter,
    'step.ts': "export { step } from '@acme/steps';",
    [`${folder}/package.json`]: '{ "name": "@acme/steps", "version": "1.2.3", "license": "MIT" }',
    [`${folder}/index.js`]: '/*! A legal comment */ exports.step = 1;',
    [`${folder}/LICENSE.md`]: 'Copyright Ada */\r\nprocess.env\r\n',
    [`${folder}/NOTICE`]: 'Made by Bob',
    [`${folder}/license.js`]: 'code',
  });
  assert.equal(await frozenStep(project), '1');
  const { text } = project.builds().current;
  assert.match(text, /A legal comment/);
  const lines = [
    '== @acme/steps 1.2.3 (MIT) ==',
    'Copyright Ada * /\n * process.env',
    'Made by Bob',
  ];
  assert.ok(text.endsWith(` * ${lines.join('\n *\n * ')}\n */\n`), text);
  project.edit(`${folder}/package.json`, '1.2.3', '1.2.4');
  project.write(`${folder}/NOTICE`, 'Made by Eve');
  await project.freeze('--check');
});
