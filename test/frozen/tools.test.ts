// The tools for development and tests, on services with builds.
// Slow: it plays whole deployments, and some cases run esbuild.

import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { defineMachine, type KommanderNode, sharedNode } from '../../src/index.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { checkDeployment, checkMachine } from '../../src/testing/index.ts';
import { type AnyService, code, file, TestBuilds } from '../support/builds.ts';
import { runCommand } from '../support/command-line.ts';
import {
  adding,
  Deployed,
  hostsFor,
  multiplying,
  reminding,
  succeeded,
} from '../support/deployed-builds.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { counter, Project, tables } from './project.ts';

/** @returns the results of `add`, without repetitions, and the version at the end */
async function played(from: AnyService, to: AnyService, more?: string) {
  const results: unknown[] = [];
  let version: number | undefined;
  await checkDeployment({
    from,
    to,
    async load(node, machine, count) {
      const deployed = new Deployed(node, machine, []);
      const result = await deployed.call('add');
      if (result !== results.at(-1)) results.push(result);
      if (more !== undefined && machine === to) await deployed.call(more, `${count}`);
    },
    async after(node: KommanderNode) {
      version = (await node.upgradeStatus()).machines?.[0]?.versions[0]?.version;
    },
  });
  return { results, version };
}

const saying = (word: string, more: { commands?: object; migrate?: () => void } = {}): object =>
  adding(0, { ...more, commands: { add: () => word, ...more.commands } });

test('checkDeployment rolls builds back after the switch, and forward again', async () => {
  const builds = new TestBuilds();
  const [old, next] = [builds.add('old', saying('old')), builds.add('next', saying('next'))];
  const to = builds.image(next, { first: old, carried: [old] });
  assert.deepEqual(await played(builds.image(old, { first: old }), to), {
    results: ['old', 'next', 'old', 'next'],
    version: 4,
  });
});

test('checkDeployment finds a rollback that has a bug on the migrated tables', async () => {
  type Db = { run(sql: string): unknown };
  const builds = new TestBuilds();
  const created = file('0.sql', 'CREATE TABLE notes (text TEXT);');
  const inserting = (sql: string): object => ({ commands: { add: (db: Db) => void db.run(sql) } });
  const old = builds.add('old', inserting("INSERT INTO notes VALUES ('a')"), [created]);
  const added = file('1.sql', 'ALTER TABLE notes ADD COLUMN likes INTEGER;');
  const next = builds.add('next', inserting("INSERT INTO notes VALUES ('a', 1)"), [created, added]);
  await assert.rejects(played(builds.image(old), builds.image(next)), /rollback.*2 columns/s);
});

test('checkDeployment leaves out a rollback that a migration or a timer forbids', async () => {
  const builds = new TestBuilds();
  const from = builds.image(builds.add('old', saying('old')));
  const migrating = builds.add('migrates', saying('next', { migrate() {} }), [code('cents')]);
  const forward = { results: ['old', 'next'], version: 2 };
  assert.deepEqual(await played(from, builds.image(migrating)), forward);
  const timing = builds.add('timers', saying('next', { commands: reminding }));
  assert.deepEqual(await played(from, builds.image(timing), 'order'), forward);
});

test('checkDeployment goes from code that was never frozen to a build', async () => {
  const builds = new TestBuilds();
  const [old, next] = [builds.add('old', saying('old')), builds.add('next', saying('next'))];
  const from = defineMachine(saying('old') as never) as object as AnyService;
  const expected = { results: ['old', 'next'], version: 2 };
  assert.deepEqual(await played(from, builds.image(next, { first: old })), expected);
});

test('checkDeployment takes versions.previous as the deployed build', async (t) => {
  const built: string = 'kommander/testing';
  const testing = (await import(built)) as typeof import('../../src/testing/index.ts');
  const project = new Project(t, counter);
  project.edit('shop.ts', 'export const', 'export { versions };\nexport const');
  for (const [from, to] of [
    ['1', '1'],
    ['1', '20'],
    ['20', '300'],
  ] as const) {
    project.edit('step.ts', from, to);
    await project.freeze();
  }
  const { shop, versions } = await project.deployed<'shop' | 'versions'>();
  const from = Reflect.get(versions, 'previous') as AnyService;
  let total = 0;
  const steps = new Set<number>();
  await testing.checkDeployment({
    from,
    to: shop,
    cluster: { nodes: 1 },
    async load(node, machine) {
      const next = Number(await new Deployed(node, machine, []).call('add'));
      steps.add(next - total);
      total = next;
    },
  });
  assert.deepEqual([...steps], [20, 300]);
});

test('checkMachine runs the build of a service, and finds what makes replicas differ', async () => {
  const builds = new TestBuilds();
  const first = builds.add('first', adding(1));
  const commands = [{ name: 'add' }, { name: 'order', input: 'x' }] as never[];
  const sound = builds.add('sound', adding(2, { commands: reminding }));
  await checkMachine(builds.image(sound, { first }), { commands });
  let count = 0;
  const add = (state: { total: number }): number => (state.total += count++);
  const unsound = builds.add('unsound', adding(0, { commands: { ...reminding, add } }));
  await assert.rejects(checkMachine(builds.image(unsound, { first }), { commands }), /differ/);
});

test('wal inspect shows the build that a call names', async (t) => {
  const builds = new TestBuilds();
  const [first, id] = [builds.add('first', adding(1)), builds.add('next', adding(10))];
  const shop = builds.image(id, { first });
  const hosts = await hostsFor(t, ['a']);
  const { node } = await hosts.start('a', shop, { checkpointBytes: 2 ** 30 });
  await new Deployed(node, shop, []).call('add');
  const { type, data } = shop.encode({ name: 'add' } as never);
  const partitionId = node.partitionOf('', shop);
  await node.replicate(partitionId, type, data);
  await hosts.stop('a');
  const dumped = succeeded(
    await runCommand(['wal', 'inspect', hosts.at('a'), '--partition', `${partitionId}`]),
  );
  assert.match(dumped, new RegExp(`add\\(\\), build ${id.slice(0, 12)}…`));
});

test('a hot reload of a shared node switches its data to a new build', async (t) => {
  const builds = new TestBuilds();
  const first = builds.add('first', adding(1));
  const migrate = multiplying(100);
  const next = builds.add('next', adding(10, { migrate }), [code('cents')]);
  const data = temporaryDirectory(t);
  for (const [at, id] of [first, next].entries()) {
    const shop = builds.image(id, { first });
    const shared = sharedNode({ data, machines: { shop }, logger() {} });
    t.after(() => shared.close());
    assert.equal(await new Deployed(await shared.open(), shop, []).call('add'), [1, 110][at]);
  }
});

test('serve --watch switches its data to each new build and migration', async (t) => {
  const project = new Project(t, tables);
  const data = `${temporaryDirectory(t)}/data`;
  const added = async (name: string): Promise<string> => {
    const [listen, http = ''] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const flags = { machines: project.copy().path('shop.ts'), data, listen, http, watch: true };
    const server = await openServer(readServeOptions({ flags, environment: {} }), () => {});
    try {
      await until(async () => {
        const { versions = [], nodes = [] } =
          (await server.node.upgradeStatus()).machines?.[0] ?? {};
        return versions[0]?.version === nodes[0]?.newestVersion;
      }, 20);
      succeeded(await runCommand(['call', 'shop', 'add', `"${name}"`, '--url', http]));
      return succeeded(
        await runCommand(['sql', 'shop', 'SELECT * FROM users', '--format', 'csv', '--url', http]),
      );
    } finally {
      await server.close();
    }
  };
  await project.freeze('--migrations', '@/sql');
  await added('ada');
  project.edit('shop.ts', 'Rome', 'Oslo');
  await project.freeze();
  await added('bob');
  project.write('sql/0001_likes.sql', 'ALTER TABLE users ADD COLUMN likes integer DEFAULT 7;');
  await project.freeze();
  await added('cy');
  project.edit('shop.ts', 'Oslo', 'Lima');
  const rows = (await added('di')).replaceAll('"', '').trim().split(/\r?\n/).slice(1);
  assert.deepEqual(rows, ['ada,Rome,7', 'bob,Oslo,7', 'cy,Oslo,7', 'di,Lima,7']);
  assert.ok(!existsSync(`${data}.1`));
});
