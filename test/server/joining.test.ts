// Servers that join, form and leave a cluster, and the commands that remove and replace them.
// Slow: its servers are processes.

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { type Outcome, runCommand } from '../support/command-line.ts';
import { serveProcess } from '../support/node-process.ts';
import { inDirectory } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { allReady, isReady, type ServerPlace } from '../support/ready.ts';
import { RealNodes } from '../support/real-nodes.ts';
import { onlyInSoak } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';
import { assertKeys, statusOf, writeKeys } from './support.ts';

const usual = { wal: 'memory' };
const founding = { bootstrapExpect: '1', partitions: '2' };

async function freeEndpoint(): Promise<string> {
  return `127.0.0.1:${(await freePorts(1))[0]}`;
}

async function open(
  servers: RealNodes,
  nodeId: string,
  flags: Readonly<Record<string, string>>,
): Promise<ServerPlace & { readonly listen: string }> {
  const listen = flags.listen ?? (await freeEndpoint());
  return { ...(await servers.serveFlags(nodeId, { ...usual, ...flags, listen })), listen };
}

function attempt({ url }: ServerPlace, words: string): Promise<Outcome> {
  return runCommand(`members ${words} --url ${url}`.split(/ +/));
}

async function members(place: ServerPlace, words = ''): Promise<string> {
  const { code, stdout, stderr } = await attempt(place, words);
  assert.equal(code, 0, stderr);
  return stdout;
}

function shows(place: ServerPlace, pattern: RegExp): Promise<void> {
  return until(`${pattern}`, async () => pattern.test(await members(place)));
}

test('a server says why it waits, ends on SIGTERM, joins, exits when it is removed, and does not start again', async (t) => {
  expectWarnings(t, 'node-removed');
  await inDirectory(async (data) => {
    await using servers = new RealNodes();
    const join = await freeEndpoint();
    const flags = ['--join', join, '--listen', await freeEndpoint(), '--data', data];
    const d = serveProcess('d', await freeEndpoint(), [...flags, '--wal', 'segment']);
    try {
      await until('it waits', () => d.stderr.includes('join-waits'));
      assert.equal((await fetch(`${d.url}/healthz`)).status, 200);
      const unready = await fetch(`${d.url}/readyz`);
      assert.equal(unready.status, 503);
      assert.ok(!(await unready.text()).includes(join), 'anybody may ask this route');
      const { stderr } = await runCommand(['status', '--url', d.url]);
      assert.match(stderr, /waits for its cluster: no member of a cluster has answered/);
      assert.equal(await d.end('SIGTERM'), 0);

      d.restart();
      const a = await open(servers, 'a', { ...founding, listen: join });
      await allReady([d]);
      assert.match(d.stdout, /^kommander ready node=d .* partitions=2 /);
      const closed = once(d.child, 'close');
      assert.match(await members(d, 'remove d'), /d leaves the cluster permanently\ndone\n$/);
      assert.deepEqual(await closed, [0, null]);
      assert.match(d.stdout, /^kommander removed node=d$/m);
      assert.match(await members(a, 'remove d'), /d is not a member; the members are a\n/);

      const again = d.another();
      assert.equal(await again.exited, 3);
      assert.match(again.stderr, /empty data directory.*\(NODE_REMOVED\)/);
    } finally {
      await d[Symbol.asyncDispose]();
    }
  });
});

test('a late node with --bootstrap-expect takes the partitions of the cluster; one that only joins must not name others', async () => {
  await using servers = new RealNodes();
  const a = await open(servers, 'a', founding);
  const late = { join: a.listen, bootstrapExpect: '3' };
  await assert.rejects(open(servers, 'b', { join: a.listen, partitions: '8' }), /formed with 2/);
  const b = await open(servers, 'b', late);
  assert.equal((await statusOf(b.url))?.partitions.length, 3);
});

test(
  'a node is replaced by one that has only just joined, whatever role that has asked for',
  onlyInSoak,
  async (t) => {
    expectWarnings(t, 'node-removed');
    await using servers = new RealNodes();
    let old = await open(servers, 'a', founding);
    await allReady([old]);
    await writeKeys(old, 'key', 4);
    for (const joinAs of ['voter', 'learner', 'none']) {
      const next = await open(servers, `as-${joinAs}`, { join: old.listen, joinAs });
      if (joinAs === 'none') await shows(old, /^as-none .* reachable /m);
      const words = `replace ${old.nodeId} ${next.nodeId}`;
      assert.match(await members(old, words), /permanently\ndone\n$/);
      assert.match(await members(next, words), /is not a member/);
      old = next;
    }
    await assertKeys(old, 'key', 4);
  },
);

test('an interrupted replacement is taken back or continued, and roles that differ by partition are handed over', async (t) => {
  expectWarnings(t, 'node-removed');
  await using servers = new RealNodes();
  await using failing = new RealNodes();
  const a = await open(servers, 'a', founding);
  const join = a.listen;
  const [b, c, d] = await Promise.all([
    open(servers, 'b', { join }),
    open(servers, 'c', { join }),
    open(servers, 'd', { join, joinAs: 'none' }),
    open(failing, 'x', { join, joinAs: 'none' }),
  ]);
  await allReady([a, b, c]);
  assert.match(await (await fetch(`${d.url}/readyz`)).text(), /has no replicas/);
  assert.match(await members(d), /^d .* reachable +- +- /m);
  await failing[Symbol.asyncDispose]();
  await until('it runs out of time', async () =>
    (await attempt(a, 'replace b x --timeout 1')).stderr.includes('x must catch up first'),
  );
  await shows(b, /^b .* leaving, in 3 of 3 partitions$/m);
  assert.equal(await isReady(b.url), false);
  assert.equal(await members(b, 'set b=voter'), 'b stays in the cluster\ndone\n');

  await members(b, 'demote b --partitions 1');
  await members(b, 'replace b d --partitions 2');
  assert.match(await members(a, 'replace b d'), /b leaves the cluster permanently\ndone\n$/);
  await shows(a, /^d .* 0,2 +1 +- +member$/m);

  const body = JSON.stringify({ members: ['a', { node: 'd', role: 'learner' }], plan: true });
  const planned = await fetch(`${a.url}/v1/members`, { method: 'POST', body });
  assert.deepEqual(((await planned.json()) as { removed: string[] }).removed.sort(), ['c', 'x']);
  assert.match(await members(a, 'set a,d=learner --only --plan'), /^x leaves the cluster/m);
  await members(a, 'set a,d=learner --only');
  await shows(a, /phase\na .* 0-2 +- +- +member\nd .* - +0-2 +- +member\nversion \d+\n$/);
});
