// What `npm test` prints of a green run and of a red one.

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import path from 'node:path';
import { type TestContext, test } from 'node:test';
import { root } from '../support/pages.ts';

/**
 * Runs test files with these bodies at once. The file `printed` beside them has the report so far.
 * @returns what is printed, with DIR for their folder
 */
function printed(t: TestContext, bodies: readonly string[]): string {
  mkdirSync(path.join(root, '.kommander'), { recursive: true });
  const folder = path.relative(root, mkdtempSync(path.join(root, '.kommander/reporter-')));
  t.after(() => rmSync(path.join(root, folder), { recursive: true }));
  const files = bodies.map((body, at) => {
    const file = `${folder}/${at}.test.js`;
    writeFileSync(
      path.join(root, file),
      `import { after, describe, test } from 'node:test'; ${body}`,
    );
    return file;
  });
  const output = path.join(root, folder, 'printed');
  const reporter = [
    '--test-reporter=./scripts/test-reporter.mjs',
    `--test-reporter-destination=${output}`,
  ];
  const words = ['--test', '--test-concurrency=2', ...reporter, ...files];
  const { status } = spawnSync(process.execPath, words, {
    cwd: root,
    env: { PATH: process.env.PATH },
  });
  const text = readFileSync(output, 'utf8').replaceAll(folder, 'DIR');
  assert.equal(status, text.includes('✖') ? 1 : 0, text);
  return text;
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
  assert.match(text, /^✖ DIR +1 failed, 1 failed process\n/m);
  assert.match(text, /ℹ fail 2\n.*✖ inner\n {2}Error: wrong\n/s);
  assert.ok(text.includes("npm test -- DIR/0.test.js --test-name-pattern='^it.s .odd.$'\n"), text);
  assert.match(
    text,
    /exit code 3, .*\n.*\n {2}repeat it: npm test -- DIR\/1\.test\.js\n.*\nlast words\n$/,
  );
});

test('a failure is printed while an earlier process still runs (slow)', (t) => {
  const text = printed(t, [
    `import { readFileSync } from 'node:fs';
    import { until } from '../../test/support/until.ts';
    test('waits', () => until(() => readFileSync(import.meta.dirname + '/printed').includes('✖ early')));`,
    "test('early', () => { throw new Error('wrong'); });",
  ]);
  assert.match(text, /^✖ DIR +1 passed, 1 failed\n/m);
});

test('a process that fails after its tests have passed marks its folder, and says why (slow)', (t) => {
  const text = printed(t, [
    `test('a', () => {});
    process.on('exit', () => { console.error('last words'); process.kill(process.pid, 'SIGKILL'); });`,
  ]);
  assert.match(text, /^✖ DIR +1 passed, 1 failed process\n/m);
  assert.match(text, /signal 'SIGKILL'\n {2}the last test that began: a\n.*\n.*\nlast words\n/);
});

test('a hook that fails at the end of a file makes the run red (slow)', (t) => {
  const text = printed(t, [
    "test('a', () => {}); after(() => { throw new Error('in the hook'); });",
  ]);
  assert.match(text, /✖ a hook of DIR\/0\.test\.js\n {2}Error: in the hook\n/);
});

test('an exception after the end of its test is shown (slow)', (t) => {
  const text = printed(t, [
    "test('a', (t) => t.signal.addEventListener('abort', () => { throw new Error('late'); }));",
  ]);
  assert.match(text, /exit code 1, .*the last output of its process:\n.*Error: late/s);
});

test('a process that exits with 0 before its last test makes the run red (slow)', (t) => {
  const text = printed(t, [
    "test('a', () => {}); test('b', () => process.exit(0)); test('c', () => {});",
  ]);
  assert.match(text, /✖ the process of DIR\/0\.test\.js\n {2}it has exited before its last test/);
});
