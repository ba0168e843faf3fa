// What `npm test` prints of a green run and of a red one.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { root } from '../support/pages.ts';

/** Runs test files with these bodies. @returns what is printed, with DIR for their folder */
function printed(t: TestContext, bodies: readonly string[]): string {
  mkdirSync(path.join(root, '.kommander'), { recursive: true });
  const folder = path.relative(root, mkdtempSync(path.join(root, '.kommander/reporter-')));
  t.after(() => rmSync(path.join(root, folder), { recursive: true }));
  const files = bodies.map((body, at) => {
    const file = `${folder}/${at}.test.js`;
    writeFileSync(path.join(root, file), `import { describe, test } from 'node:test'; ${body}`);
    return file;
  });
  const words = ['--test', '--test-reporter=./scripts/test-reporter.mjs', ...files];
  const options = { cwd: root, env: { PATH: process.env.PATH }, encoding: 'utf8' } as const;
  return spawnSync(process.execPath, words, options).stdout.replaceAll(folder, 'DIR');
}

test('a green run has a line for each folder and the totals, and nothing that tests write (slow)', (t) => {
  const bodies = ["test('a', () => console.error(new Error('x')));", "test.skip('b', () => {});"];
  assert.match(printed(t, bodies), /^✔ DIR +1 passed, 1 skipped\nℹ tests 2\n(?:ℹ .*\n)+$/);
});

test('a red run ends with each failure and the command that repeats it (slow)', (t) => {
  const text = printed(t, [
    `describe("it's (odd)", () => test('inner', () => { throw new Error('wrong'); }));`,
    "console.error('last words'); process.exit(3);",
  ]);
  assert.match(text, /^✖ DIR +2 failed\n/);
  assert.match(text, /ℹ fail 2\n.*✖ inner\n {2}Error: wrong\n/s);
  assert.ok(text.includes("npm test -- DIR/0.test.js --test-name-pattern='^it.s .odd.$'\n"), text);
  assert.match(text, /last words\n.*\n {2}repeat it: npm test -- DIR\/1\.test\.js\n$/s);
});
