// Each example has one command, which the manual names. Nothing is built or started here.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, readdirSync } from 'node:fs';
import path from 'node:path';
import { test } from 'node:test';
import { read, root } from '../support/pages.ts';

/** It is a class for other programs, and its command is `npm run test:keyv`. */
const notPrograms = ['README.md', 'keyv-store.ts'];

test('`npm run example` knows every example, and each example names that command', () => {
  const entries = readdirSync(path.join(root, 'examples')).filter(
    (entry) => !notPrograms.includes(entry),
  );
  const nameOf = (entry: string): string => entry.replace(/(?:\.test)?\.ts$/, '');
  const options = { cwd: root, encoding: 'utf8', stdio: 'pipe' } as const;
  const listed = execFileSync(process.execPath, ['scripts/example.mjs'], options);
  assert.deepEqual(listed.trim().split('\n').sort(), entries.map(nameOf).sort());
  for (const entry of entries) {
    const text = read(`examples/${entry}${entry.endsWith('.ts') ? '' : '/README.md'}`);
    assert.ok(text.includes(`npm run example -- ${nameOf(entry)}`), entry);
  }
});

test('the files that `npm run example` starts exist', () => {
  for (const file of read('scripts/example.mjs').match(/examples\/[\w./-]+/g) ?? assert.fail())
    assert.ok(existsSync(path.join(root, file)), file);
});
