// With a real heap: a node refuses writes instead of aborting, starts again when it is full, and
// says what a smaller heap lacks.
// Slow: it fills the heaps of processes.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import path from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { inDirectory } from '../support/pages.ts';
import { onlyInSoak } from '../support/test-size.ts';

const program = path.join(import.meta.dirname, '../support/filled-node.ts');

for (const mode of ['plain', 'worker']) {
  test(
    `a ${mode} node whose state outgrows its heap lives, and takes writes again after deletes`,
    mode === 'plain' ? {} : onlyInSoak,
    () =>
      inDirectory(async (directory) => {
        const run = async (step: string, heapMib: number): Promise<{ neededMib?: number }> => {
          // With a young generation as large as the old one, V8 would do nothing but full
          // collections.
          const flags = [`--max-old-space-size=${heapMib}`, '--max-semi-space-size=2'];
          const words = [...flags, program, step, directory, mode];
          return JSON.parse((await promisify(execFile)(process.execPath, words)).stdout) as object;
        };
        assert.deepEqual(await run('fill', 80), {
          outcome: 'MEMORY_FULL',
          isFound: true,
          copies: ['MEMORY_FULL', 'MEMORY_FULL'],
        });
        const { neededMib = 0 } = await run('start', 56);
        assert.ok(neededMib >= 80 && neededMib < 200, `it asks for ${neededMib} MiB`);
        assert.deepEqual(await run('start', 80), { isWritten: true });
      }),
  );
}

test('a node beside a steady cache of five sixths of the heap lives, and takes writes', async () => {
  const library = JSON.stringify(import.meta.resolve('../../dist/index.js'));
  const source = `
    const cache = Array.from({ length: 400 }, () => Buffer.alloc(2 ** 19, 97).toString('latin1'));
    const { defineMachine, openNode } = await import(${library});
    const machine = defineMachine({ initial: () => ({ sum: 0 }), apply: (state) => ++state.sum });
    const node = await openNode({ data: process.argv[1], stateMachine: machine });
    for (let count = 0; count < 6; count++) {
      gc();
      // V8 collects such a heap again and again while the process waits.
      await new Promise((resolve) => setTimeout(resolve, 500));
      await node.partition(1, machine).replicate(1, { retry: true, timeoutMs: 60_000 });
    }
    const sum = await node.partition(1, machine).read(({ sum }) => sum, { timeoutMs: 60_000 });
    process.stdout.write(sum + ' beside ' + cache.length);
    await node.close();`;
  const flags = ['--max-old-space-size=256', '--expose-gc', '--input-type=module'];
  await inDirectory(async (directory) => {
    const words = [...flags, '--eval', source, directory];
    assert.equal((await promisify(execFile)(process.execPath, words)).stdout, '6 beside 400');
  });
});
