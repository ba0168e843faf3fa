// `kommander freeze`: what counts as a change, and what it refuses.
// Slow: every case runs esbuild several times.

import assert from 'node:assert/strict';
import { existsSync, readdirSync, renameSync, rmSync } from 'node:fs';
import { test } from 'node:test';
import { loadEsbuild } from '../../src/frozen/freeze/esbuild.ts';
import { startCommand } from '../support/command-line.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { counter, importOf, Project, tables } from './project.ts';

const withSql = ['--migrations', '@/sql'];
const frozen = /^shop is frozen as build [\da-f]{16}$/;

/** The counter, whose step comes from a package in CommonJS. */
function withPackage(text: string): Record<string, string> {
  return {
    ...counter,
    'step.ts': "export { step } from 'steps';",
    'node_modules/steps/package.json': '{ "name": "steps", "type": "commonjs" }',
    'node_modules/steps/index.js': text,
  };
}

test('an edit of any module is a new build, and --check names it and writes nothing', async (t) => {
  const project = new Project(t, counter);
  await project.refuses(/shop has changes that are not frozen/, '--check');
  assert.equal(existsSync(project.path('shop.versions')), false);
  assert.match(await project.freeze(), frozen);
  const first = project.builds().current;
  assert.equal(await project.freeze(), `shop stays at build ${first.id}`);

  project.edit('step.ts', '1', '2');
  await project.refuses(/not frozen, in \S*step\.ts; run kommander freeze/, '--check');
  assert.deepEqual(project.builds().ids, [first.id]);
  const { services } = JSON.parse(await project.freeze('--output', 'json')) as {
    services: unknown;
  };
  const { current: build, earlier } = project.builds().head;
  assert.partialDeepStrictEqual(services, [{ service: 'shop', build, version: 2, isNew: true }]);
  assert.deepEqual(earlier, [first.id]);
  assert.equal(await project.freeze('--check'), `shop is as it was frozen in build ${build}`);

  project.edit('step.ts', '2', '1');
  assert.equal(await project.freeze(), `shop is frozen as build ${first.id}`);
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
  const { code, esbuild } = project.builds().current.made;
  project.edit('shop.versions/builds.json', `"code":"${code}"`, '"code":"other"');
  await project.refuses(/not frozen/, '--check');
  project.edit('shop.versions/builds.json', `"${esbuild}"`, '"0.18.0"');
  await project.freeze('--check');
  project.edit('step.ts', '1', '2');
  assert.match(await project.freeze(), frozen);
});

test('an edit of types alone makes no build', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  project.edit('step.ts', ': number', '');
  assert.match(await project.freeze(), /^shop stays at build/);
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
  assert.match(await project.freeze(), frozen);
  const [, { hash } = assert.fail()] = project.builds().current.migrations;

  project.edit('sql/0001_age.sql', 'integer', 'real');
  await project.refuses(/0001_age\.sql has changed, but it is frozen.* --replace 0001_age\.sql/);
  await project.refuses(/0001_age\.sql has changed/, '--check');
  await project.refuses(/no frozen migration age .* 0001_age\.sql/, '--replace', 'age');
  await project.freeze('--replace', '0001_age.sql');
  project.edit('shop.ts', 'Rome', 'Oslo');
  await project.freeze();
  assert.deepEqual(project.builds().current.migrations[1]?.replaces, [hash]);

  rmSync(project.path('sql/0001_age.sql'));
  await project.refuses(/0001_age\.sql is missing, but it is frozen/);
  await project.refuses(/no frozen version 9/, '--replace', '9');
  await project.freeze('--replace', '2');
  assert.equal(project.builds().current.migrations.length, 1);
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
  assert.equal(project.builds().current.migrations[1]?.sql, 'CREATE TABLE tags (name);\n');
  assert.equal((await project.run()).stderr, '');
});

test('a folder of migrations cannot be added to versions that had none', async (t) => {
  const project = new Project(t, { ...tables, ...counter });
  await project.refuses(/its initial is not in SQLite/, ...withSql);
  await project.freeze();
  await project.refuses(/was frozen without a folder of migrations/, ...withSql);
});

test('a migration in code is frozen once, and stays when it has left the source', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const before = project.builds().current.id;
  const migrate = 'migrate(state) { state.total *= 100; },';
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  assert.match((await project.run()).stderr, /^shop takes the migration migrate-\w{8}\n$/);
  const {
    id: build,
    migrations: [{ name, hash } = assert.fail()],
  } = project.builds().current;
  const lasting = 'migrateTimer: () => undefined,';
  for (const [from, to] of [
    [migrate, `${migrate} ${lasting}`],
    [migrate, ''],
  ] as const) {
    project.edit('shop.ts', from, to);
    assert.equal((await project.run()).stderr, '');
    assert.deepEqual(project.builds().current.migrations, [
      { name, hash, serial: 2, before, build },
    ]);
  }

  project.edit('shop.ts', lasting, migrate.replace('100', '1000'));
  await project.freeze('--replace', name);
  const [corrected, ...others] = project.builds().current.migrations;
  assert.deepEqual(
    [corrected?.name, corrected?.replaces, corrected?.before, others],
    [name, [hash], before, []],
  );
  project.edit('shop.ts', '...versions,', '...versions, version: 5,');
  await project.refuses(/has version, which \.\.\.versions gives it now/);
});

test('a migration in other words does not run again, and one that has stayed is not edited', async (t) => {
  const project = new Project(t, tables);
  await project.freeze(...withSql);
  const takes = async (from: string, to: string): Promise<boolean> => {
    project.edit('shop.ts', from, to);
    const { code, stderr } = await project.run();
    assert.equal(code, 0, stderr);
    return stderr.includes('takes the migration');
  };
  const sql = `migrate: "UPDATE users SET city = 'A'",`;
  const reworded = `migrate: "update users\\n set city='A'; -- All of them.",`;
  const method = "migrate(db) { const city = 'B'; db.run('UPDATE users SET city = ?', city); },";
  assert.equal(await takes('...versions,', `...versions, ${sql}`), true);
  assert.equal(await takes(sql, reworded), false);
  project.edit('shop.ts', "city='A'", "city='a'");
  await project.refuses(/has changed, and would run again.* --replace migrate-/);
  assert.equal(await takes(reworded.replace('A', 'a'), '/* none */'), false);
  assert.equal(await takes('/* none */', method), true);
  assert.equal(await takes(method, method.replaceAll('db', 'state')), false);
});

test('a migration that comes back into the source runs again only with --repeat', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const migrate = 'migrate(state) { state.total *= 100; },';
  const names = (): string[] => project.builds().current.migrations.map(({ name }) => name);
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  await project.freeze();
  const [name = ''] = names();
  await project.refuses(/--repeat.*no service has that migration again/, '--repeat', name);
  project.edit('shop.ts', migrate, '');
  await project.freeze();
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  await project.refuses(new RegExp(`earlier source back, delete .* --repeat ${name}`));
  assert.match((await project.run('--repeat', name)).stderr, /takes the migration migrate-\w+-4/);
  project.edit('step.ts', '1', '2');
  await project.freeze();
  assert.deepEqual(names(), [name, `${name}-4`]);
});

test('a build that cannot follow the last one is not frozen', async (t) => {
  const project = new Project(t, counter);
  project.edit('shop.ts', '...versions,', "...versions, name: 'shop',");
  await project.freeze();
  project.edit('shop.ts', "name: 'shop'", "name: 'store'");
  await project.refuses(/cannot be frozen: .*name of a machine must be "shop"/);
});
