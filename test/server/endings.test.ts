// Every way in which a node ends reaches its port and its other attachments, in both threads.
// Slow: it forms clusters over real ports, and starts threads.

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import type { Worker } from 'node:worker_threads';
import { must } from '../../src/base/assert.ts';
import { type KommanderNode, openNode } from '../../src/index.ts';
import { lifeOf } from '../../src/node/shared/own-node.ts';
import { freePorts } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';

interface Pair {
  /** Has no port. */
  readonly other: KommanderNode;
  readonly node: KommanderNode;
  /** What an attachment of `node` has been told. */
  readonly steps: string[];
  readonly health: () => Promise<number | 'closed'>;
}

async function openPair(t: TestContext, worker: boolean): Promise<Pair> {
  let nodes: KommanderNode[] = [];
  // Hooks run in order, and the nodes must be closed before their directory is removed.
  t.after(() => Promise.all(nodes.map((each) => each.close())));
  const directory = temporaryDirectory(t);
  const [a, b] = await freePorts(2);
  const shared = { members: { a: `127.0.0.1:${a}`, b: `127.0.0.1:${b}` }, tickMs: 50, logger() {} };
  const http = { listen: '127.0.0.1:0' };
  const [other, node] = await Promise.all([
    openNode({ ...shared, nodeId: 'a', data: join(directory, 'a') }),
    openNode({ ...shared, nodeId: 'b', data: join(directory, 'b'), http, worker }),
  ]);
  nodes = [other, node];
  await node.waitForLeader(0, { timeoutMs: 60_000 });
  const steps: string[] = [];
  lifeOf(node).attach({
    stop: () => void steps.push('stop'),
    beforeClose: async () => void steps.push('before'),
    afterClose: () => void steps.push('after'),
  });
  const health = (): Promise<number | 'closed'> =>
    fetch(`${node.http?.url}/healthz`).then(
      ({ status }) => status,
      () => 'closed',
    );
  return { other, node, steps, health };
}

for (const worker of [false, true]) {
  test(`a node that leaves closes its port (worker: ${worker})`, async (t) => {
    expectWarnings(t, 'node-removed');
    const { node, steps, health } = await openPair(t, worker);
    assert.equal(await health(), 200);
    await node.leave();
    assert.deepEqual(steps, ['stop', 'before', 'after']);
    assert.equal(await health(), 'closed');
  });

  test(`a removed node stops its attachments, and its port answers until it is disposed of (worker: ${worker})`, async (t) => {
    expectWarnings(t, 'node-removed');
    const { other, node, steps, health } = await openPair(t, worker);
    await other.setMembers({ b: 'removed' });
    await until(() => steps.length > 0);
    assert.deepEqual(steps, ['stop']);
    assert.notEqual(await health(), 'closed');
    await node[Symbol.asyncDispose]();
    assert.deepEqual(steps, ['stop', 'before', 'after']);
    assert.equal(await health(), 'closed');
  });
}

test('a thread that ends by itself stops the attachments, and the port tells of the failure', async (t) => {
  expectWarnings(t, 'node-failed');
  let thread: Worker | undefined;
  process.once('worker', (started) => {
    thread = started;
  });
  const { node, steps, health } = await openPair(t, true);
  await must(thread, 'the node has a thread').terminate();
  await until(() => steps.length > 0);
  assert.equal(await health(), 503);
  await node.close();
  assert.deepEqual(steps, ['stop', 'before', 'after']);
  assert.equal(await health(), 'closed');
});

test('only a node without a port says that the commands of its findings need one', async (t) => {
  const stepOf = async (asked: KommanderNode): Promise<string> => {
    let nextStep: string | undefined;
    await until(async () => {
      const { findings } = await asked.explain();
      nextStep = findings.find(({ cause }) => cause === 'node-down')?.nextStep;
      return nextStep !== undefined;
    });
    return nextStep ?? '';
  };
  const first = await openPair(t, false);
  await first.node.close();
  assert.match(await stepOf(first.other), /`kommander members remove b`.* the option http/);
  const second = await openPair(t, true);
  await second.other.close();
  assert.doesNotMatch(await stepOf(second.node), /the option http/);
});
