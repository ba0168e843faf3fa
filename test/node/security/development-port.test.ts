// The port of a node that has neither an id nor an address.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { test } from 'node:test';
import { defineMachine, type KommanderNode, openNode } from '../../../src/index.ts';
import { readServeOptions } from '../../../src/server/options/serve.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';

const listen = '127.0.0.1:0';
const counter = defineMachine({
  initial: () => ({ n: 0 }),
  commands: { add: (state) => ++state.n },
});
const common = { machines: { counter }, logger: (): void => {} };
const closed = { code: 'NOT_AUTHENTICATED', message: /development node.*the option listen/ };

function endpointOf(node: KommanderNode): string {
  return node.status().endpoint;
}

async function answerOf(node: KommanderNode, path: string, body?: string): Promise<string> {
  const post = body && { method: 'POST', headers: { 'content-type': 'application/json' }, body };
  const response = await fetch(`http://${endpointOf(node)}${path}`, { ...post });
  return `${response.status} ${await response.text()}`;
}

for (const worker of [false, true]) {
  test(`it takes neither calls nor nodes${worker ? ', in a worker thread (slow)' : ''}`, async (t) => {
    await using node = await openNode({ ...common, data: temporaryDirectory(t), worker });
    const read = await answerOf(node, '/kommander.v1.Node/Read', '{"partitionId":1}');
    assert.match(read, /^401 .*the option listen/);
    assert.match(await answerOf(node, '/v1/raft/members'), /^401/);
    const stranger = { ...common, nodeId: 'b', listen, data: temporaryDirectory(t) };
    const joining = openNode({ ...stranger, join: [endpointOf(node)] });
    await assert.rejects(
      joining.then((joined) => joined.close()),
      closed,
    );
    assert.equal(await node.service(counter).add(), 1);
  });
}

test('it refuses the handshake of a node that calls itself a peer', async (t) => {
  await using node = await openNode({ ...common, data: temporaryDirectory(t) });
  const refusal = Promise.withResolvers<string>();
  await using _stranger = await openNode({
    data: temporaryDirectory(t),
    nodeId: 'b',
    listen,
    members: { b: '127.0.0.1:1', local: endpointOf(node) },
    logger({ name, fields }) {
      if (name === 'peer-unreachable') refusal.resolve(String(fields.reason));
    },
  });
  assert.match(await refusal.promise, closed.message);
});

test('listen opens it, and authenticate opens it for calls', async (t) => {
  for (const options of [{ listen }, { authenticate: () => true }]) {
    await using node = await openNode({ ...common, ...options, data: temporaryDirectory(t) });
    assert.match(await answerOf(node, '/v1/raft/members'), /^200/);
  }
});

test('a node that others have joined stays their member when it restarts without listen (slow)', async (t) => {
  const directory = temporaryDirectory(t);
  const data = join(directory, 'local');
  await using first = await openNode({ ...common, data, listen });
  const second = { ...common, nodeId: 'b', listen, data: join(directory, 'b') };
  await using other = await openNode({ ...second, join: [endpointOf(first)] });
  assert.equal(await other.service(counter).add(), 1);
  await first.close();

  await using again = await openNode({ ...common, data });
  assert.equal(await again.service(counter).add(undefined, { timeoutMs: 60_000 }), 2);
  assert.equal(await other.service(counter).add(undefined, { timeoutMs: 60_000 }), 3);
  assert.match(await answerOf(again, '/v1/raft/members'), /^401/);
});

test('kommander serve has such a port with a file and no address', () => {
  const isUnasked = (flags: Record<string, string>): boolean =>
    readServeOptions({ flags: { wal: 'memory', machines: 'shop.ts', ...flags }, environment: {} })
      .isPortUnasked === true;
  assert.equal(isUnasked({}), true);
  assert.equal(isUnasked({ listen: '127.0.0.1:8001' }), false);
  assert.equal(isUnasked({ nodeId: 'a', members: 'a=127.0.0.1:8001' }), false);
});
