// A node of real processes that loses its disk under load, and comes back as another replica.
// Slow: its servers are processes.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as pause } from 'node:timers/promises';
import { runCommand } from '../support/command-line.ts';
import { type NodeProcess, openProcesses } from '../support/node-process.ts';
import { allReady } from '../support/ready.ts';
import { sized } from '../support/test-size.ts';
import { until } from '../support/until.ts';
import { expectWarnings } from '../support/warnings.ts';
import { assertKeys, statusOf, writeKeys } from './support.ts';

test('a node whose disk was emptied is readmitted under load, and nothing that was acknowledged is lost', async (t) => {
  expectWarnings(t, 'peer-wiped', 'node-refused');
  const nodes = await openProcesses(t);
  const [a, b, c] = nodes;
  assert.ok(a !== undefined && b !== undefined && c !== undefined);
  await writeKeys(a, 'before', 50);
  const load = startLoad([a, c]);
  assert.equal(await b.end('SIGKILL'), 'SIGKILL');
  b.emptyDisk();
  b.restart();
  const stateOf = async (node: NodeProcess): Promise<string | undefined> =>
    (await statusOf(node.url))?.state;
  await until('b is refused', async () => (await stateOf(b)) === 'refused');
  await until('b says what to do', () => /kommander members readmit b/.test(b.stderr));
  const early = await fetch(`${b.url}/v1/kv/early`, { method: 'PUT', body: 'x' });
  assert.equal(((await early.json()) as { code: string }).code, 'NODE_WIPED');

  const { stdout } = await runCommand(['members', 'readmit', 'b', '--url', c.url]);
  assert.deepEqual(JSON.parse(stdout), { node: 'b', replica: 1_026 });
  for (const node of nodes) {
    await until(`${node.nodeId} sees b vote everywhere`, async () => {
      const response = await fetch(`${node.url}/v1/members`);
      const { members } = (await response.json()) as { members: readonly MemberJson[] };
      const member = members.find((each) => each.node === 'b');
      return member?.voterOf.length === 4 && member.readmittingIn.length === 0;
    });
  }
  await allReady(nodes);
  const acknowledged = await load.stop();
  assert.ok(acknowledged.every((count) => count > 0));
  // Its vote is needed now, and so is what it has.
  assert.equal(await a.end('SIGKILL'), 'SIGKILL');
  await allReady([b, c]);
  await assertKeys(b, 'before', 50);
  for (const [writer, count] of acknowledged.entries())
    await assertKeys(b, `load-${writer}`, count);
  await writeKeys(c, 'after', 10);
  assert.equal(await b.end('SIGKILL'), 'SIGKILL');
  b.restart();
  await allReady([b]);
  await assertKeys(b, 'after', 10);
});

interface MemberJson {
  readonly node: string;
  readonly voterOf: readonly number[];
  readonly readmittingIn: readonly number[];
}

/** Between two writes of a writer: the machine has other tests to run. */
const writerPauseMs = sized(50, 20);

/**
 * Several writers, each writes one key after the other through each node in turn, and each until it
 * is acknowledged. `stop` says how many were, by writer.
 */
function startLoad(nodes: readonly NodeProcess[]): { stop(): Promise<readonly number[]> } {
  let isStopping = false;
  const write = async (writer: number): Promise<number> => {
    let count = 0;
    for (let at = 0; !isStopping; at++) {
      const url = `${nodes[at % nodes.length]?.url}/v1/kv/load-${writer}-${count}`;
      const response = await fetch(url, { method: 'PUT', body: `load-${writer} ${count}` });
      await response.arrayBuffer();
      if (response.ok) count += 1;
      await pause(writerPauseMs);
    }
    return count;
  };
  const ends = Promise.all(Array.from({ length: sized(2, 8) }, (_, writer) => write(writer)));
  return {
    stop() {
      isStopping = true;
      return ends;
    },
  };
}
