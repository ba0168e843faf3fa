// Where the program of a thread is found.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { threadProgram } from './thread-program.ts';

test('a bundle that keeps the paths of its build, as webpack does, is told that it lacks the files', () => {
  const request = {
    caller: 'wal/sqlite',
    program: 'wal/sqlite/worker',
    feature: '',
    alternative: '',
  };
  const programIn = (folder: string): URL =>
    threadProgram({
      ...request,
      callerUrl: new URL(`${folder}/wal/sqlite.ts`, import.meta.url).href,
    });
  assert.match(programIn('..').href, /src\/wal\/sqlite\/worker\.ts$/);
  assert.throws(() => programIn('../gone'), { code: 'MISSING_DEPENDENCY' });
});
