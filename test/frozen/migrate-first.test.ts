// `kommander migrate` runs the SQL files of a build before its deployment, and the SQL driver names
// them until then.
// Slow: its nodes have directories and ports, and restart in real time.

import assert from 'node:assert/strict';
import { cpSync, rmSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { migrationsBytesMax } from '../../src/http/limits.ts';
import { sqlDriver } from '../../src/sqlite/index.ts';
import { grpcTransport } from '../../src/transport/grpc.ts';
import { runCommand } from '../support/command-line.ts';
import { type Deployed, hostsFor, refused, succeeded } from '../support/deployed-builds.ts';
import { until } from '../support/until.ts';
import { importOf, Project } from './project.ts';

async function frozenProject(t: TestContext, options = ''): Promise<Project> {
  const project = new Project(t, {
    'sql/1.sql': 'CREATE TABLE users (id TEXT PRIMARY KEY, email TEXT)',
    'shop.ts': `import { defineMachine } from 'kommander';
      import { sqlCalls, sqlite } from 'kommander/sqlite';
      ${importOf('schema, versions', 'shop.versions/index.js')}
      const { commands, queries } = sqlCalls();
      export const shop = defineMachine({ ...versions, commands, queries, ${options} });`,
  });
  await project.freeze('--migrations', '@/sql');
  return project;
}

/** A branch with one more file. */
async function withFile(project: Project, name: string, sql: string): Promise<Project> {
  const next = project.copy();
  next.write(`sql/${name}`, sql);
  await next.freeze();
  return next;
}

const migrate = (at: Deployed, project: Project) =>
  at.kommander('migrate', project.path('shop.versions'));
const rows = async ({ node, shop }: Deployed, sql: string) =>
  (await sqlDriver(node.service(shop) as never).execute(sql, [], { timeoutMs: 40_000 })).rows;

for (const worker of [false, true])
  test(`after migrate, both releases work during the rollout${worker ? ', in a worker thread' : ''}`, async (t) => {
    const old = await frozenProject(t);
    const next = await withFile(old, '2.sql', "ALTER TABLE users ADD role TEXT DEFAULT 'user'");
    const hosts = await hostsFor(t, ['a', 'b']);
    const start = async (nodeId: string, project: Project) =>
      hosts.start(nodeId, (await project.deployed()).shop, { worker });
    let [a, b] = await Promise.all([start('a', old), start('b', old)]);
    await rows(a, "INSERT INTO users (id) VALUES ('ada')");

    b = await start('b', next);
    for (const sql of ['SELECT role FROM users', "UPDATE users SET role = 'admin'"])
      await assert.rejects(rows(b, sql), {
        code: 'SQLITE_ERROR',
        message: /^no such column: role.* has not run 2\.sql yet, .* kommander migrate/,
      });
    for (const at of [a, b]) refused(await migrate(at, next), /a deployment is under way/);
    b = await start('b', old);

    const { id } = next.builds().current;
    const tables = `shop has the tables of build ${id}\n`;
    assert.equal(succeeded(await migrate(b, next)), `shop has run 2.sql\n${tables}`);
    assert.deepEqual(await rows(a, 'SELECT role FROM users'), [{ role: 'user' }]);
    a = await start('a', next);
    await rows(a, "UPDATE users SET role = 'admin'");
    await assert.rejects(
      rows(a, 'SELECT rule FROM users'),
      (error: Error) => !/migrate/.test(error.message),
    );
    // As a step that each new node takes before its start.
    for (const at of [a, b]) assert.equal(succeeded(await migrate(at, next)), tables);
    b = await start('b', next);
    await b.reached(3);
    assert.deepEqual(await rows(b, 'SELECT role FROM users'), [{ role: 'admin' }]);
  });

test('migrate refuses what the running build could not bear, and leaves no trace', async (t) => {
  const old = await frozenProject(t);
  const hosts = await hostsFor(t, ['a']);
  const a = await hosts.start('a', (await old.deployed()).shop);
  await rows(a, "INSERT INTO users VALUES ('ada', 'same'), ('bob', 'same')");
  const inCode = old.copy();
  inCode.edit('shop.ts', '...versions,', '...versions, migrate() {},');
  await inCode.freeze();
  for (const [from, sql, reason] of [
    [
      old,
      'ALTER TABLE users DROP email',
      /running build could not go on: .* users\.email.* Deploy without/,
    ],
    [old, '-- kommander: irreversible\nSELECT 1', /2\.sql is irreversible/],
    [inCode, 'SELECT 1', /2\.sql must run after migrate-\w+, which is code/],
  ] as const)
    refused(await migrate(a, await withFile(from, '2.sql', sql)), reason);
  assert.doesNotMatch(succeeded(await migrate(a, inCode)), /has run/);
  refused(await a.kommander('migrate', old.path('shop.ts')), /name the folder NAME\.versions/);
  refused(await a.kommander('migrate', `store=${old.path('shop.versions')}`), /no service "store"/);

  const unique = await withFile(old, '2.sql', 'CREATE UNIQUE INDEX by_email ON users (email)');
  const both = [old, unique].map((each) => each.path('shop.versions'));
  old.write('sql/9.sql', 'SELECT 9');
  refused(
    await a.kommander('migrate', ...both),
    /not frozen, in \S*9\.sql.*shop has the tables.*2\.sql: UNIQUE constraint failed/s,
  );
  rmSync(old.path('sql/9.sql'));
  // What takes long depends on the host.
  const causes = (await a.node.explain()).findings.map(({ cause }) => cause);
  assert.deepEqual(
    causes.filter((cause) => !/^slow-|^event-loop-blocked$/.test(cause)),
    [],
  );
  await a.reached(1);
  await rows(a, "DELETE FROM users WHERE id = 'bob'");
  const warned = await migrate(a, unique);
  succeeded(warned);
  assert.match(warned.stderr, /now fails if it violates the index by_email/);

  const rebuild = `CREATE TABLE new (id TEXT PRIMARY KEY, email TEXT); INSERT INTO new SELECT * FROM users;
    DROP TABLE users; ALTER TABLE new RENAME TO users`;
  refused(await migrate(a, await withFile(old, '3.sql', rebuild)), /remove the index by_email/);
  const dropping = await withFile(unique, '3.sql', 'DROP INDEX by_email');
  const restarted = await hosts.start('a', (await dropping.deployed()).shop);
  await restarted.reached(3);
  refused(await migrate(restarted, unique), /could not be deployed: it needs the index by_email/);
});

test('migrate gives the running build the keys of new tables, and switches it on demand', async (t) => {
  const old = await frozenProject(
    t,
    "switchOnDemand: true, commands: {}, queries: {}, initial: sqlite({ schema, keys: { users: 'id' } })",
  );
  const next = old.copy();
  next.edit('shop.ts', "users: 'id'", "users: 'id', notes: 'user'");
  const hosts = await hostsFor(t, ['a']);
  const a = await hosts.start('a', (await old.deployed()).shop, { partitions: 2 });
  await a.reached(1);
  succeeded(await migrate(a, await withFile(next, '2.sql', 'CREATE TABLE notes (user TEXT)')));
  await a.reached(2);
  await a.node.splitPartition(a.shop);
});

test('a request that is not repeated expires, and one that is too large is refused', async (t) => {
  const old = await frozenProject(t);
  const hosts = await hostsFor(t, ['a']);
  const transport = grpcTransport({ frameBytesMax: 2_000_000 });
  const a = await hosts.start('a', (await old.deployed()).shop, { transport });
  await a.reached(1);
  const post = async (sql: string): Promise<string> => {
    const migrations = [...old.builds().current.migrations, { name: '2.sql', hash: 'x', sql }];
    const body = JSON.stringify({ service: 'shop', migrations });
    return (await fetch(`${a.node.http?.url}/v1/upgrade/migrate`, { method: 'POST', body })).text();
  };
  assert.match(await post(' '.repeat(migrationsBytesMax)), /TOO_LARGE/);
  assert.match(await post(' '.repeat(2_000_000)), /need a frameBytesMax of 2001\d+/);
  assert.match(await post(' '.repeat(300_000)), /the cluster can keep 262144/);

  await rows(a, "INSERT INTO users (id) VALUES ('ada')");
  assert.match(await post('UPDATE users SET email = json(id)'), /"dueFiles":\["2\.sql"\]/);
  const heldBackBy = async () => (await a.node.upgradeStatus()).machines?.[0]?.heldBackBy ?? [];
  await until(async () => (await heldBackBy()).length > 0, 20);
  await until(async () => (await heldBackBy()).length === 0, 20);
  await a.reached(1);
});

test('migrate gives up if a member stays down', async (t) => {
  const old = await frozenProject(t);
  const hosts = await hostsFor(t, ['a', 'b', 'c']);
  const { shop } = await old.deployed();
  const [a] = await Promise.all(['a', 'b', 'c'].map((nodeId) => hosts.start(nodeId, shop)));
  await a?.reached(1);
  await hosts.stop('c');
  refused(await migrate(a as Deployed, await withFile(old, '2.sql', 'SELECT 1')), /"c" is down/);
});

test('migrate skips a new service, and drops a column that is declared unused', async (t) => {
  const old = await withFile(await frozenProject(t), '2.sql', 'CREATE INDEX by_id ON users (id)');
  const next = await withFile(old, '3.sql', 'ALTER TABLE users DROP email; DROP INDEX by_id');
  const hosts = await hostsFor(t, ['a', 'b']);
  const { shop } = await old.deployed();
  const [a, b] = await Promise.all([hosts.start('a', shop), hosts.start('b', shop)]);
  await rows(a, "INSERT INTO users (id) VALUES ('ada')");
  cpSync(next.path('shop.versions'), next.path('desk.versions'), { recursive: true });
  const folders = ['desk.versions', 'shop.versions'].map((name) => next.path(name));
  const words = ['migrate', ...folders, '--url', `${a.node.http?.url}`];
  const [, value = ''] = /KOMMANDER_UNUSED=(\S+)/.exec((await runCommand(words)).stderr) ?? [];
  const said = succeeded(await runCommand(words, { KOMMANDER_UNUSED: value }));
  assert.match(said, /^desk is skipped: .*\nshop has run 3\.sql/);
  assert.deepEqual(await rows(b, 'SELECT * FROM users'), [{ id: 'ada' }]);
  await b.finding('index-missing', /by_id/);
});
