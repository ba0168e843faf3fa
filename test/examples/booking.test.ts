// The booking example on three processes, through a killed leader, a split and the deployment of
// its second version. It uses the built package: `npm test` builds first.
// Slow: it starts and restarts three processes.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { createInterface } from 'node:readline';
import { test } from 'node:test';
import type { NodeStatus } from '../../src/index.ts';
import { NodeProcess } from '../support/node-process.ts';
import { inDirectory, read, withFreePorts } from '../support/pages.ts';
import { freePorts } from '../support/ports.ts';
import { until } from '../support/until.ts';

const nodeIds = ['a', 'b', 'c'];
const showNames = ['hamlet', 'lear', 'macbeth', 'othello'];

interface Theatre {
  start(this: void, nodeId: string, version: number): Promise<void>;
  stop(this: void, nodeId: string, signal: NodeJS.Signals): Promise<void>;
  post(
    this: void,
    nodeId: string,
    route: string,
    input?: unknown,
  ): Promise<{ status: number; body: unknown }>;
  /** The lines that all processes have printed. */
  readonly printed: string[];
}

async function inTheatre(directory: string, body: (theatre: Theatre) => Promise<void>) {
  const text = await withFreePorts(read('examples/booking.ts'));
  await writeFile(path.join(directory, 'booking.ts'), text);
  const ports = await freePorts(nodeIds.length);
  await using started = new AsyncDisposableStack();
  const nodes = new Map<string, NodeProcess>();
  const theatre: Theatre = {
    printed: [],
    async start(nodeId, version) {
      const port = `${ports[nodeIds.indexOf(nodeId)]}`;
      const node = new NodeProcess(['booking.ts', nodeId, port, `${version}`], { cwd: directory });
      nodes.set(nodeId, started.use(node));
      createInterface(node.child.stdout).on('line', (line) => theatre.printed.push(line));
      await node.until('it answers', () => theatre.post(nodeId, 'status').catch(() => false), 50);
    },
    async stop(nodeId, signal) {
      await nodes.get(nodeId)?.end(signal);
    },
    async post(nodeId, route, input = {}) {
      const url = `http://127.0.0.1:${ports[nodeIds.indexOf(nodeId)]}/${route}`;
      const answer = await fetch(url, { method: 'POST', body: JSON.stringify(input) });
      return { status: answer.status, body: JSON.parse((await answer.text()) || 'null') };
    },
  };
  await body(theatre);
}

async function play({ start, stop, post, printed }: Theatre): Promise<void> {
  const booked: string[] = [];
  /** Books seats of every show on a node for as long as a change takes. */
  async function bookDuring(nodeId: string, change: () => Promise<unknown>): Promise<void> {
    const booking = showNames.map(async (show) => {
      for (let count = 0; count < 4; count++) {
        const id = `${show}-${booked.length}`;
        booked.push(id);
        assert.equal((await post(nodeId, 'book', { show, id, seats: 1 })).status, 200);
      }
    });
    await Promise.all([...booking, change()]);
  }
  const otherThan = (nodeId: string) => (nodeId === 'a' ? 'b' : 'a');
  const restart = (nodeId: string) => stop(nodeId, 'SIGTERM').then(() => start(nodeId, 2));

  await Promise.all(nodeIds.map((nodeId) => start(nodeId, 1)));
  const ticket = { show: 'tempest', id: 'paid' };
  assert.deepEqual((await post('a', 'book', { ...ticket, seats: 60 })).body, { free: 40 });
  assert.equal((await post('b', 'pay', ticket)).status, 200);
  const held = { show: 'tempest', id: 'held', holdMs: 1_000 };
  assert.equal((await post('c', 'book', { ...held, seats: 41 })).status, 409);
  assert.equal((await post('c', 'book', { ...held, seats: 0 })).status, 400);
  assert.deepEqual((await post('c', 'book', { ...held, seats: 40 })).body, { free: 0 });

  const leader = ((await post('a', 'status')).body as NodeStatus).partitions.at(-1)?.leader ?? 'a';
  await bookDuring(otherThan(leader), () => stop(leader, 'SIGKILL'));
  await start(leader, 1);
  await bookDuring('a', async () => assert.equal((await post('b', 'split')).status, 200));
  await until(async () => (await post('c', 'free', 'tempest')).body === 40, 50);

  await bookDuring('b', () => restart('a'));
  assert.match(JSON.stringify((await post('a', 'refund', ticket)).body), /MACHINE_VERSION/);
  await bookDuring('a', () => restart('b'));
  await bookDuring('b', () => restart('c'));
  await until(async () => (await post('c', 'refund', ticket)).status === 200, 50);

  assert.equal((await post('a', 'free', 'tempest')).body, 100);
  for (const nodeId of nodeIds)
    for (const show of showNames) assert.equal((await post(nodeId, 'free', show)).body, 80);
  const expected = [...booked, 'paid', 'held'].map((id) => `mail for ${id}`);
  await until(() => expected.every((line) => printed.includes(line)), 50);
  assert.deepEqual(new Set(printed), new Set(expected));
}

test('the booking example counts every seat once through a killed leader, a split and a deployment', async () => {
  assert.ok(read('examples/booking.ts').split('\n').length <= 100);
  await inDirectory((directory) => inTheatre(directory, play));
});
