// Every refusal of a build names a way out. Each test provokes one, does what its words say, and
// must then get the build accepted.
// Slow: every step runs `kommander freeze`.

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { migrationRequestIn } from '../../src/frozen/freeze/migration-request.ts';
import { History } from './history.ts';
import { importOf, Project } from './project.ts';

/** By their names; `undefined` deletes a file. */
type Files = Readonly<Record<string, string | undefined>>;

const first = 'CREATE TABLE t (id TEXT, a TEXT); CREATE TABLE p (id TEXT)';
const source = (options = ''): string => `import { defineMachine } from 'kommander';
  import { sqlite } from 'kommander/sqlite';
  ${importOf('schema, versions', 'shop.versions/index.js')}
  export const shop = defineMachine({ ...versions, commands: {}, ${options} });`;
const rebuild = (columns = 'id, a', definitions = columns.replaceAll(/\w+/g, '$& TEXT')): string =>
  `CREATE TABLE n (${definitions}); INSERT INTO n (${columns}) SELECT ${columns} FROM t;
   DROP TABLE t; ALTER TABLE n RENAME TO t`;
const addB = 'ALTER TABLE t ADD "b" TEXT;\n';
const unique = 'CREATE UNIQUE INDEX IF NOT EXISTS i ON t (a)';

function edited(from: Project, files: Files): Project {
  const project = from.copy();
  for (const [name, text] of Object.entries(files)) {
    const path = name.endsWith('.sql') ? `sql/${name}` : name;
    if (text === undefined) rmSync(project.path(path));
    else project.write(path, text);
  }
  return project;
}

/** @param advice gives the flags */
async function release(from: Project, files: Files, advice = ''): Promise<Project> {
  const project = edited(from, files);
  await project.freeze(
    ...(advice.match(/--replace \S+\.sql/g) ?? []).flatMap((it) => it.split(' ')),
  );
  return project;
}

/** A cluster that runs the first release. */
async function begin(t: TestContext, options = '') {
  const base = new Project(t, { 'sql/0.sql': first, 'shop.ts': source(options) });
  await base.freeze('--migrations', '@/sql');
  const history = new History();
  const deploy = async (project: Project, unused?: string) =>
    history.deploy((await project.deployed()).shop, unused) ?? '';
  const migrate = (project: Project, unused?: string) =>
    history.migrate({ ...migrationRequestIn(project.path('shop.versions')), unused }) ?? '';
  assert.equal(await deploy(base), '');
  return { base, deploy, migrate };
}

/** What the cluster has run, the refused files, the advice, and the edit it asks for. */
type Case = readonly [ran: Files, own: Files, advice: RegExp, edit: (quoted: string) => Files];

const positional = (columns: string): string =>
  source(`queries: { sql: () => 'INSERT INTO t ${columns} VALUES (1, 2)' }`);
const copying = (columns: string): string =>
  `DROP TRIGGER IF EXISTS g; CREATE TRIGGER g AFTER DELETE ON p BEGIN INSERT INTO t ${columns} VALUES (1, 2); END`;
const cases: readonly Case[] = [
  [
    { '1.sql': addB },
    { '2.sql': rebuild() },
    /Delete that file, add the migrations of the other branch, write it anew .* cluster's (1\.sql)/,
    (name) => ({ '2.sql': undefined, [name]: addB, '3.sql': rebuild('id, a, b') }),
  ],
  [
    { '1.sql': addB },
    { '2.sql': 'ALTER TABLE t ADD b' },
    /give it exactly the text of the original/,
    () => ({ '2.sql': addB }),
  ],
  [
    { '1.sql': addB },
    { '1.sql': unique },
    /Put that back, make the change in a new migration/,
    () => ({ '1.sql': addB, '2.sql': unique }),
  ],
  [
    { '1.sql': addB },
    { '2.sql': 'INSERT INTO t VALUES (1, 2)' },
    /Name the columns there/,
    () => ({ '2.sql': 'INSERT INTO t (id, a) VALUES (1, 2)' }),
  ],
  [
    { '1.sql': addB },
    { 'shop.ts': positional('') },
    /Name them in that INSERT/,
    () => ({ 'shop.ts': positional('(id, a)') }),
  ],
  [
    { '1.sql': addB },
    { '2.sql': copying('') },
    /Add a migration that creates it with the names/,
    () => ({ '3.sql': copying('(id, a)') }),
  ],
  [
    { '1.sql': unique },
    { '2.sql': rebuild() },
    /creates it again with IF NOT EXISTS/,
    () => ({ '3.sql': `-- Again.\n${unique}` }),
  ],
  [{ '1.sql': unique }, { '2.sql': rebuild() }, /or that has `(.*?)`/, (sql) => ({ '3.sql': sql })],
  [
    { '1.sql': unique, '3.sql': 'DROP INDEX i' },
    { '1.sql': unique, '2.sql': `${rebuild()}; ${unique}`, '3.sql': 'DROP INDEX i' },
    /Add a migration with `(.*?)`/,
    (sql) => ({ '4.sql': sql }),
  ],
  [
    { '1.sql': 'DROP TABLE p' },
    { '2.sql': 'DROP TABLE "p"' },
    /Add IF EXISTS to that DROP/,
    () => ({ '2.sql': 'DROP TABLE IF EXISTS "p"' }),
  ],
  [
    { '2.sql': 'INSERT INTO p VALUES (1)' },
    { '1.sql': 'DELETE FROM p', '2.sql': 'INSERT INTO p VALUES (1)' },
    /inserts them where they are missing/,
    () => ({ '3.sql': 'INSERT INTO p SELECT 1 WHERE NOT EXISTS (SELECT 1 FROM p)' }),
  ],
  [
    { '1.sql': 'DROP TABLE p' },
    {},
    /beside the migrations that the cluster has run, add one that restores/,
    () => ({ '1.sql': 'DROP TABLE p', '2.sql': 'CREATE TABLE p (id TEXT)' }),
  ],
  [
    { 'shop.ts': source("name: 'shop', queries: {}") },
    {},
    /lacks the option (name), .* Add that option/,
    (option) => ({ 'shop.ts': source(`${option}: 'shop'`) }),
  ],
];
for (const [ran, own, advice, edit] of cases)
  test(`a build is accepted after the advice ${advice}`, async (t) => {
    const { base, deploy } = await begin(t);
    assert.equal(await deploy(await release(base, ran)), '');
    const branch = await release(base, own);
    const refusal = await deploy(branch);
    const [, quoted = ''] = advice.exec(refusal) ?? assert.fail(refusal);
    assert.equal(await deploy(await release(branch, edit(quoted), refusal)), '');
  });

test('what migrate refuses can be deployed, and an irreversible release undone', async (t) => {
  const { base, deploy, migrate } = await begin(t);
  const required = await release(base, {
    '1.sql': rebuild('id, a', 'id TEXT, a TEXT, b TEXT NOT NULL'),
  });
  const final = await release(required, {
    '2.sql': '-- kommander: irreversible\nSELECT 1',
    'shop.ts': source('queries: {}'),
  });
  for (const next of [required, final]) {
    assert.match(migrate(next), /Deploy without kommander migrate/);
    assert.equal(await deploy(next), '');
  }
  assert.match(await deploy(base), /keep its migrations and its folder of builds, put the earlier/);
  assert.equal(await deploy(await release(final, { 'shop.ts': source() })), '');
});

test('one variable says what a build does not use, and it is needed only once', async (t) => {
  const keyed = (more: string): string => `initial: sqlite({ schema, keys: { t: 'id', ${more} } })`;
  const { base, deploy, migrate } = await begin(t, keyed("p: 'id'"));
  const offerIn = (refusal: string) =>
    /KOMMANDER_UNUSED=(\S+)/.exec(refusal)?.[1] ?? assert.fail(refusal);
  const second = await release(base, { '1.sql': 'ALTER TABLE t DROP a' });
  const offer = offerIn(migrate(second));
  assert.notEqual(migrate(second, offer.replace(/^\w+/, second.builds().current.id)), '');
  assert.equal(migrate(second, offer), '');
  for (const next of [second, base]) assert.equal(await deploy(next), '');
  assert.equal(
    await deploy(await release(second, { '2.sql': 'DROP TABLE p', 'shop.ts': source(keyed('')) })),
    '',
  );
  assert.equal(await deploy(base, offerIn(await deploy(base))), '');
});

test('a refusal quotes the file of a release that was given up', async (t) => {
  const { base, deploy, migrate } = await begin(t);
  assert.equal(migrate(await release(base, { '1.sql': addB })), '');
  const later = await release(base, { '2.sql': rebuild() });
  const refusal = await deploy(later);
  const [, name = '', json = ''] =
    /cluster's (\S+) \(as a JSON string: (".*")\)/.exec(refusal) ?? [];
  const files = {
    [name]: JSON.parse(json) as string,
    '2.sql': undefined,
    '3.sql': rebuild('id, a, b'),
  };
  assert.equal(await deploy(await release(later, files, refusal)), '');
});

test('freeze replaces several files at once, but squashes none that a cluster must have run', async (t) => {
  const { base, deploy } = await begin(t);
  const branch = await release(base, { '1.sql': addB, '2.sql': unique });
  const joined = { '1.sql': undefined, '2.sql': undefined, '3.sql': addB + unique };
  const next = await release(branch, joined, (await edited(branch, joined).run()).stderr);
  assert.equal(await deploy(next), '');
  const whole = `${first}; ${addB}${unique}`;
  for (const files of [{ '0.sql': whole }, { '0.sql': undefined, '4.sql': whole }])
    await edited(next, { ...files, '3.sql': undefined }).refuses(
      /cannot be squashed/,
      '--replace',
      '0.sql',
      '--replace',
      '3.sql',
    );

  const other = await release(next, { '3.sql': unique }, '--replace 3.sql');
  const refusal = await deploy(other);
  assert.match(refusal, /has run an earlier text of 3\.sql; .* put it back/);
  assert.equal(await deploy(await release(other, { '3.sql': addB + unique }, refusal)), '');
});
