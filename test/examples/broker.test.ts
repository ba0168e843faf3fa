// The broker loses no message when its leader is killed and all its machines are replaced.
// It uses the built package: `npm test` builds first.
// Slow: it starts and kills processes.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { openNode } from 'kommander';
import { consume, offsets, publish } from '../../examples/broker/broker.ts';
import { NodeProcess } from '../support/node-process.ts';
import { inDirectory, read, withFreePorts } from '../support/pages.ts';
import { freeMembers } from '../support/ports.ts';
import { expectWarnings } from '../support/warnings.ts';

function ordersIn(text: string, verb: 'got' | 'published'): string[] {
  return text.match(new RegExp(`(?<=${verb} )order \\w{8}`, 'g')) ?? [];
}

/** Waits until it has published once more, and has consumed that message. */
async function goesOn(node: NodeProcess): Promise<void> {
  const from = node.stdout.length;
  const order = await node.until('it publishes', () =>
    ordersIn(node.stdout.slice(from), 'published').at(0),
  );
  await node.prints(`got ${order}`);
}

/** All messages, as a new consumer on a new node gets them. */
async function wholeTopic(data: string, join: readonly string[]): Promise<string[]> {
  const { z: listen = '' } = await freeMembers(['z']);
  const options = { nodeId: 'z', listen, join, data, machines: { offsets }, logger() {} };
  await using node = await openNode(options);
  await node.waitForReady({ timeoutMs: 60_000 });
  await publish(node, 'orders', 'the end');
  const texts: string[] = [];
  const stop = new AbortController();
  const subscription = { topic: 'orders', name: 'audit', signal: stop.signal };
  const consuming = consume(node, subscription, (text) => {
    if (text === 'the end') stop.abort();
    else texts.push(text);
  });
  await assert.rejects(consuming, { code: 'ABORTED' });
  return texts;
}

test('the manual shows the broker of the example', () => {
  assert.ok(read('docs/low-level/named-logs.md').includes(read('examples/broker/broker.ts')));
});

test('every consumer gets every message through a kill and new machines', async (t) => {
  // "c" still runs when it is replaced, and may hear of that before it is killed.
  expectWarnings(t, 'node-removed');
  await inDirectory(async (cwd) => {
    const main = await withFreePorts(read('examples/broker/main.ts'));
    await writeFile(path.join(cwd, 'main.ts'), main);
    await writeFile(path.join(cwd, 'broker.ts'), read('examples/broker/broker.ts'));
    await using started = new AsyncDisposableStack();
    const start = (...words: string[]) =>
      started.use(new NodeProcess(['main.ts', ...words], { cwd, t }));
    const firsts = new Map(['a', 'b', 'c'].map((nodeId) => [nodeId, start(nodeId)]));
    for (const node of firsts.values()) await goesOn(node);

    const a = firsts.get('a') ?? assert.fail();
    const leaderId = await a.until('it knows the leader', () =>
      a.stdout.match(/[abc](?= leads)/g)?.at(-1),
    );
    const leader = firsts.get(leaderId) ?? assert.fail();
    await leader.end('SIGKILL');
    for (const node of firsts.values()) if (node !== leader) await goesOn(node);
    leader.restart();
    await goesOn(leader);

    const listens = await freeMembers(['d', 'e', 'f']);
    const consumers: NodeProcess[][] = [];
    for (const [at, [nodeId, listen]] of Object.entries(listens).entries()) {
      const [oldId, old] = [...firsts][at] ?? assert.fail();
      // The last of the first members is the only address at which a new node can still join.
      if (oldId !== 'c') await old.end('SIGKILL');
      const fresh = start(nodeId, '--listen', listen, '--replaces', oldId);
      await goesOn(fresh);
      if (!old.hasEnded) await old.end('SIGKILL');
      consumers.push([old, fresh]);
    }

    const outputs = () => consumers.map((nodes) => nodes.map(({ stdout }) => stdout).join(''));
    const acknowledged = ordersIn(outputs().join(''), 'published');
    const topic = await wholeTopic(path.join(cwd, 'z'), Object.values(listens));
    assert.equal(new Set(topic).size, topic.length, 'no message is there twice');
    assert.deepEqual(
      acknowledged.filter((order) => !topic.includes(order)),
      [],
    );
    for (const [, fresh] of consumers) await fresh?.prints('got the end');
    for (const output of outputs()) {
      const got = ordersIn(output.slice(0, output.indexOf('got the end')), 'got');
      assert.deepEqual([...new Set(got)], topic);
      // A consumer repeats at most the message whose offset it was storing at each of its ends.
      assert.ok(got.length <= topic.length + 2, output);
    }
  });
});
