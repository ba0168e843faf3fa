// The order in which the runner ends a test is what the temporary directory relies on.

import assert from 'node:assert/strict';
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { setImmediate } from 'node:timers/promises';
import { temporaryDirectory } from './temporary-directory.ts';

test('a temporary directory outlasts the hooks of its test, and is gone after them', async (t) => {
  let directory = '';
  await t.test('a test whose hook writes a file', (inner) => {
    directory = temporaryDirectory(inner);
    inner.after(async () => {
      await setImmediate();
      writeFileSync(join(directory, 'last words'), '');
    });
  });
  assert.equal(existsSync(directory), false);
});
