// What an operator sees of builds, and the commands that resolve what blocks a switch.
// Slow: its nodes have directories and ports, and restart in real time.

import assert from 'node:assert/strict';
import { mkdirSync, rmSync, writeFileSync } from 'node:fs';
import { test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { code, TestBuilds } from '../support/builds.ts';
import { runCommand } from '../support/command-line.ts';
import { adding, hostsFor, refused, reminding, succeeded } from '../support/deployed-builds.ts';
import { until } from '../support/until.ts';
import { counter, Project } from './project.ts';

for (const worker of [false, true]) {
  const name = 'cancel-timers lets a rollback pass timers that are still being set';
  test(`${name}${worker ? ', in a worker thread' : ''}`, async (t) => {
    const builds = new TestBuilds();
    const old = builds.add('old', adding(1, { name: 'shop' }));
    const next = builds.add('next', adding(10, { name: 'shop', commands: reminding }));
    // This build has `order`, and so its callers go on setting timers until the switch.
    const back = builds.add('back', adding(100, { name: 'shop', commands: { order: () => {} } }));
    const hosts = await hostsFor(t, ['a', 'b']);
    const start = (nodeId: string, id: string) => hosts.start(nodeId, builds.image(id), { worker });
    let [a] = await Promise.all([start('a', next), start('b', next)]);
    await a.call('order', 'first');
    const cancel = (...words: string[]) => a.kommander('upgrade', 'cancel-timers', ...words);
    refused(
      await cancel('shop', 'remind', '--force'),
      /no partition of "shop" waits .*REQUEST_REFUSED/s,
    );

    a = await start('a', back);
    await start('b', old);
    await a.finding('version-held-back', /deploy one build/);
    refused(await cancel('shop', 'remind'), new RegExp(`"b" has ${old}; deploy one build`));
    await hosts.stop('b');
    refused(await cancel('shop', 'remind'), /the build of a member is not known: "b"/);

    await start('b', back);
    let isOrdering = true;
    const ordering = (async () => {
      for (let count = 0; isOrdering; count++) await a.call('order', `later ${count}`);
    })();
    try {
      const { nextStep } = await a.finding('version-held-back', /cancel-timers shop remind/);
      assert.match(nextStep, /kommander upgrade cancel-timers shop COMMAND/);
      refused(await cancel('shop', 'add'), /has the command "add" too.*--force/s);
      refused(await cancel('shop', 'remnid'), /no command "remnid"; it has add, order, remind/);
      refused(await cancel('shop', 'x'.repeat(257)), /must be the name of a command/);
      refused(await cancel('shoe', 'remind'), /no service "shoe"; it has shop.*INVALID_ARGUMENT/s);
      const said = succeeded(await cancel('shop', 'remind'));
      assert.match(
        said,
        new RegExp(`build ${back} cancels all timers of remind.*cannot be undone`, 's'),
      );
      await a.reached(2);
    } finally {
      isOrdering = false;
      await ordering;
    }
    assert.equal(await a.call('add'), 100);
    await until(async () => (await a.node.overview()).services?.[0]?.timers.count === 0, 20);
  });
}

test('cancel-timers serves a service without a name, and refuses one without builds', async (t) => {
  const builds = new TestBuilds();
  const next = builds.image(builds.add('next', adding(10, { commands: reminding })));
  const old = builds.image(builds.add('old', adding(1)));
  const byHand = defineMachine({ initial: () => ({}), commands: { remind() {} } });
  const hosts = await hostsFor(t, ['a']);
  await (await hosts.start('a', next, { machines: { shop: next, byHand } })).call('order', 'x');
  const a = await hosts.start('a', old, { machines: { shop: old, byHand } });
  assert.match((await a.finding('version-held-back', /remind/)).nextStep, /cancel-timers shop /);
  refused(await a.kommander('upgrade', 'cancel-timers', 'byHand', 'remind'), /has no builds/);
  assert.match(
    succeeded(await a.kommander('upgrade', 'cancel-timers', 'shop', 'remind')),
    /of shop/,
  );
  await until(
    async () => (await a.node.explain()).findings.every((it) => it.cause !== 'version-held-back'),
    20,
  );
  assert.equal(await a.call('add'), 1);
});

test('the status, the overview and the findings name builds and next steps', async (t) => {
  const builds = new TestBuilds();
  const old = builds.add('old', adding(1));
  const migrate = (): never => assert.fail('no way');
  const next = builds.add('next', adding(10, { migrate }), [code('migrate')]);
  const hosts = await hostsFor(t, ['a', 'b', 'c']);
  const [a] = await Promise.all(['a', 'b', 'c'].map((id) => hosts.start(id, builds.image(old))));
  await a?.call('add');
  const b = await hosts.start('b', builds.image(next));
  const rolling = await b.finding('version-held-back', /"a" has build.*"c" has build/);
  assert.match(rolling.summary, new RegExp(`cannot switch to build ${next} yet`));
  assert.match(rolling.nextStep, /^Deploy one build on all nodes/);
  const status = succeeded(await b.kommander('upgrade', 'status'));
  const line = `in version 1 (build ${old}); a has build ${old}, b has build ${next}, c has build ${old}`;
  assert.ok(status.includes(line), status);
  assert.doesNotMatch(status, /delete|keep the code|previous/);
  assert.deepEqual((await b.node.overview()).services?.[0]?.builds, [
    { build: old, isRunning: true, nodeIds: ['a', 'c'] },
    { build: next, isRunning: false, nodeIds: ['b'] },
  ]);

  await hosts.stop('c');
  assert.match((await b.finding('version-held-back', /"c" is down/)).nextStep, /members remove c/);
  for (const nodeId of ['c', 'a']) await hosts.start(nodeId, builds.image(next));
  const { nextStep } = await b.finding('version-held-back', /no way/);
  assert.match(nextStep, /kommander sql .*--write.*--replace MIGRATION/);
});

for (const [what, reason, evidence] of [
  ['lacks the running build', /shop runs build \w+, which this node lacks/, /--keep \w{16}/],
  ['does not fit the state', /shop has a build that cannot work/, /lacks the migration cents/],
] as const) {
  test(`a joining node that ${what} is not ready, and says why`, async (t) => {
    const builds = new TestBuilds();
    const migrations = what === 'lacks the running build' ? [] : [code('cents')];
    const running = builds.add('running', adding(1, { migrate() {} }), migrations);
    const other = builds.add('other', adding(10));
    const hosts = await hostsFor(t, ['a', 'b', 'c'], { joining: ['d'] });
    // Without a replica, no stopped partition would give the node away.
    const options = { replicationFactor: 3 };
    const image = builds.image(running);
    const [a] = await Promise.all(['a', 'b', 'c'].map((id) => hosts.start(id, image, options)));
    await a?.call('add');
    const d = await hosts.start('d', builds.image(other), options);
    await until(async () => reason.test((await d.unreadiness()) ?? ''), 20);
    assert.equal((await a?.finding('build-refused', evidence))?.nodeId, 'd');
    assert.match(succeeded(await d.kommander('upgrade', 'status')), /not ready: "d" lacks/);
    await until(() => d.logged.includes('build-refused'), 20);
    const again = await hosts.start('d', image, options);
    await until(async () => (await again.unreadiness()) === undefined, 20);
  });
}

test('a node that cannot store its build is not ready until it can', async (t) => {
  const builds = new TestBuilds();
  const [old, next] = [builds.add('old', adding(1)), builds.add('next', adding(10))];
  const hosts = await hostsFor(t, ['a']);
  await (await hosts.start('a', builds.image(old))).call('add');
  await hosts.stop('a');
  const blocker = hosts.at('a/state/builds/1/new');
  mkdirSync(blocker);
  writeFileSync(`${blocker}/file`, '');
  const a = await hosts.start('a', builds.image(next));
  await a.finding('build-refused', /cannot store its build/);
  assert.match(`${await a.unreadiness()}`, /shop has a build that this node cannot store/);
  rmSync(blocker, { recursive: true });
  await a.reached(2);
  await until(async () => (await a.unreadiness()) === undefined, 20);
});

test('a switch that stops the replicas is skipped, and a corrected build follows', async (t) => {
  const built: string = 'kommander';
  const { openNode: open } = (await import(built)) as typeof import('../../src/index.ts');
  const hosts = await hostsFor(t, ['a', 'b'], { open });
  const project = new Project(t, counter);
  const startAll = async () => {
    const { shop } = await project.deployed();
    await Promise.all([hosts.stop('a'), hosts.stop('b')]);
    return await Promise.all([hosts.start('a', shop), hosts.start('b', shop)]);
  };
  await project.freeze();
  await (await startAll())[0].call('add');
  // The mistake passes every dry run.
  const mistake = "if (Reflect.get(globalThis, 'isInSwitch')()) throw new Error('late');";
  project.edit(
    'shop.ts',
    'commands: {',
    `migrate(state) { ${mistake} state.total *= 100; }, commands: {`,
  );
  const [, migration = ''] = /takes the migration (\S+)/.exec((await project.run()).stderr) ?? [];
  Reflect.set(globalThis, 'isInSwitch', isInSwitch);
  t.after(() => Reflect.deleteProperty(globalThis, 'isInSwitch'));
  const [a, b] = await startAll();
  const advice = /late; if it fails on all replicas, skip the switch.*--replace MIGRATION/;
  const { evidence } = await a.finding('replica-stopped', advice);
  await until(
    () => [a, b].every(({ node }) => node.status().partitions.some((it) => it.stopped)),
    20,
  );
  const [, entry = ''] = /--entry ([\d:]+)/.exec(evidence.join()) ?? [];
  for (const nodeId of ['a', 'b']) {
    await hosts.stop(nodeId);
    succeeded(await runCommand(['wal', 'skip', hosts.at(nodeId), '--entry', entry]));
  }

  const [skipped] = await startAll();
  assert.equal(await skipped.call('add'), 2);
  const { nextStep } = await skipped.finding('version-held-back', /skipped .* as another build/);
  assert.match(nextStep, /its switch was skipped.*--replace MIGRATION/);
  project.edit('shop.ts', mistake, '');
  await project.freeze('--replace', migration);
  const [corrected] = await startAll();
  await corrected.reached(3);
  assert.equal(await corrected.call('add'), 201);
});

function isInSwitch(): boolean {
  const { stackTraceLimit } = Error;
  Error.stackTraceLimit = 50;
  const { stack = '' } = new Error();
  Error.stackTraceLimit = stackTraceLimit;
  return stack.includes('applyStep');
}

test('the image for a rollback joins with an empty disk once it keeps the new build', async (t) => {
  const project = new Project(t, counter);
  const commit = async (): Promise<string> => {
    await project.freeze();
    project.git('add', '--all');
    project.git('commit', '--message=release');
    return project.builds().current.id;
  };
  project.git('init', '--initial-branch=main');
  await commit();
  project.edit('step.ts', '1', '10');
  const today = await commit();
  const hosts = await hostsFor(t, ['a'], { joining: ['b'] });
  assert.equal(await (await hosts.start('a', (await project.deployed()).shop)).call('add'), 10);

  project.git('checkout', 'HEAD~');
  assert.match(await project.freeze('--keep', today), new RegExp(`stays at .*; added: ${today}$`));
  const b = await hosts.start('b', (await project.deployed()).shop);
  await until(async () => (await b.unreadiness()) === undefined, 20);
  await hosts.start('a', (await project.deployed()).shop);
  await until(
    async () => (await b.node.upgradeStatus()).machines?.[0]?.versions[0]?.version === 3,
    20,
  );
  assert.equal(await b.call('add'), 11);
});
