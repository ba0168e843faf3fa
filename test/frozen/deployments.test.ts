// Services with frozen versions on nodes: the deployments that teams make, and their mistakes.
// Slow: every case runs esbuild, and only nodes in real time run frozen code.

import assert from 'node:assert/strict';
import { rmSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { pathToFileURL } from 'node:url';
import type { KommanderNode, StartOptions } from '../../src/index.ts';
import type { ObservedEvent } from '../../src/ports/observer.ts';
import { readServeOptions } from '../../src/server/options/serve.ts';
import { openServer } from '../../src/server/serve/serve.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { type AnyService, counter, importOf, Project, releasedProject, tables } from './project.ts';

/** The copy of the package that the projects import. */
const built: string = 'kommander';
const { openNode } = (await import(built)) as typeof import('../../src/index.ts');
const { checkDeployment, testCluster } = (await import(
  `${built}/testing`
)) as typeof import('../../src/testing/index.ts');

const withSql = ['--migrations', '@/sql'];
const patient = { timeoutMs: 50_000 };

function call(node: KommanderNode, service: AnyService, name: string, input?: unknown) {
  const methods = node.service(service) as never as Record<string, (...all: unknown[]) => unknown>;
  return Promise.resolve(methods[name]?.(input, patient));
}

/** Waits until the only service has this version, and its replicas need no earlier one. */
function reached(node: KommanderNode, version: number): Promise<void> {
  return until(
    async () => (await node.upgradeStatus()).machines?.[0]?.neededVersion === version,
    20,
  );
}

/** Starts the project's service on the same directory each time, for as long as `use` takes. */
function starter(t: TestContext, options: Partial<StartOptions>) {
  const data = temporaryDirectory(t);
  return async <Result>(
    project: Project,
    use: (node: KommanderNode, shop: AnyService, warnings: string[]) => Promise<Result>,
  ): Promise<Result> => {
    const { shop } = await project.deployed();
    const warnings: string[] = [];
    const logger: StartOptions['logger'] = ({ level, name }) => {
      if (level === 'warn') warnings.push(name);
    };
    const node = await openNode({ data, machines: { shop }, logger, tickMs: 10, ...options });
    try {
      return await use(node, shop, warnings);
    } finally {
      await node.close();
    }
  };
}

/** A node cannot notice the edits of a compiled application. */
function markAsCompiled(project: Project): void {
  const mark = ['//#', 'sourceMappingURL=shop.js.map'].join(' ');
  project.write('shop.ts', `${project.read('shop.ts')}\n${mark}\n`);
}

const deployedNode = { nodeId: 'a', members: ['a'], listen: '127.0.0.1:0' };
const adding = (version: number) => async (node: KommanderNode, shop: AnyService) => {
  await call(node, shop, 'state').catch(() => {});
  if (version > 1) await reached(node, version);
  return await call(node, shop, 'add', `user ${version}`);
};

for (const worker of [false, true]) {
  test(`a deployed node does not start with an edit until it is frozen or undone${worker ? ', in a worker thread' : ''}`, async (t) => {
    const project = new Project(t, counter);
    await project.freeze();
    const start = starter(t, { ...deployedNode, worker });
    assert.equal(await start(project, adding(1)), 1);
    project.edit('step.ts', '1', '10');
    await assert.rejects(start(project, adding(1)), {
      code: 'INVALID_OPTION',
      message: /without the edits of .*step\.ts, .* Run kommander freeze/,
    });
    project.edit('step.ts', '10', '1');
    assert.equal(await start(project, adding(1)), 2);
    project.edit('step.ts', '1', '200');
    project.edit('shop.ts', 'commands: {', 'commands: { clear: () => 0,');
    await assert.rejects(start(project, adding(2)), /"clear", which is not frozen/);
    await project.freeze();
    assert.equal(await start(project, adding(2)), 202);
  });
}

test('a deployed node starts after edits of comments and formatting, but not with a new migration', async (t) => {
  const project = new Project(t, tables);
  await project.freeze(...withSql);
  project.edit('shop.ts', "from 'kommander';", 'from "kommander"// A comment.');
  project.edit('shop.ts', 'add: (db, name) =>', 'add:(db,name,)=>');
  project.edit('sql/0000_first.sql', 'CREATE TABLE', '-- A comment.\ncreate  table');
  for (const file of ['shop.ts', 'sql/0000_first.sql'])
    project.write(file, project.read(file).replaceAll('\n', '\r\n'));
  const start = starter(t, deployedNode);
  assert.equal(await start(project, adding(1)), 1);
  project.write('sql/0001_age.sql', 'ALTER TABLE users ADD COLUMN age INTEGER;');
  await assert.rejects(start(project, adding(2)), /without the edits of .*0001_age\.sql/);
});

test('a node starts with a formatted bundle of release 0.5.0, and warns of it', async (t) => {
  const project = releasedProject(t);
  project.write('shop.versions/1.mjs', `${project.read('shop.versions/1.mjs')}\n`);
  const warnings = await starter(t, deployedNode)(project, async (_, __, names) => names);
  assert.ok(warnings.includes('edit-not-frozen'));
});

test('files that change after the program has loaded its service do not count', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const { shop } = (await import(pathToFileURL(project.path('shop.ts')).href)) as {
    readonly shop: AnyService;
  };
  project.edit('step.ts', '1', '10');
  const options = { ...deployedNode, data: temporaryDirectory(t), logger() {} };
  await using node = await openNode({ ...options, machines: { shop } });
  assert.equal(await call(node, shop, 'add'), 1);
});

test("a compiler's output is not taken for an edited source, and the frozen code runs", async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  project.edit('shop.ts', '+= step', '+= 10 * step');
  markAsCompiled(project);
  assert.equal(await starter(t, deployedNode)(project, adding(1)), 1);
});

test('a service that is compiled file by file runs beside a copy of its folder', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const file = 'shop.versions/builds.json';
  function compiled(): Project {
    const output = project.copy();
    output.write(file, project.read(file));
    // As a compiler without source maps may write it.
    output.edit('step.ts', '1', '0x1');
    return output;
  }
  const start = starter(t, deployedNode);
  assert.equal(await start(compiled(), adding(1)), 1);
  // Without the place, as in a folder of release 0.12.0, the output looks edited.
  project.write(file, project.read(file).replace(/,"place":"[^"]*"/, ''));
  await assert.rejects(start(compiled(), adding(1)), /Run kommander freeze.*source maps/);
  await project.freeze();
  assert.equal(await start(compiled(), adding(1)), 2);
});

test('a development node fills in a new field of the first build', async (t) => {
  const start = starter(t, {});
  const project = new Project(t, counter);
  const unfrozen = project.copy();
  unfrozen.edit('shop.ts', importOf('versions', 'shop.versions/index.js'), 'const versions = {};');
  assert.equal(await start(unfrozen, adding(1)), 1);
  project.edit('shop.ts', 'total: 0,', 'total: 0, refunds: 0,');
  await project.freeze();
  await start(project, async (node, shop) => {
    assert.deepEqual(await call(node, shop, 'state'), { total: 1, limits: {}, refunds: 0 });
  });
});

test('on a deployed node, a new field needs a build after the first', async (t) => {
  const start = starter(t, deployedNode);
  const project = new Project(t, counter);
  const unfrozen = project.copy();
  unfrozen.edit('shop.ts', importOf('versions', 'shop.versions/index.js'), 'const versions = {};');
  assert.equal(await start(unfrozen, adding(1)), 1);
  const grow = (each: Project): void => each.edit('shop.ts', 'total: 0,', 'total: 0, refunds: 0,');
  const hasty = project.copy();
  grow(hasty);
  await hasty.freeze();
  await assert.rejects(start(hasty, adding(1)), /initial has gained refunds/);
  await project.freeze();
  assert.equal(await start(project, adding(1)), 2);
  grow(project);
  await assert.rejects(start(project, adding(1)), /initial has gained refunds|are not frozen/);
  await project.freeze();
  await start(project, async (node, shop) => {
    await adding(2)(node, shop);
    assert.deepEqual(await call(node, shop, 'state'), { total: 3, limits: {}, refunds: 0 });
  });
});

test('a first build that was refused for its field may follow a later build', async (t) => {
  const start = starter(t, deployedNode);
  const project = new Project(t, counter);
  const unfrozen = project.copy();
  unfrozen.edit('shop.ts', importOf('versions', 'shop.versions/index.js'), 'const versions = {};');
  await start(unfrozen, adding(1));
  const [former, grown] = ['total: 0,', 'total: 0, refunds: 0,'];
  project.edit('shop.ts', former, grown);
  await project.freeze();
  await assert.rejects(start(project, adding(1)), /initial has gained refunds/);
  project.edit('shop.ts', grown, former);
  await project.freeze();
  assert.equal(await start(project, adding(2)), 2);
  project.edit('shop.ts', former, grown);
  await project.freeze();
  await start(project, async (node, shop) => {
    await adding(3)(node, shop);
    assert.deepEqual(await call(node, shop, 'state'), { total: 3, limits: {}, refunds: 0 });
  });
});

test('calls and messages pass the frozen schemas, but authorize is that of the source', async (t) => {
  const project = new Project(t, {
    'shop.ts': `import { command, defineMachine } from 'kommander';
      ${importOf('versions', 'shop.versions/index.js')}
      const input = { '~standard': { version: 1, vendor: 'test', validate: () => ({ value: 'frozen' }) } };
      export const shop = defineMachine({
        ...versions, name: 'shop', initial: () => ({ seen: [] }), authorize: () => true,
        commands: {
          note: command({ input, public: true }, (state, text) => { state.seen.push(text); }),
        },
        queries: { seen: (state) => state.seen },
      });
      export const sender = defineMachine({
        name: 'sender', initial: () => ({}),
        commands: { relay(state, _, context) { context.send(shop.commands.note, ''); } },
      });`,
  });
  await project.freeze();
  project.edit('shop.ts', "'frozen'", "'edited'");
  project.edit('shop.ts', '() => true', '() => false');
  markAsCompiled(project);
  const machines = await project.deployed<'shop' | 'sender'>();
  const options = { data: temporaryDirectory(t), http: { listen: '127.0.0.1:0' }, logger() {} };
  await using node = await openNode({ ...deployedNode, ...options, machines });
  await call(node, machines.shop, 'note', '');
  await call(node, machines.sender, 'relay');
  const seen = async () => (await call(node, machines.shop, 'seen')) as string[];
  await until(async () => (await seen()).length === 2);
  assert.deepEqual(await seen(), ['frozen', 'frozen']);
  const request = { method: 'POST', body: '""' };
  assert.equal((await fetch(`${node.http?.url}/v1/services/shop/note`, request)).status, 403);
});

test('a development node and a test cluster run the source, but a node with a backup does not', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  project.edit('step.ts', '1', '7');
  assert.equal(await starter(t, {})(project, adding(1)), 7);
  assert.ok(
    await starter(t, {})(project, async (_, __, names) => names.includes('edit-not-frozen')),
  );
  const withBackup = starter(t, { backup: { to: temporaryDirectory(t) } });
  await assert.rejects(withBackup(project, adding(1)), /they are not frozen/);
  const { shop } = await project.deployed();
  await using cluster = await testCluster({ nodes: 1, machines: { shop } });
  assert.equal(await call(cluster.node(), shop, 'add'), 7);
});

test('kommander serve runs the source only with --watch', async (t) => {
  const project = new Project(t, counter);
  project.edit(
    'shop.ts',
    'add: (state) => (state.total += step)',
    'add: command({ public: true }, () => step)',
  );
  await project.freeze();
  project.edit('step.ts', '1', '7');
  markAsCompiled(project);
  for (const watch of [false, true]) {
    const [listen, http] = (await freePorts(2)).map((port) => `127.0.0.1:${port}`);
    const flags = { machines: project.path('shop.ts'), wal: 'memory', listen, http, watch };
    const server = await openServer(readServeOptions({ flags, environment: {} }), () => {});
    t.after(() => server.close());
    const answer = await fetch(`http://${http}/v1/services/shop/add`, { method: 'POST' });
    assert.equal(await answer.json(), watch ? 7 : 1);
  }
});

for (const [kind, files, flags, file, texts] of [
  ['memory', counter, [], 'step.ts', ['1', '2', '3']],
  ['SQLite', tables, withSql, 'shop.ts', ['Rome', 'Oslo', 'Lima']],
] as const) {
  for (const worker of [false, true])
    test(`a state in ${kind} takes another branch and an old commit${worker ? ', in a worker thread' : ''}`, async (t) => {
      const start = starter(t, { ...deployedNode, worker });
      const old = new Project(t, files);
      await old.freeze(...flags);
      const [main, branch] = [old.copy(), old.copy()];
      main.edit(file, texts[0], texts[1]);
      branch.edit(file, texts[0], texts[2]);
      for (const each of [main, branch]) await each.freeze();
      for (const [at, project] of [old, main, branch, old].entries())
        await start(project, adding(at + 1));
      const asked = kind === 'memory' ? (['state'] as const) : (['rows', 'users'] as const);
      const found = await start(old, (node, shop) => call(node, shop, asked[0], asked[1]));
      const cities = ['Rome', 'Oslo', 'Lima', 'Rome'].map((city) => ({ city }));
      assert.partialDeepStrictEqual(found, kind === 'memory' ? { total: 1 + 2 + 3 + 1 } : cities);
    });
}

test('the stack of a bug names the line of the source', async (t) => {
  const project = new Project(t, counter);
  project.write(
    'step.ts',
    '\n// A comment.\nexport function step(): number {\n  return null.step;\n}',
  );
  project.edit('shop.ts', '+= step', '+= step()');
  project.edit('shop.ts', '(state) => state }', '() => step() }');
  await project.freeze();
  project.edit('step.ts', '// A comment.', '// A longer\n// comment.');
  await project.freeze();
  const stacks: unknown[] = [];
  const logger: StartOptions['logger'] = ({ fields }) =>
    stacks.push((fields?.error as Error | undefined)?.stack);
  const { shop } = await project.deployed();
  const data = temporaryDirectory(t);
  await using node = await openNode({ ...deployedNode, data, machines: { shop }, logger });
  for (const name of ['add', 'state']) await assert.rejects(call(node, shop, name));
  const located = stacks.filter((stack) =>
    /at step \(step\.ts:5\)\n.*shop\.ts:[78]/.test(String(stack)),
  );
  assert.equal(located.length, 2, stacks.join('\n'));
});

test('several builds are skipped, with each migration run once, and old ones can go', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  const start = starter(t, { ...deployedNode, http: { listen: '127.0.0.1:0' } });
  await start(project, adding(1));
  const migrate = 'migrate(state) { state.total *= 100; },';
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  await project.freeze();
  project.edit('shop.ts', migrate, '');
  project.edit('shop.ts', 'limits: {}', 'limits: { daily: 5 }, refunds: 0');
  await project.freeze();
  project.edit('shop.ts', '...versions,', '...versions, migrate(state) { state.refunds += 3; },');
  await project.freeze();
  const expected = { total: 101, limits: { daily: 5 }, refunds: 3 };
  await start(project, async (node, shop) => {
    await adding(2)(node, shop);
    assert.deepEqual(await call(node, shop, 'state'), expected);
    await project.freeze('--prune', '--url', `${node.http?.url}`);
    assert.partialDeepStrictEqual(project.builds().head, { earlier: [] });
    assert.equal(project.builds().head.first, undefined);
  });
  assert.deepEqual(await start(project, (node, shop) => call(node, shop, 'state')), expected);
});

/** As drizzle-kit rebuilds a table. With foreign keys on, it would delete all posts. */
const rebuild = `PRAGMA foreign_keys=OFF;--> statement-breakpoint
CREATE TABLE \`__new_users\` (\`name\` text PRIMARY KEY NOT NULL, \`city\` text NOT NULL);
--> statement-breakpoint
INSERT INTO \`__new_users\`("name", "city") SELECT "name", "city" FROM \`users\`;--> statement-breakpoint
DROP TABLE \`users\`;--> statement-breakpoint
ALTER TABLE \`__new_users\` RENAME TO \`users\`;--> statement-breakpoint
PRAGMA foreign_keys=ON;`;

test('a folder of migrations gives a new cluster the same rows as an old one, also after a merge', async (t) => {
  const project = new Project(t, tables);
  await project.freeze(...withSql);
  const first = await project.deployed();
  project.write(
    'sql/0002_seed.sql',
    "INSERT INTO users VALUES ('ada', 'Bath'); INSERT INTO posts VALUES ('ada')",
  );
  project.write('sql/0003_rebuild.sql', rebuild);
  await project.freeze();
  project.write('sql/0001_merged.sql', "UPDATE users SET city = city || '!'");
  const migrate = `migrate(db) { db.run("UPDATE users SET city = city || '?'"); },`;
  await project.freeze();
  const third = await project.deployed();
  project.write('sql/0004_more.sql', "UPDATE users SET city = city || '.'");
  project.edit('shop.ts', '...versions,', `...versions, ${migrate}`);
  await project.freeze();
  const fourth = await project.deployed();

  await using fresh = await testCluster({ nodes: 1, machines: third });
  await using grown = await testCluster({ nodes: 1, machines: first });
  await call(grown.node(), first.shop, 'add', 'bob');
  await grown.restart('a', { machines: fourth });
  await grown.advance(10_000);
  assert.deepEqual(await call(fresh.node(), third.shop, 'rows', 'users'), [
    { name: 'ada', city: 'Bath!' },
  ]);
  assert.deepEqual(await call(fresh.node(), third.shop, 'rows', 'posts'), [{ author: 'ada' }]);
  assert.deepEqual(await call(grown.node(), fourth.shop, 'rows', 'posts'), [{ author: 'ada' }]);
  assert.deepEqual(await call(grown.node(), fourth.shop, 'rows', 'users'), [
    { name: 'bob', city: 'Rome!.?' },
    { name: 'ada', city: 'Bath!.?' },
  ]);
});

test('a migration that fails on the real rows is replaced', async (t) => {
  const project = new Project(t, tables);
  await project.freeze(...withSql);
  const first = await project.deployed();
  const advice = new Map<string, unknown>();
  const logger = ({ name, fields }: ObservedEvent): void => void advice.set(name, fields.advice);
  await using cluster = await testCluster({ nodes: 1, machines: first, logger });
  for (const name of ['ada', 'bob']) await call(cluster.node(), first.shop, 'add', name);
  project.write('sql/0001_city.sql', 'CREATE UNIQUE INDEX by_city ON users (city)');
  await project.freeze();
  await cluster.restart('a', { machines: await project.deployed() });
  await cluster.advance(10_000);
  const statusNow = async () => (await cluster.node().upgradeStatus()).machines?.[0];
  assert.equal((await statusNow())?.heldBackBy[0]?.reason, 'migration');
  assert.match(String(advice.get('migration-failed')), /earlier build.*freeze FILE --replace/);

  project.edit('sql/0001_city.sql', 'UNIQUE ', '');
  await project.freeze('--replace', '0001_city.sql');
  await cluster.restart('a', { machines: await project.deployed() });
  await cluster.advance(10_000);
  assert.equal((await statusNow())?.versions[0]?.version, 2);
});

test('versions by hand become the first frozen one, with a codec that all share', async (t) => {
  const byHand = `import { defineMachine } from 'kommander';
    const resultCodec = {
      encode: (value) => Buffer.from(JSON.stringify(value)),
      decode: (bytes) => JSON.parse(Buffer.from(bytes).toString()),
    };
    const initial = () => ({ total: 0 });
    const first = defineMachine({ initial, resultCodec, commands: { add: (state) => (state.total += 1) } });
    export const shop = defineMachine({
      version: 2, previous: first, migrate(state) { state.total *= 10; },
      initial, resultCodec, commands: { add: (state) => (state.total += 2) },
    });`;
  const start = starter(t, deployedNode);
  await start(
    new Project(t, { 'shop.ts': `${byHand.split('export')[0]} export { first as shop };` }),
    adding(1),
  );
  const project = new Project(t, {
    'shop.ts': `${importOf('versions', 'shop.versions/index.mjs')}${byHand}`,
  });
  project.edit('shop.ts', 'version: 2', '...versions, version: 2');
  await project.freeze();
  project.edit(
    'shop.ts',
    'version: 2, previous: first, migrate(state) { state.total *= 10; },',
    '',
  );
  project.edit('shop.ts', '+= 2', '+= 3');
  await project.freeze();
  assert.equal(await start(project, adding(3)), 13);
});

test('services of one module send each other messages, and a migration of one leaves the other as it is', async (t) => {
  const project = new Project(t, {
    'sql/0.sql': 'CREATE TABLE orders (id TEXT PRIMARY KEY, state TEXT)',
    'shop.ts': `import { command, defineMachine, query } from 'kommander';
      import { sqlite } from 'kommander/sqlite';
      ${importOf('schema, versions', 'shop.versions/index.js')}
      ${importOf('versions as bankVersions', 'bank.versions/index.js')}
      export const shop = defineMachine({
        ...versions, name: 'shop', initial: sqlite({ schema, keys: { orders: 'id' } }),
        commands: {
          order: command({ key: String }, (db, id, context) => { context.send(bank.commands.pay, id); }),
          paid: command({ key: String }, (db, id) => { db.run("INSERT INTO orders (id, state) VALUES (?, 'paid')", id); }),
        },
        queries: { state: query({ key: String }, (db, id) => db.get('SELECT state FROM orders WHERE id = ?', id)?.state) },
      });
      export const bank = defineMachine({
        ...bankVersions, name: 'bank', initial: () => ({}),
        commands: { pay(state, id, context) { context.send(shop.commands.paid, id); } },
      });`,
  });
  await project.refuses(/begin it with one of bank=, shop=/, ...withSql);
  await project.freeze('--migrations', 'shop=@/sql');
  project.write('sql/1.sql', 'ALTER TABLE orders ADD note TEXT');
  assert.match(await project.freeze(), /^bank stays at build \w+\nshop is frozen as build/);
  await project.freeze('--check');
  rmSync(project.path('sql'), { recursive: true });

  const machines = await project.deployed<'shop' | 'bank'>();
  await using node = await openNode({
    ...deployedNode,
    data: temporaryDirectory(t),
    machines,
    logger() {},
  });
  await call(node, machines.shop, 'order', 'o1');
  await until(async () => (await call(node, machines.shop, 'state', 'o1')) === 'paid');
});

test('one partition without keys becomes several with keys, and keeps its rows', async (t) => {
  const project = new Project(t, tables);
  await project.freeze(...withSql);
  const first = await project.deployed();
  await using cluster = await testCluster({ machines: first });
  const names = Array.from({ length: 20 }, (_, at) => `user ${at}`);
  await Promise.all(names.map((name) => call(cluster.node(), first.shop, 'add', name)));
  await assert.rejects(cluster.node().splitPartition(first.shop));

  const keys = "initial: sqlite({ schema, keys: { users: 'name', posts: 'author' } }),";
  project.edit(
    'shop.ts',
    '{ versions }',
    "{ sqlite } from 'kommander/sqlite'; import { schema, versions }",
  );
  project.edit('shop.ts', '...versions,', `...versions, ${keys}`);
  await project.refuses(/"add" without a key/);
  project.edit('shop.ts', 'add: (db', 'add: command({ key: String }, (db');
  project.edit('shop.ts', '.changes,', '.changes),');
  project.edit('shop.ts', 'rows: (db', 'rows: query({ combine: (parts) => parts }, (db');
  project.edit('shop.ts', '({ ...row }))', 'row.name))');
  await project.freeze();
  const second = await project.deployed();
  for (const id of cluster.nodeIds) await cluster.restart(id, { machines: second });
  await cluster.advance(10_000);
  await cluster.node().splitPartition(second.shop);

  const parts = (await call(cluster.node(), second.shop, 'rows', 'users')) as string[][];
  assert.deepEqual(
    parts.map(({ length }) => length > 0),
    [true, true],
  );
  assert.deepEqual(parts.flat().sort(), names.toSorted());
  for (const name of names)
    await assert.rejects(call(cluster.node(), second.shop, 'add', name), /UNIQUE/);
  await cluster.node().mergePartitions(second.shop);
  assert.equal(await call(cluster.node(), second.shop, 'add', 'ada'), 1);
});

test('checkDeployment takes the build before the current one', async (t) => {
  const project = new Project(t, counter);
  await project.freeze();
  project.edit('step.ts', '1', '2');
  project.write('shop.ts', `${project.read('shop.ts')} export const deployed = versions.previous;`);
  await project.freeze();
  const { shop, deployed } = await project.deployed<'shop' | 'deployed'>();
  const load = (node: KommanderNode, machine: object) => call(node, machine as AnyService, 'add');
  await checkDeployment({ from: deployed, to: shop, load });
});
