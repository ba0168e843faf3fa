// Files named on the command line: unreadable ones are refused with advice.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { lacks } from '../../test/support/needs.ts';
import { temporaryDirectory } from '../../test/support/temporary-directory.ts';
import { readWrittenText } from './written-file.ts';

test('a directory, another encoding and a path that only a shell knows are refused in words', (t) => {
  const directory = temporaryDirectory(t);
  const latin1 = join(directory, 'latin1');
  writeFileSync(latin1, Buffer.from('größe', 'latin1'));
  for (const [path, message] of [
    [directory, 'it is a directory, not a file'],
    [latin1, /save it as UTF-8$/],
    ['~/options.json', /^ENOENT.*; only a shell knows what ~ is: write the whole path$/],
    ['none.json', /^ENOENT: no such file or directory, open '.*none\.json'$/],
  ] as const) {
    assert.throws(() => readWrittenText(path), { message });
  }
  const file = join(directory, 'utf16');
  writeFileSync(file, Buffer.from('\uFEFFtext', 'utf16le'));
  assert.equal(readWrittenText(file), 'text');
});

test('a file without end is refused in words', { skip: lacks('POSIX') }, () => {
  const message = 'it is larger than 1048576 bytes: is it the right file?';
  assert.throws(() => readWrittenText('/dev/zero'), { message });
});
