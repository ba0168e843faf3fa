// Deployments of builds on a cluster: which can follow which, and what becomes of the calls, timers
// and messages that are under way.
// Slow: every case restarts a cluster several times.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { BuildMigration } from '../../src/frozen/builds/format.ts';
import { type CommandContext, command, defineMachine } from '../../src/index.ts';
import { keptBuildsKey } from '../../src/node/shared/frozen-machines.ts';
import { testCluster } from '../../src/testing/index.ts';
import { type AnyService, code, file, TestBuilds } from '../support/builds.ts';
import { loseAppends } from '../support/lost-appends.ts';
import { namedCluster } from '../support/named-cluster.ts';
import { counting, items, Shop, stamping, withTables } from './shop.ts';

test('a cluster goes back over an added column and table, and forward without running them again', async () => {
  const builds = new TestBuilds();
  const old = withTables(builds, 'old');
  const added = file(
    '2.sql',
    'ALTER TABLE items ADD note; CREATE TABLE notes (id TEXT); UPDATE items SET price = price * 10',
  );
  const next = withTables(builds, 'next', added);
  await using shop = await Shop.open(builds.image(old));
  await shop.at().add?.('x');
  await shop.deploy(builds.image(next));
  await shop.deploy(builds.image(old));
  assert.equal(await shop.at().add?.('y'), 'old');
  await shop.cluster.node().splitPartition(1 + 1);
  await shop.deploy(builds.image(next));
  assert.deepEqual(await shop.status(), { versions: [4], why: '' });
  assert.deepEqual(await shop.at('b').get?.('x'), { id: 'x', price: 10, note: null });
  assert.deepEqual(await shop.at('c').get?.('y'), { id: 'y', price: 1, note: null });
  assert.equal((await shop.cluster.node().verify()).outcome, 'equal');
});

test('the migrations of two branches run in the order in which they are deployed', async () => {
  const builds = new TestBuilds();
  const [left, right] = ['left', 'right'].map((name) =>
    file(name, `ALTER TABLE items ADD ${name}s`),
  );
  const first = withTables(builds, 'right', right as never);
  await using shop = await Shop.open(builds.image(first, { first }), { nodes: 1 });
  await shop.at().add?.('x');
  const merged = withTables(builds, 'merged', left as never, right as never);
  await shop.deploy(builds.image(merged, { first }));
  assert.deepEqual(Object.keys((await shop.at().get?.('x')) as object), [
    'id',
    'price',
    'rights',
    'lefts',
  ]);
});

const rebuilt = `CREATE TABLE new (id TEXT PRIMARY KEY, price INT, tax INT NOT NULL);
  DROP TABLE items; ALTER TABLE new RENAME TO items`;
for (const [what, migration, reason] of [
  ['a removed column', 'ALTER TABLE items DROP price', /needs the column items\.price/],
  ['a required column', rebuilt, /cannot insert a row without the column items\.tax/],
  ['a file that says so', '-- kommander: irreversible\nSELECT 1', /lacks the migration 2\.sql/],
  ['more SQL than the cluster keeps', `SELECT '${'x'.repeat(262_144)}'`, /can keep 262144/],
] as const)
  test(`a rollback over ${what} is refused at the first node, and the others go on`, async () => {
    const builds = new TestBuilds();
    const next = builds.image(withTables(builds, 'next', file('2.sql', migration)));
    await using shop = await Shop.open(next);
    await shop.at().get?.('x');
    const old = builds.image(withTables(builds, 'old'));
    await assert.rejects(shop.restart('c', old), { code: 'INVALID_OPTION', message: reason });
    assert.deepEqual(await shop.at().get?.('x'), {});
    await shop.restart('c', next);
  });

test('a build is refused if it lacks an option or the names of columns', async () => {
  const builds = new TestBuilds();
  const added = file('2.sql', 'ALTER TABLE items ADD note');
  await using shop = await Shop.open(builds.image(withTables(builds, 'next', added)), { nodes: 1 });
  await shop.at().add?.('x');
  const commands = { add: () => 0 };
  const unkeyed = builds.add('unkeyed', { commands }, [items, added]);
  const source = "db.run('INSERT OR IGNORE INTO `items`\\n  VALUES (?, 1)')";
  const positional = builds.add('positional', { commands }, [items], source);
  for (const [id, reason] of [
    [unkeyed, /lacks the option keys/],
    [positional, /inserts into items without naming the columns, which are now id,price,note/],
  ] as const)
    await assert.rejects(shop.restart('a', builds.image(id)), reason);
});

test('a backported file runs once, even if its former name now belongs to another file', async () => {
  const builds = new TestBuilds();
  const times = file('2.sql', 'UPDATE items SET price = price * 10');
  const note = file('2.sql', 'ALTER TABLE items ADD note');
  const patch = builds.image(withTables(builds, 'patch', times));
  const main = builds.image(withTables(builds, 'main', note, { ...times, name: '3.sql' }));
  await using shop = await Shop.open(builds.image(withTables(builds, 'old')), { nodes: 1 });
  await shop.at().add?.('x');
  for (const image of [patch, main, patch, builds.image(withTables(builds, 'note', note)), main])
    await shop.deploy(image);
  assert.deepEqual(await shop.status(), { versions: [6], why: '' });
  assert.deepEqual(await shop.at().get?.('x'), { id: 'x', price: 10, note: null });
  const twice = withTables(
    builds,
    'twice',
    note,
    ...['3', '4'].map((name) => ({ ...times, name })),
  );
  await shop.deploy(builds.image(twice));
  assert.deepEqual(await shop.at().get?.('x'), { id: 'x', price: 100, note: null });
});

test('a hotfix that would delete a column of the release that was rolled back is refused', async () => {
  const builds = new TestBuilds();
  const next = withTables(builds, 'next', file('2.sql', 'ALTER TABLE items ADD note'));
  await using shop = await Shop.open(builds.image(next), { nodes: 1 });
  await shop.at().add?.('x');
  await shop.deploy(builds.image(withTables(builds, 'old')));
  const hotfix = withTables(builds, 'hotfix', file('fix.sql', rebuilt));
  await assert.rejects(shop.restart('a', builds.image(hotfix)), {
    code: 'INVALID_OPTION',
    message: /fix\.sql would delete the column items\.note with its values/,
  });
});

test('a build with another text of a migration that has run is refused, unless it replaces that', async () => {
  const builds = new TestBuilds();
  const times = (factor: number, replaced?: BuildMigration) =>
    file('2.sql', `UPDATE items SET price = price * ${factor}`, replaced);
  await using shop = await Shop.open(builds.image(withTables(builds, 'old')), { nodes: 1 });
  await shop.at().add?.('x');
  await shop.deploy(builds.image(withTables(builds, 'ten', times(10))));
  const edited = builds.image(withTables(builds, 'edited', times(100)));
  await assert.rejects(shop.restart('a', edited), /has another 2\.sql than the cluster has run/);
  await shop.deploy(builds.image(withTables(builds, 'replacing', times(100, times(10)))));
  assert.deepEqual(await shop.at().get?.('x'), { id: 'x', price: 10 });
});

test('a migration that fails its dry run uses no number, and the old build can return', async () => {
  const builds = new TestBuilds();
  const old = withTables(builds, 'old');
  const failing = file('2.sql', '-- kommander: irreversible\nUPDATE items SET price = json(id)');
  await using shop = await Shop.open(builds.image(old));
  await shop.at().add?.('x');
  await shop.deploy(builds.image(withTables(builds, 'failing', failing)));
  assert.match((await shop.status()).why, /^migration: .* 2\.sql: malformed JSON/);
  assert.equal(await shop.at().add?.('y'), 'old');
  await shop.deploy(builds.image(old));
  assert.deepEqual(await shop.status(), { versions: [1], why: '' });
});

test('a partition in which a migration fails late holds up no rollback, and takes a correction', async () => {
  const builds = new TestBuilds();
  const old = withTables(builds, 'old');
  const failing = file('2.sql', "UPDATE items SET price = json(id) WHERE id LIKE 'bad%'");
  const options = { partitions: 2, nodes: 3 };
  await using shop = await Shop.open(builds.image(old), options);
  const node = shop.cluster.node();
  await shop.at().add?.('good');
  const [, late] = node.partitionMap().partitions.filter(({ machine }) => machine === 'shop');
  const lateId = late?.partitionId ?? assert.fail();
  const image = builds.image(withTables(builds, 'failing', failing));
  // A replica that is down keeps only its own partition from the switch.
  await node.setMembers({ c: 'none' }, { partitions: [lateId - 1] });
  await shop.cluster.stop('c');
  for (const nodeId of ['a', 'b']) await shop.restart(nodeId, image);
  await shop.cluster.advance(3_000);
  const names = Array.from({ length: 20 }, (_, at) => `bad ${at}`);
  const bad = names.find((name) => shop.cluster.node().partitionOf(name, image) === lateId);
  assert.equal(await shop.at().add?.(bad), 'old');
  await shop.deploy(image);
  assert.match((await shop.status()).why, /malformed JSON/);

  await shop.deploy(builds.image(old));
  assert.deepEqual((await shop.status()).versions, [1, 3]);
  const corrected = file('2.sql', 'UPDATE items SET price = 7', failing);
  await shop.deploy(builds.image(withTables(builds, 'corrected', corrected)));
  assert.deepEqual(await shop.status(), { versions: [4], why: '' });
  assert.deepEqual(await shop.at().get?.(bad), { id: bad, price: 7 });
});

test('skipped releases run each migrate once, on the fields that it has expected', async () => {
  const builds = new TestBuilds();
  type State = Record<string, number>;
  const old = builds.add('old', counting('old'));
  const withFee = builds.add('fee', counting('fee', { initial: () => ({ total: 0, fee: 5 }) }));
  const migrate = ({ total = 0, fee }: State) => ({ total: total + Number(fee) });
  const first = code('first', { before: withFee });
  const folded = builds.add('folded', counting('folded', { migrate }), [first]);
  const last = counting('last', {
    initial: () => ({ total: 0, tax: 2 }),
    migrate: (state: State) => void Object.assign(state, { total: 100 * Number(state.total) }),
  });
  const migrations = [{ ...first, build: folded }, code('second', { before: folded })];
  await using shop = await Shop.open(builds.image(old), { nodes: 1 });
  await shop.at().add?.();
  await shop.deploy(builds.image(builds.add('last', last, migrations)));
  await shop.deploy(
    builds.image(
      builds.add('edit', { ...last, name: 'shop' }, [
        migrations[0] as BuildMigration,
        { ...(migrations[1] as BuildMigration), build: builds.add('last', last, migrations) },
      ]),
    ),
  );
  assert.deepEqual(await shop.at().state?.(), { total: 600, tax: 2, by: 'last' });
  await assert.rejects(shop.restart('a', builds.image(old)), /lacks the migration first/);
});

test('until all nodes have one build, each answers with the running one, also with a hold', async () => {
  const builds = new TestBuilds();
  const [old, one, other] = ['old', 'one', 'other'].map((it) => builds.add(it, counting(it))) as [
    string,
    string,
    string,
  ];
  await using shop = await Shop.open(builds.image(old));
  await shop.at().add?.();
  await shop.restart('a', builds.image(one));
  await shop.cluster.advance(1_000);
  assert.match((await shop.status()).why, new RegExp(`^olderCode: "b" has build ${old}, but "a"`));
  await shop.restart('b', builds.image(one));
  await shop.restart('c', builds.image(other));
  await shop.cluster.advance(3_000);
  assert.match((await shop.status()).why, /^otherCode: "c" has build/);
  assert.deepEqual(await shop.at('c').add?.(), [2, 'old', 'old']);
  await assert.rejects(shop.at('c').add?.('not old') as Promise<unknown>, {
    code: 'MACHINE_VERSION',
  });

  await shop.restart('c', builds.image(one), { holdVersions: { shop: 1 } });
  await shop.cluster.advance(3_000);
  assert.match((await shop.status()).why, /^holdVersions: "c"/);
  await shop.restart('c', builds.image(one), { holdVersions: undefined });
  assert.deepEqual(await shop.at('c').add?.('not old'), [3, 'one', 'one']);
});

test('a call that a switch overtakes is made again, and its repetition takes no effect', async () => {
  const builds = new TestBuilds();
  const [old, next] = ['old', 'next'].map((it) => builds.add(it, counting(it))) as [string, string];
  await using shop = await Shop.open(builds.image(old));
  await shop.at().add?.();
  // This node has no replica, so the others switch while it is cut off.
  const { partitionId = 0 } = shop.cluster.node().partitionMap().partitions.at(-1) ?? {};
  await shop.cluster.node().setMembers({ c: 'none' }, { partitions: [partitionId] });
  await shop.restart('c', builds.image(old, { carried: [next] }));
  await shop.at('c').add?.();
  for (const nodeId of ['a', 'b']) await shop.restart(nodeId, builds.image(next));
  shop.cluster.isolate('c');
  const [patient, keyed] = [{ timeoutMs: 20_000 }, { idempotencyKey: 'k', timeoutMs: 20_000 }];
  const calls = Promise.all([
    shop.at('c').add?.(undefined, patient),
    shop.at('c').add?.(undefined, keyed),
  ]) as Promise<unknown[][]>;
  await shop.cluster.advance(3_000);
  shop.cluster.heal();
  const results = await calls;
  assert.deepEqual(
    results.map(([, ...titles]) => titles),
    [
      ['next', 'next'],
      ['next', 'next'],
    ],
  );
  assert.deepEqual(await shop.at('a').add?.(undefined, keyed), results[1]);
  assert.deepEqual(await shop.at('c').state?.(), { total: 4, by: 'next' });
});

test('a subscription begins with the answer of the running build, and an entry runs only in its own', async () => {
  const builds = new TestBuilds();
  const [old, next] = ['old', 'next'].map((it) => builds.image(builds.add(it, counting(it)))) as [
    AnyService,
    AnyService,
  ];
  await using shop = await Shop.open(old);
  await shop.at().add?.();
  await shop.restart('a', next);
  const node = shop.cluster.node('a');
  for await (const item of node.subscribe(next, { from: { query: 'state' } } as never)) {
    assert.partialDeepStrictEqual(item, { state: { answer: { total: 1, by: 'old' } } });
    break;
  }
  const write = () =>
    shop.cluster
      .node('a')
      .partition(next)
      .replicate({ name: 'add' } as never);
  await assert.rejects(write(), { code: 'MACHINE_VERSION' });
  await shop.deploy(next);
  assert.deepEqual(await write(), [2, 'next', 'next']);
});

test('a message waits for the build that has its command, and fails after a rollback', async () => {
  const builds = new TestBuilds();
  const old = builds.add('old', counting('old'));
  const double = (state: { total: number }) => (state.total *= 2);
  const next = builds.add('next', counting('next', { commands: { double } }));
  const send = (_: object, __: unknown, context: CommandContext): void =>
    context.send({ service: 'shop', command: 'double', key: '' } as never, undefined as never);
  const sender = defineMachine({ name: 'sender', initial: () => ({}), commands: { send } });
  await using shop = await Shop.open(builds.image(old), { nodes: 1, others: { sender } });
  const sent = async (): Promise<unknown> => {
    await shop.cluster.node().service(sender).send(undefined);
    await shop.cluster.advance(3_000);
    const state = await shop.at().state?.();
    return (state as { total: number }).total;
  };
  await shop.at().add?.();
  await shop.deploy(builds.image(next), { holdVersions: { shop: 1 } });
  assert.equal(await sent(), 1);
  await shop.deploy(builds.image(next), { holdVersions: undefined });
  assert.equal(await sent(), 4);
  await shop.deploy(builds.image(old));
  assert.equal(await sent(), 4);
  const { findings } = await shop.cluster.node().explain();
  assert.match(JSON.stringify(findings), /messages-failed.*1 kept/);
});

test('a timer whose schema transforms lets the same schema of another build follow', async () => {
  const builds = new TestBuilds();
  const withTimer = (title: string, parsed: string): string => {
    const commands = {
      later: (_: object, __: unknown, context: CommandContext) =>
        context.setTimer('t', { afterMs: 1e9 }, 'fire', 'given'),
      fire: command(stamping(parsed), () => 0),
    };
    return builds.add(title, counting(title, { commands }));
  };
  await using shop = await Shop.open(builds.image(withTimer('old', 'same')), { nodes: 1 });
  await shop.at().later?.();
  await shop.deploy(builds.image(withTimer('next', 'same')));
  await shop.deploy(builds.image(withTimer('last', 'other')));
  const { versions, why } = await shop.status();
  assert.deepEqual(versions, [2]);
  assert.match(why, /would change; .* `kommander upgrade cancel-timers shop fire --force`/);
});

test('a follower that lags in partition 0 gets no entry of a build before its number', async () => {
  const builds = new TestBuilds();
  const oldId = builds.add('old', counting('old'));
  const old = builds.image(oldId);
  const next = builds.image(builds.add('next', counting('next')), { carried: [oldId] });
  await using cluster = await namedCluster({ machines: { shop: old } });
  const calls = cluster.node('a').service(old) as never as { add(): Promise<unknown> };
  await cluster.drive(calls.add());
  for (const nodeId of ['a', 'b']) await cluster.restart(nodeId, { machines: { shop: next } });
  for (const partitionId of [0, 2]) await cluster.makeLeader('a', partitionId);
  await cluster.converge(2);
  const lastIndex = () => cluster.node('c').status().partitions.at(-1)?.lastIndex;
  const before = lastIndex();
  loseAppends(cluster, ({ to, partitionId }) => to === 'c' && partitionId === 0);
  await cluster.restart('c', { machines: { shop: next } });
  await cluster.until(() => lastIndex() !== before, 'c gets the entry of the switch');
  assert.equal(cluster.seat('c').layers?.replicas.cluster.map.builds?.numberedCount, 2);
});

test('a new node gets no replica until its image carries the running build', async () => {
  const builds = new TestBuilds();
  const [old, next] = ['old', 'next'].map((it) => builds.add(it, counting(it))) as [string, string];
  await using shop = await Shop.open(builds.image(old), { nodes: 1 });
  await shop.at().add?.();
  await shop.cluster.start('b', { machines: { shop: builds.image(next) } });
  await shop.cluster.advance(1_000);
  const hasReplica = (): boolean =>
    shop.cluster
      .node('b')
      .status()
      .partitions.some((it) => it.machineVersion === 1);
  assert.equal(hasReplica(), false);
  const { findings } = await shop.cluster.node('a').explain();
  assert.match(JSON.stringify(findings), new RegExp(`--keep ${old}`));
  await shop.restart('b', builds.image(next, { carried: [old] }));
  await shop.cluster.advance(5_000);
  assert.equal(hasReplica(), true);
  // The node has kept what it has taken from that image.
  await shop.restart('b', builds.image(next));
  assert.deepEqual(await shop.at('b').add?.(), [2, 'old', 'old']);
});

test('a folder that calls every build its first does not change the code of a version', async () => {
  const builds = new TestBuilds();
  const [old, next] = ['old', 'next'].map((it) => builds.add(it, counting(it))) as [string, string];
  const unfrozen = defineMachine(counting('old') as never) as object as AnyService;
  await using shop = await Shop.open(unfrozen);
  await shop.at().add?.();
  await shop.restart('a', builds.image(old, { first: old }));
  await shop.cluster.advance(3_000);
  await shop.restart('a', builds.image(next, { first: next }));
  assert.deepEqual(await shop.at().add?.(), [2, 'old', 'old']);
  assert.equal((await shop.cluster.node().verify()).outcome, 'equal');
});

test('a node loads only the builds that it runs, and deletes those that it no longer needs', async () => {
  const builds = new TestBuilds();
  const kept = new Map<string, string>();
  const ids = Array.from({ length: 12 }, (_, at) => builds.add(`${at}`, counting(`${at}`)));
  const [first = '', ...later] = ids;
  await using shop = await Shop.open(builds.image(first), { nodes: 1, [keptBuildsKey]: kept });
  await shop.at().add?.();
  for (const id of later) await shop.deploy(builds.image(id));
  assert.deepEqual(
    [...kept.keys()].map((key) => key.slice(-16)),
    ids.slice(-6),
  );
  builds.loaded.length = 0;
  await shop.deploy(builds.image(ids.at(-1) ?? '', { carried: ids.slice(0, -1), first }));
  assert.deepEqual(await shop.at().add?.(), [2, '11', '11']);
  assert.deepEqual(builds.loaded, ids.slice(-1));
});

test('a node that cannot store its build does not offer it, and a damaged build is not run', async () => {
  const builds = new TestBuilds();
  const [old, next] = ['old', 'next'].map((it) => builds.add(it, counting(it))) as [string, string];
  const kept = new Map<string, string>();
  await using shop = await Shop.open(builds.image(old), { nodes: 1, [keptBuildsKey]: kept });
  await shop.at().add?.();
  kept.set = () => assert.fail('no space');
  kept.delete = () => false;
  await shop.deploy(builds.image(next));
  assert.match((await shop.status()).why, /"a" cannot store its build: no space/);
  Reflect.deleteProperty(kept, 'set');
  await shop.cluster.advance(3_000);
  assert.deepEqual(await shop.at().add?.(), [2, 'next', 'next']);

  for (const [key, text] of kept) kept.set(key, text.replace('module.exports', ' module.exports'));
  await assert.rejects(shop.restart('a', builds.image(old)), new RegExp(`--keep ${next}`));
});

test('one function of the options cannot give two frozen services', async () => {
  const builds = new TestBuilds();
  const images = ['one', 'other'].map((it) => builds.image(builds.add(it, counting(it))));
  const stateMachine = (id: number) => (images[id - 1] as AnyService)(id);
  await assert.rejects(
    testCluster({ nodes: 1, partitions: 2, stateMachine }),
    /different frozen services/,
  );
});
