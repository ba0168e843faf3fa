// A bundle does what its source does.
// Slow: every case runs esbuild several times.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { pathToFileURL } from 'node:url';
import { counter, importOf, Project } from './project.ts';

/** The `step` of the counter, as the bundle has it. */
async function frozenStep(project: Project): Promise<unknown> {
  await project.freeze();
  const { service } = (await import(pathToFileURL(project.path('shop.versions/1.mjs')).href)) as {
    service: { definition: { commands: { add(state: object): unknown } } };
  };
  return service.definition.commands.add({ total: '' });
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

test('a version of 0.5.0, whose bundle keeps no names, is unchanged, and its migrate is known', async (t) => {
  const project = new Project(t, counter);
  const migrate = `migrate(state) {
    const twice = (text) => String(text, "x") + ')'; function half() {} class Box {}
    state.limits = [twice, half, Box].length; },`;
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  const esbuild = JSON.stringify(import.meta.resolve('esbuild'));
  project.write(
    'node_modules/esbuild/index.js',
    `const real = require(require('node:url').fileURLToPath(${esbuild}));
    const build = ({ keepNames, conditions, ...options }) => real.build(options);
    module.exports = { ...real, build };`,
  );
  await project.freeze();
  assert.doesNotMatch(project.read('shop.versions/1.mjs'), /__name/);

  const upgraded = new Project(t);
  for (const name of ['1.mjs', 'index.js', 'versions.json'].map((each) => `shop.versions/${each}`))
    upgraded.write(name, project.read(name));
  for (const name of Object.keys(counter)) upgraded.write(name, project.read(name));
  await upgraded.freeze('--check');
  upgraded.edit('step.ts', '1', '2');
  await upgraded.refuses(/still has the migrate of version 1/);
  upgraded.edit('shop.ts', '"x"', '"y"');
  assert.equal(await upgraded.freeze(), 'shop is frozen as version 2');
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
  const text = project.read('shop.versions/1.mjs');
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
