// The examples run and print what they should. They use the built package: `npm test` builds first.
// Slow: each example is a process, and one runs the simulator.

import assert from 'node:assert/strict';
import { writeFile } from 'node:fs/promises';
import path from 'node:path';
import { test } from 'node:test';
import { inDirectory, read, runProgram, withFreePorts } from '../support/pages.ts';
import { anyWarning, expectWarnings } from '../support/warnings.ts';

for (const [example, expected] of [
  ['counter.ts', /^a added 7: the total is 7\nb .* 14\nc .* 21\n$/],
  ['workers.ts', /^(?:invoice [123] for \w+\n){3}every node has seen all invoices\n$/],
  [
    'bank.test.ts',
    /violation at seed \d+: A state machine answers .* on every replica[\s\S]*pass 2/,
  ],
] as const) {
  test(`the example ${example} runs and prints what it should`, async (t) => {
    if (example === 'bank.test.ts') expectWarnings(t, anyWarning);
    await inDirectory(async (directory) => {
      const text = await withFreePorts(read(`examples/${example}`));
      await writeFile(path.join(directory, example), text);
      assert.match(await runProgram(directory, example), expected);
    });
  });
}
