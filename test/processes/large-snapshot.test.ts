// Real processes, real disks, a real network: a state that is much larger than the memory of the
// processes that store it, send it, receive it and restore it.
// Slow: it sends a large state between processes.

import assert from 'node:assert/strict';
import { createInterface } from 'node:readline';
import { type TestContext, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { NodeProcess } from '../support/node-process.ts';
import { freeMembers } from '../support/ports.ts';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { sized } from '../support/test-size.ts';

const mebibytes = sized(96, 1_024);
const heapMebibytes = 64;
const mebibyte = 1_048_576;
const program = fileURLToPath(new URL('../fixtures/large-state.ts', import.meta.url));

interface NodesProcess {
  readonly node: NodeProcess;
  /** Sends a command, and gives its answer. */
  ask(command: string): Promise<number>;
  /** Ends it in order; what it took of memory at most, in bytes. */
  end(): Promise<MemoryUsage>;
}

interface MemoryUsage {
  readonly heapUsed: number;
  readonly arrayBuffers: number;
  readonly rss: number;
}

async function start(t: TestContext, args: readonly string[]): Promise<NodesProcess> {
  const node = new NodeProcess([`--max-old-space-size=${heapMebibytes}`, program, ...args], { t });
  const { child } = node;
  const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
  const nextLine = async (): Promise<string> => {
    const { value, done } = await lines.next();
    assert.ok(done !== true, 'the process goes on');
    return value;
  };
  assert.equal(await nextLine(), 'open');
  return {
    node,
    async ask(command) {
      child.stdin.write(`${command}\n`);
      return Number(await nextLine());
    },
    async end() {
      child.stdin.end();
      return JSON.parse(await nextLine()) as MemoryUsage;
    },
  };
}

function inMebibytes(bytes: number): string {
  return (bytes / mebibyte).toFixed(0);
}

test(`a state of ${mebibytes} MiB goes through processes with a heap of ${heapMebibytes} MiB`, async (t) => {
  const directory = temporaryDirectory(t);
  const members = await freeMembers(['a', 'b', 'c']);
  const args = [directory, String(mebibytes), JSON.stringify(members)];
  const run = (...nodeIds: string[]) => start(t, [...args, ...nodeIds]);
  // Nodes form their cluster together.
  const [most, first] = await Promise.all([run('a', 'b'), run('c')]);
  await most.ask('write a 3');
  await first.node.end('SIGKILL');
  await most.ask('write a 10');
  await most.ask('checkpoint a');
  const index = await most.ask('write a 1');
  const second = await run('c');
  assert.equal(await second.ask(`catchUp c ${index}`), 1, 'it came by a snapshot');
  for (const process of [second, most]) {
    const { heapUsed, arrayBuffers, rss } = await process.end();
    t.diagnostic(
      `MiB at most: heap ${inMebibytes(heapUsed)}, buffers ${inMebibytes(arrayBuffers)}, resident ${inMebibytes(rss)}`,
    );
    assert.ok(heapUsed < heapMebibytes * mebibyte, `heap ${heapUsed}`);
    assert.ok(arrayBuffers < 96 * mebibyte, `buffers ${arrayBuffers}`);
    assert.ok(rss < 384 * mebibyte, `resident ${rss}`);
  }
  // A restart takes the state from the disk.
  const third = await run('c');
  assert.equal(await third.ask(`catchUp c ${index}`), 1);
});
