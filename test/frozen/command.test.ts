// `kommander freeze`: what counts as a change, and what it refuses.
// Slow: every case runs esbuild several times.

import assert from 'node:assert/strict';
import { existsSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import { loadEsbuild } from '../../src/frozen/freezing/esbuild.ts';
import { scriptedNode } from '../cli/support.ts';
import { startCommand } from '../support/command-line.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { counter, importOf, Project, tables } from './project.ts';

const withSql = ['--migrations', '@/sql'];
const bundlesOf = (project: Project): string[] =>
  readdirSync(project.path('shop.versions')).filter((name) => name.endsWith('.mjs'));

/** The counter, whose step comes from a package in CommonJS. */
function withPackage(text: string): Record<string, string> {
  return {
    ...counter,
    'step.ts': "export { step } from 'steps';",
    'node_modules/steps/package.json': '{ "name": "steps", "type": "commonjs" }',
    'node_modules/steps/index.js': text,
  };
}

test('an edit of any module is a new version, and --check names it and writes nothing', async (t) => {
  const project = new Project(t, counter);
  await project.refuses(/shop has changes that are not frozen/, '--check');
  assert.equal(existsSync(project.path('shop.versions')), false);
  assert.equal(await project.freeze(), 'shop is frozen as version 1');
  assert.equal(await project.freeze(), 'shop stays at version 1');
  const first = project.read('shop.versions/1.mjs');

  project.edit('step.ts', '1', '2');
  await project.refuses(/not frozen, in \S*step\.ts; run kommander freeze/, '--check');
  assert.deepEqual(bundlesOf(project), ['1.mjs']);
  const { services } = JSON.parse(await project.freeze('--output', 'json')) as {
    services: unknown;
  };
  assert.partialDeepStrictEqual(services, [{ service: 'shop', version: 2, isNew: true }]);
  assert.equal(project.read('shop.versions/1.mjs'), first);
  assert.equal(await project.freeze('--check'), 'shop is as it was frozen in version 2');
});

test('comments, line endings, the folder and the place of a package are no change', async (t) => {
  const project = new Project(t, withPackage("exports.step = require('node:path').sep.length;"));
  await project.freeze();
  const outer = new Project(t);
  const moved = project.copy();
  renameSync(moved.path('node_modules'), outer.path('node_modules'));
  renameSync(moved.folder, outer.path('app'));
  outer.write('shop.ts', `${importOf('shop', 'app/shop.ts')} export const machines = { shop };`);
  outer.edit('app/shop.ts', '  commands', '  // It adds.\n\n  /* Really. */ commands');
  const generated = readdirSync(outer.path('app/shop.versions')).map(
    (name) => `shop.versions/${name}`,
  );
  for (const name of ['shop.ts', 'step.ts', ...generated])
    outer.write(`app/${name}`, outer.read(`app/${name}`).replaceAll('\n', '\r\n'));
  await outer.freeze('--check');

  outer.edit('node_modules/steps/index.js', '.length', '.length + 1');
  await outer.refuses(/in a package that it imports/, '--check');
});

test('another esbuild, which writes another text, is no change, and still sees an edit', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const [version] = project.record().versions;
  project.edit(
    'shop.versions/versions.json',
    `"code": "${version?.hashes.code}"`,
    '"code": "other"',
  );
  await project.refuses(/not frozen/, '--check');
  project.edit('shop.versions/versions.json', `"${version?.esbuild}"`, '"0.18.0"');
  await project.freeze('--check');
  project.edit('step.ts', '1', '2');
  assert.equal(await project.freeze(), 'shop is frozen as version 2');
});

test('an edit of types alone makes no version', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  project.edit('step.ts', ': number', '');
  assert.equal(await project.freeze(), 'shop stays at version 1');
  await project.freeze('--check');
});

const unfrozen: Readonly<Record<string, readonly [step: string, reason: RegExp]>> = {
  'reads a file': [
    "import { statSync } from 'node:fs'; export const step = statSync('.').size;",
    /shop\.ts imports \S*step\.ts, which imports node:fs, and/,
  ],
  'has import.meta': [
    'export const step = import.meta.url.length;',
    /step\.ts:1 uses import\.meta/,
  ],
  'imports by a computed name': [
    'export const step = import(String(process.env.STEP));',
    /step\.ts:1 imports a module whose name is computed/,
  ],
  'reads the environment': [
    'export const step = Number(process.env.STEP ?? 1);',
    /step\.ts reads process\.env, .* `var step = Number/,
  ],
  'takes the environment apart': [
    'const { env } = process; export const step = Number(env.STEP);',
    /step\.ts reads process\.env/,
  ],
  'awaits at its top': ['export const step = await 1;', /step\.ts:1: Top-level await/],
  'opens a node': [
    "import { openNode } from 'kommander'; export const step = () => openNode({});",
    /its modules call openNode/,
  ],
  'throws when it is loaded': ["export const step = JSON.parse('{');", /its bundle fails to load/],
  'lacks a package': ["export { step } from 'absent';", /step\.ts:1: Could not resolve "absent"/],
};
for (const [name, [step, reason]] of Object.entries(unfrozen)) {
  test(`code that ${name} is refused, and nothing is written`, async (t) => {
    const project = new Project(t, { ...counter, 'step.ts': step });
    await project.refuses(reason);
    assert.equal(existsSync(project.path('shop.versions')), false);
  });
}

test('a refusal names the way to what a package imports, and unused code does not count', async (t) => {
  const project = new Project(t, withPackage("exports.step = require('net').isIP('');"));
  await project.refuses(/step\.ts, which imports \S*steps\/index\.js, which imports net,/);
  project.write('node_modules/steps/index.js', "exports.step = require('./steps.node');");
  project.write('node_modules/steps/steps.node', '');
  await project.refuses(/steps\.node/);
  project.write(
    'step.ts',
    "import { statSync } from 'node:fs'; export const step = 1, size = () => statSync('.');",
  );
  await project.freeze();
});

test('authorize, packages and unused code may read the environment, but no command', async (t) => {
  const project = new Project(t, withPackage('exports.step = process.env.DEBUG ? 1 : 1;'));
  const rule = 'authorize: () => process.env.IS_OPEN === "yes",';
  const other = `export const other = defineMachine({ initial: () => ({}), commands: {}, ${rule.replace('yes', 'too')} });`;
  project.edit('shop.ts', '...versions,', `...versions, ${rule}`);
  project.edit(
    'shop.ts',
    'export const',
    `export const port = () => process.env.PORT;\n${other}\nexport const`,
  );
  await project.freeze();
  project.edit('shop.ts', '+= step', '+= Number(process.env.STEP)');
  await project.refuses(/shop\.ts reads process\.env/);
});

test('a rebuilt table does not lose a trigger unnoticed', async (t) => {
  const project = new Project(t, tables);
  const trigger =
    'CREATE TRIGGER Greet AFTER INSERT ON users BEGIN INSERT INTO posts VALUES (NEW.name); END;';
  project.write(
    'sql/0001_trigger.sql',
    `${trigger} INSERT INTO users VALUES (random(), date('now'));`,
  );
  await project.freeze('--migrations', '@/sql');
  const rebuild = `CREATE TABLE fresh (name text PRIMARY KEY NOT NULL, city text DEFAULT 'Rome');
    INSERT INTO fresh SELECT * FROM users; DROP TABLE users; ALTER TABLE fresh RENAME TO users;`;
  project.write('sql/0002_rebuild.sql', rebuild);
  await project.refuses(/rebuild the table "users", which loses its trigger "greet"/);
  project.write('sql/0003_again.sql', trigger);
  await project.freeze();
  project.write('sql/0004_gone.sql', `${rebuild} DROP TRIGGER IF EXISTS "greet"`);
  await project.freeze();
});

test('a rebuilt table does not lose its counter unnoticed, and the advice keeps it', async (t) => {
  const table = (name: string) => `CREATE TABLE ${name} (id INTEGER PRIMARY KEY AUTOINCREMENT);`;
  const rebuilds = [
    `${table('fresh')} INSERT INTO fresh (id) SELECT id FROM Tags; DROP TABLE tags; ALTER TABLE fresh RENAME TO Tags;`,
    `ALTER TABLE Tags RENAME TO old; ${table('tags')} INSERT INTO tags SELECT * FROM old; DROP TABLE old;`,
    `CREATE TABLE copy AS SELECT * FROM Tags; DROP TABLE Tags; ${table('Tags')} INSERT INTO Tags SELECT * FROM copy;`,
  ];
  const project = new Project(t, { ...tables, 'sql/0001_tags.sql': table('Tags') });
  await project.freeze(...withSql);
  for (const rebuild of rebuilds) {
    const branch = project.copy();
    branch.write('sql/0002_rebuild.sql', rebuild);
    const { stderr } = await branch.run();
    assert.match(stderr, /0002_rebuild\.sql: rebuilding "tags" sets its AUTOINCREMENT back/i);
    const [, first, , last] = stderr.split('`');
    branch.write('sql/0002_rebuild.sql', `${rebuild} ${first} ${last}`);
    await branch.refuses(/AUTOINCREMENT/);
    branch.write('sql/0002_rebuild.sql', `${first} ${rebuild} ${last}`);
    await branch.freeze();
  }
  project.write(
    'sql/0002_anew.sql',
    `${rebuilds[0]} DELETE FROM sqlite_sequence WHERE name = 'Tags'`,
  );
  await project.freeze();
});

test('a module that is not set up for freezing is told how', async (t) => {
  const project = new Project(t, { ...counter, 'shop.ts': 'export const shop = 1;' });
  await project.refuses(/has no service to freeze/);
  const source = counter['shop.ts'] ?? '';
  project.write('shop.ts', source.replace('const shop', 'const store'));
  await project.refuses(/does not export "shop"/);
  project.write('shop.ts', `${source.replace('...versions,', '')} export { versions };`);
  await project.refuses(/must be defineMachine\(\{ \.\.\.versions/);
  project.write('shop.ts', source.replace('queries:', 'querys:'));
  await project.refuses(/querys/);
  project.write('shop.ts', tables['shop.ts'] ?? '');
  await project.refuses(/has no initial.*--migrations/);
  await project.refuses(/cannot be read/, ...withSql);
  await project.refuses(/begin it with one of shop=/, '--migrations', 'store=sql');
});

test('the command ends although the code has set a timer', async (t) => {
  const project = new Project(t, {
    ...counter,
    'step.ts': 'export const step = setInterval(Date, 1e6);',
  });
  assert.equal((await startCommand(['freeze', project.path('shop.ts')])).code, 0);
});

test('without esbuild, the error says how to install it', (t) => {
  const places = [`${temporaryDirectory(t)}/shop.ts`];
  assert.throws(() => loadEsbuild(places), { code: 'MISSING_DEPENDENCY', message: /npm install/ });
});

test('a frozen migration can neither change nor go, and a wrong one is not frozen', async (t) => {
  const project = new Project(t, tables);
  await project.freeze(...withSql);
  project.write('sql/0001_age.sql', 'ALTER TABLE user ADD age integer');
  await project.refuses(/0001_age\.sql: no such table: user: ALTER TABLE/);
  project.edit('sql/0001_age.sql', 'user', 'users');
  assert.equal(await project.freeze(), 'shop is frozen as version 2');

  project.edit('sql/0001_age.sql', 'integer', 'real');
  await project.refuses(/0001_age\.sql has changed, but version 2 has it/);
  await project.refuses(/0001_age\.sql has changed/, '--check');
  rmSync(project.path('sql/0001_age.sql'));
  await project.refuses(/0001_age\.sql is missing, but version 2 has it/);
  await project.refuses(/no frozen version 3/, '--replace', '3');
  assert.equal(await project.freeze('--replace', '2'), 'shop stays at version 1; removed: 2');
  assert.deepEqual(bundlesOf(project), ['1.mjs']);
});

test('a replaced version keeps its id whatever the layout, unless its commands differ', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const migrate = 'migrate(state) { state.limits = { most: 1 }; },';
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  await project.freeze();
  const replacedId = async (): Promise<unknown> => {
    await project.freeze('--replace', '2');
    return project.record().versions[1]?.id;
  };
  const id = project.record().versions[1]?.id;
  assert.ok(id !== undefined);

  project.edit('shop.ts', 'most: 1', 'most: 2');
  project.edit('shop.ts', 'commands: { add', 'commands: {\n// Counts.\nadd');
  renameSync(project.path('step.ts'), project.path('amount.ts'));
  project.edit('shop.ts', 'step.ts', 'amount.ts');
  assert.equal(await replacedId(), id);
  project.edit('shop.ts', '+= step', '-= step');
  assert.notEqual(await replacedId(), id);
});

test('freeze names the migrations that it takes, and takes no down section', async (t) => {
  const project = new Project(t, tables);
  assert.match(
    (await project.run(...withSql)).stderr,
    /^shop takes the migration 0000_first.sql\n$/,
  );
  project.write(
    'sql/0001_tags.sql',
    'CREATE TABLE tags (name);\n-- migrate:down\nDROP TABLE tags;',
  );
  const { services } = JSON.parse(await project.freeze('--output', 'json')) as {
    services: unknown;
  };
  assert.partialDeepStrictEqual(services, [{ migrations: ['0001_tags.sql'] }]);
  assert.equal(project.record().migrations[1]?.sql, 'CREATE TABLE tags (name);\n');
  assert.equal((await project.run()).stderr, '');
});

test('a folder of migrations cannot be added to versions that had none', async (t) => {
  const project = new Project(t, { ...tables, ...counter });
  await project.refuses(/its initial is not in SQLite/, ...withSql);
  await project.freeze();
  await project.refuses(/was frozen without a folder of migrations/, ...withSql);
});

test('what belongs to one version must be deleted before the next', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const once = {
    migrate: 'migrate(state) { state.total *= 100; },',
    migrateTimer: 'migrateTimer: ({ command, input }) => ({ command, input: input * 100 }),',
  };
  const lasting = 'migrateTimer: () => undefined,';
  project.edit('shop.ts', '...versions,', `...versions, ${once.migrate} ${once.migrateTimer}`);
  await project.freeze();
  project.edit('step.ts', '1', '2');
  await project.refuses(/still has the migrate of version 2/);
  project.edit('shop.ts', once.migrate, '');
  await project.refuses(/still has the migrateTimer of version 2/);
  project.edit('shop.ts', once.migrateTimer, lasting);
  await project.freeze();
  project.edit('step.ts', '2', '3');
  assert.equal(await project.freeze(), 'shop is frozen as version 4');
  project.edit('shop.ts', lasting, 'version: 5,');
  await project.refuses(/has version, which \.\.\.versions gives it now/);
});

test('a folder that was edited or merged badly is refused', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const spoilt = (name: string, text?: string): Project => {
    const copy = project.copy();
    if (text === undefined) rmSync(copy.path(`shop.versions/${name}`));
    else copy.write(`shop.versions/${name}`, text + copy.read(`shop.versions/${name}`));
    return copy;
  };
  await spoilt('1.mjs', ';').refuses(/1\.mjs has changed since it was frozen/);
  await spoilt('1.mjs').refuses(/1\.mjs is missing/);
  await spoilt('versions.json').refuses(/versions\.json is missing/);
  await spoilt('versions.json', '<<<<<<< HEAD\n').refuses(/If two branches have frozen/);
  await spoilt('index.js', '<<<<<<< HEAD\n').refuses(/not frozen, in \S*index\.js/, '--check');
  project.edit('shop.versions/versions.json', '"migrationCount": 0', '"migrationCount": 1');
  await project.refuses(/is not as kommander freeze has written it/);
  project.edit('shop.versions/versions.json', '"format": 1', '"format": 2');
  await project.refuses(/a later release of Kommander/);
});

test('--prune keeps what the cluster or its backup needs, or may need', async (t) => {
  const project = new Project(t, counter);
  for (let step = 2; step <= 5; step++) {
    await project.freeze();
    project.edit('step.ts', `${step - 1}`, `${step}`);
  }
  let machine = {};
  const url = await scriptedNode(t, (_, response) =>
    response.end(JSON.stringify({ machines: [{ machine: 'shop', ...machine }] })),
  );
  const keptFor = async (needs: object): Promise<number[]> => {
    machine = needs;
    await project.freeze('--prune', '--url', url);
    return bundlesOf(project).map((name) => Number.parseInt(name, 10));
  };
  assert.deepEqual(await keptFor({}), [1, 2, 3, 4, 5]);
  assert.deepEqual(await keptFor({ neededVersion: 4, backupNeededVersion: 0 }), [1, 2, 3, 4, 5]);
  assert.deepEqual(await keptFor({ neededVersion: 4, backupNeededVersion: 2 }), [2, 3, 4, 5]);
  assert.deepEqual(await keptFor({ neededVersion: 3, backupNeededVersion: 4 }), [3, 4, 5]);
  assert.deepEqual(await keptFor({ neededVersion: 9 }), [5]);
  await project.freeze('--check');
  await project.refuses(/the one before it is gone/, '--replace', '5');
  machine = { machine: 'store' };
  await project.refuses(/has no service "shop"/, '--prune', '--url', url);
});
