// A node of release 0.3.0 beside two of this release: it never meets version 3 of the recipes.
// Slow: it starts processes.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { createClient } from '../../src/client/with-recipes.ts';
import { type NodeProcess, serveProcess } from '../support/node-process.ts';
import { freePorts } from '../support/ports.ts';
import { allReady } from '../support/ready.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { checkOut } from './upgrades/releases.ts';

test('a queue cannot be paused while a member has release 0.3.0, even one that is down', async (t) => {
  const directory = temporaryDirectory(t);
  const earlier = checkOut(directory, 'e6bd94c');
  const addresses = (await freePorts(6)).map((port) => `127.0.0.1:${port}`);
  const members = ['a', 'b', 'c'].map((id, at) => `${id}=${addresses[at]}`).join();
  const started: NodeProcess[] = [];
  const start = (at: number, entry?: string): NodeProcess => {
    const id = 'abc'.charAt(at);
    const flags = [
      '--members',
      members,
      '--partitions',
      '1',
      '--data',
      join(directory, id),
      '--wal',
      'segment',
      '--stop-with-parent',
    ];
    const node = serveProcess(id, `${addresses[3 + at]}`, flags, { entry });
    started.push(node);
    return node;
  };
  const [a, b, c] = [start(0), start(1), start(2, earlier)];
  const client = createClient({ urls: [a.url], timeoutMs: 30_000 });
  try {
    await allReady([a, b, c]);
    const queue = client.queue('q');
    const id = await queue.push('later', { delayMs: 3_600_000 });
    const refusal = { code: 'UPGRADE_NEEDED', message: /"c" runs an earlier release/ };
    for (const change of [
      () => queue.pause(),
      () => queue.cancel(id),
      () => queue.promote(id),
      () => queue.drain(),
    ])
      await assert.rejects(change(), refusal);
    assert.equal((await client.listQueues())[0]?.delayed, 1);
    assert.match(await (await fetch(`${c.url}/v1/queues/q/size`)).text(), /"delayed":1/);
    await c.end('SIGTERM');
    await assert.rejects(queue.pause(), refusal);
    const upgraded = start(2);
    await allReady([upgraded]);
    assert.equal(await queue.promote(id), true);
    assert.match(await (await fetch(`${upgraded.url}/v1/queues/q/size`)).text(), /"ready":1/);
    assert.doesNotMatch(started.map(({ stderr }) => stderr).join(''), /replica-stopped/);
  } finally {
    await client.close();
    for (const node of started) await node[Symbol.asyncDispose]();
  }
});
