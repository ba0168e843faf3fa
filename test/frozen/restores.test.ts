// Restores and recoveries of services with builds. A backup has no code, and a survivor has.
// Slow: its nodes have directories and backups, and restart in real time.

import assert from 'node:assert/strict';
import { readFileSync, writeFileSync } from 'node:fs';
import { type TestContext, test } from 'node:test';
import { defineMachine } from '../../src/index.ts';
import { checkDeployment } from '../../src/testing/index.ts';
import { type AnyService, code, TestBuilds } from '../support/builds.ts';
import { runCommand } from '../support/command-line.ts';
import { adding, hostsFor, multiplying, succeeded } from '../support/deployed-builds.ts';
import { until } from '../support/until.ts';

/** A cluster that has run three builds, and has added 1, 10 and 100 with them. */
async function threeBuilds(t: TestContext) {
  const builds = new TestBuilds();
  const ids = [1, 10, 100].map((step) => builds.add(`adds ${step}`, adding(step)));
  const hosts = await hostsFor(t, ['a']);
  const from = hosts.at('backup');
  const times: string[] = [];
  for (const [at, id] of ids.entries()) {
    const a = await hosts.start('a', builds.image(id), { backup: { to: from } });
    await a.reached(at + 1);
    const sinceMs = Date.now();
    await a.call('add');
    await until(() => (a.node.status().backup?.newestCutMs ?? 0) >= sinceMs, 20);
    await hosts.stop('a');
    times.push(new Date().toISOString());
  }
  const restore = async (name: string, ...flags: string[]): Promise<string> => {
    const place = ['--data', hosts.at(name), '--node-id', 'a', '--members', `a=${hosts.members.a}`];
    return succeeded(await runCommand(['restore', '--from', from, ...place, ...flags]));
  };
  return { builds, ids: ids as [string, string, string], hosts, from, times, restore };
}

test('a restore names its builds, and the newest image opens it if it carries them', async (t) => {
  const { builds, ids, hosts, from, times, restore } = await threeBuilds(t);
  const [first, second, third] = ids;
  const keeps = ids.map((id) => `--keep ${id}`).join(' ');
  assert.ok(succeeded(await runCommand(['backup', 'check', '--from', from])).includes(keeps));
  const early = ['--at', `${times[0]}`];
  const said = await restore('early', ...early);
  assert.match(said, new RegExp(`needs build ${first} of shop.*\n.* FILE --keep ${first}\n`));

  const data = hosts.at('early');
  const lacking = await hosts
    .start('a', builds.image(third), { data })
    .then(
      async (node) =>
        `${await node.unreadiness()} ${(await node.finding('build-refused', /./)).evidence}`,
      String,
    );
  assert.match(lacking, new RegExp(`--keep ${first}`));
  const newest = builds.image(third, { carried: [second, first] });
  const restored = await hosts.start('a', newest, { data });
  await restored.reached(2);
  assert.equal(await restored.call('add'), 101);
  await hosts.stop('a');

  await restore('copy', ...early, '--read-only');
  const copy = await hosts.start('a', newest, { data: hosts.at('copy') });
  assert.equal(await copy.call('total'), 1);
  await until(async () => (await copy.unreadiness()) === undefined, 20);
  await assert.rejects(copy.call('add'), { code: 'READ_ONLY' });
  await copy.reached(1);
  const causes = (await copy.node.explain()).findings.map(({ cause }) => cause);
  assert.ok(!causes.includes('build-refused'));
  await hosts.stop('a');

  // What the command names is enough.
  const named = [...(await restore('late')).matchAll(/--keep (\w+)/g)].map(([, id = '']) => id);
  assert.equal(named.at(-1), third);
  const late = await hosts.start('a', builds.image(third, { carried: named }), {
    data: hosts.at('late'),
  });
  assert.equal(await late.call('add'), 211);
});

test('a single backup names the builds that it may need', async (t) => {
  const builds = new TestBuilds();
  const id = builds.add('only', adding(1));
  const hosts = await hostsFor(t, ['a']);
  const a = await hosts.start('a', builds.image(id));
  await a.call('add');
  const from = hosts.at('single');
  succeeded(await a.kommander('backup', '--out', from));
  for (const words of [
    ['backup', 'check'],
    ['restore', '--data', hosts.at('then')],
  ])
    assert.match(
      succeeded(await runCommand([...words, '--from', from])),
      new RegExp(`may need build ${id}`),
    );
});

test('a recovery takes the builds of the survivors along', async (t) => {
  const builds = new TestBuilds();
  const [old, next] = [builds.add('old', adding(1)), builds.add('next', adding(10))];
  const hosts = await hostsFor(t, ['a', 'b']);
  const [a] = await Promise.all([
    hosts.start('a', builds.image(old)),
    hosts.start('b', builds.image(old)),
  ]);
  await a.call('add');
  await Promise.all([hosts.stop('a'), hosts.stop('b')]);
  // The first survivor's copy is damaged, but is still JSON.
  const copy = hosts.at(`a/state/builds/1/${old}.json`);
  writeFileSync(copy, readFileSync(copy, 'utf8').replace('"text":"', '"text":" '));
  const [plan, out] = [hosts.at('plan.json'), hosts.at('new')];
  const members = { a: `${hosts.members.a}` };
  const planning = [hosts.at('a'), hosts.at('b'), '--members', `a=${members.a}`, '--out', plan];
  succeeded(await runCommand(['recover', 'plan', ...planning]));
  const { id } = JSON.parse(readFileSync(plan, 'utf8')) as { id: string };
  succeeded(await runCommand(['recover', 'apply', plan, '--out', out, '--confirm', id]));
  const recovered = await hosts.start('a', builds.image(next), { members, data: `${out}/a` });
  await recovered.reached(2);
  assert.equal(await recovered.call('add'), 11);
});

test('checkDeployment replays a backup with the numbers of its cluster', async (t) => {
  const { builds, ids, from: backup, times } = await threeBuilds(t);
  const [first, second, third] = ids;
  const from = builds.image(third, { carried: [second, first] });
  const outcomes = async (check: Parameters<typeof replay>[0]): Promise<unknown[]> =>
    (await replay(check)).differences.map((each) => [each.command, each.from, each.to]);
  const replay = (check: {
    from: typeof from;
    to: typeof from;
    backup: string | { from: string; at: string };
  }) => checkDeployment(check);
  const migrate = multiplying(2);
  const doubling = builds.add('doubles', adding(100, { migrate }), [code('doubles')]);
  assert.deepEqual(await outcomes({ from, to: builds.image(doubling), backup }), [
    ['add', { result: 111 }, { result: 122 }],
  ]);
  // A rollback is a deployment like any other.
  assert.deepEqual(await outcomes({ from, to: builds.image(first), backup }), [
    ['add', { result: 111 }, { result: 12 }],
  ]);
  assert.partialDeepStrictEqual(await replay({ from, to: from, backup }), {
    commandCount: 1,
    differenceCount: 0,
  });

  const earlier = builds.image(second, { carried: [first] });
  await assert.rejects(replay({ from: earlier, to: from, backup }), {
    code: 'INVALID_OPTION',
    message: new RegExp(`has build ${second}, but the backup ends with build ${third}`),
  });
  const then = { from: backup, at: `${times[1]}` };
  assert.deepEqual(await outcomes({ from: earlier, to: from, backup: then }), [
    ['add', { result: 11 }, { result: 101 }],
  ]);
});

test('checkDeployment replays a backup of code that was not frozen yet', async (t) => {
  const builds = new TestBuilds();
  const [first, next] = [builds.add('first', adding(1)), builds.add('next', adding(10))];
  const unfrozen = defineMachine(adding(1) as never) as object as AnyService;
  const hosts = await hostsFor(t, ['a']);
  const backup = hosts.at('backup');
  const a = await hosts.start('a', unfrozen, { backup: { to: backup } });
  await a.reached(1);
  await until(() => a.node.status().backup?.newestCutMs !== undefined, 20);
  await a.call('add');
  await hosts.stop('a');
  for (const from of [unfrozen, builds.image(first, { first })]) {
    const { differences } = await checkDeployment({
      from,
      to: builds.image(next, { first }),
      backup,
    });
    assert.partialDeepStrictEqual(differences, [{ from: { result: 1 }, to: { result: 10 } }]);
  }
});
