// With a real heap: a node refuses writes instead of aborting, starts again when it is full, and
// says what a smaller heap lacks.
// Slow: it fills the heaps of processes.

import assert from 'node:assert/strict';
import { execFile } from 'node:child_process';
import path from 'node:path';
import process from 'node:process';
import { test } from 'node:test';
import { promisify } from 'node:util';
import { inDirectory } from './support/pages.ts';
import { onlyInSoak } from './support/test-size.ts';

const program = path.join(import.meta.dirname, 'support/filled-node.ts');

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
