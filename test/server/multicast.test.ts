// Servers that know each other's ids and nothing else: they find each other by multicast on the
// loopback interface, go on when one comes back elsewhere, and do not take in whoever was not
// named.
// Slow: its servers are processes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { must } from '../../src/base/assert.ts';
import { multicastOf } from '../support/network-namespaces.ts';
import { serveProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { allReady, type ServerPlace } from '../support/ready.ts';
import { RealNodes } from '../support/real-nodes.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { assertKeys, statusOf, writeKeys } from './support.ts';

async function membersOf(node: ServerPlace): Promise<string> {
  const response = await fetch(`${node.url}/v1/members`);
  const { members } = (await response.json()) as {
    members: readonly { node: string; endpoint: string | null; voterOf: readonly number[] }[];
  };
  return members
    .map(({ node: id, endpoint, voterOf }) => `${id}=${endpoint}${voterOf.length > 0 ? '' : '?'}`)
    .join(' ');
}

test('servers form a cluster by multicast, survive one that comes back under another port, and take in no stranger', async (t) => {
  const discovery = await multicastOf(t);
  if (discovery === undefined) return;
  const directory = temporaryDirectory(t);
  const ports = await freePorts(9);
  await using servers = new RealNodes();
  const optionsOf = (nodeId: string, members: string, [raft, http]: readonly [number, number]) => ({
    ...{ members, listen: `127.0.0.1:${ports[raft]}`, http: `127.0.0.1:${ports[http]}` },
    ...{ data: join(directory, nodeId), discovery, partitions: '2' },
  });

  const a = await servers.serveFlags('a', optionsOf('a', 'a,b,c', [0, 1]));
  const b = await servers.serveFlags('b', optionsOf('b', 'a,b,c', [2, 3]));
  const d = await servers.serveFlags('d', optionsOf('d', 'a,b,c,d', [4, 5]));
  await until('a has found b', async () => {
    const found = await membersOf(a).catch(() => '');
    return found === `a=127.0.0.1:${ports[0]} b=127.0.0.1:${ports[2]} c=null`;
  });
  assert.equal(
    (await statusOf(a.url))?.state,
    'forming',
    'two of three, and a stranger, are no cluster',
  );
  // The one that is killed is a process.
  const { http, ...options } = optionsOf('c', 'a,b,c', [6, 7]);
  const flags = Object.entries(options).flatMap(([name, value]) => [`--${name}`, value]);
  const c = serveProcess('c', http, [...flags, '--stop-with-parent'], { t });
  await allReady([c]);
  await allReady([a, b]);
  await writeKeys(a, 'first', 10);
  const everybody = `a=127.0.0.1:${ports[0]} b=127.0.0.1:${ports[2]} c=127.0.0.1:${ports[6]}`;
  for (const node of [a, b, c]) assert.equal(await membersOf(node), everybody);

  await c.end('SIGKILL');
  await writeKeys(b, 'second', 10);
  const back = await servers.serveFlags('c', optionsOf('c', 'a,b,c', [8, 7]));
  await allReady([back]);
  await until('all know where c is now', async () => {
    const known = await Promise.all([a, b, back].map(membersOf));
    return known.every((list) => list === everybody.replace(/c=.*/, `c=127.0.0.1:${ports[8]}`));
  });
  await writeKeys(back, 'third', 10);
  for (const prefix of ['first', 'second', 'third']) await assertKeys(back, prefix, 10);

  const stranger = must(await statusOf(d.url), 'the stranger still runs');
  assert.equal(stranger.state, 'forming');
  for (const { term } of stranger.partitions) assert.equal(term, 0);
});
