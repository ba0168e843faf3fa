// Which host names count as this machine's.

import assert from 'node:assert/strict';
import { writeFileSync } from 'node:fs';
import { hostname } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { temporaryDirectory } from '../../../test/support/temporary-directory.ts';
import { virtualClock } from '../../testing/virtual-clock.ts';
import { hostsBytesMax, localNames, publicNamesMax } from './local-names.ts';

/**
 * Returns a function that replaces the hosts file, and tells which of some names are local then.
 */
function fixture(t: TestContext): (text: string | undefined, names: string[]) => string[] {
  const directory = temporaryDirectory(t);
  const clock = virtualClock();
  const isLocal = localNames(clock, join(directory, 'hosts'));
  return (text, names) => {
    if (text !== undefined) writeFileSync(join(directory, 'hosts'), text);
    clock.advance(1_000);
    return names.filter(isLocal);
  };
}

function advertisers(address: string, count: number): string {
  return Array.from({ length: count }, (_, at) => `${address} ads${at}.example.com\n`).join('');
}

test("the machine's own name is local, also without a hosts file", (t) => {
  const own = hostname().toLowerCase();
  assert.deepEqual(fixture(t)(undefined, [own, `${own}.example.com`, '']), [own]);
});

test('the names that the hosts file gives to loopback are local, and no others', (t) => {
  const text = `127.0.1.1\tBox dev.example.com # remark\r\n::1 six\n#127.0.0.1 old\n0.0.0.0 nowhere\n192.0.2.1 far`;
  const local = ['box', 'dev.example.com', 'dev.example.com.', 'six'];
  const others = ['remark', 'old', 'nowhere', 'far', 'www.dev.example.com'];
  assert.deepEqual(fixture(t)(text, [...local, ...others]), local);
});

test('a hosts file that blocks advertisers does not make them local', (t) => {
  const localAmong = fixture(t);
  const own = '127.0.0.1 box app.test dev.example.com\n';
  const names = ['box', 'app.test', 'dev.example.com', 'ads0.example.com'];
  assert.deepEqual(localAmong(own + advertisers('127.0.0.1', publicNamesMax - 1), names), names);
  for (const count of [publicNamesMax, 10_000])
    assert.deepEqual(localAmong(own + advertisers('127.0.0.1', count), names), ['box', 'app.test']);
  assert.deepEqual(localAmong(own + advertisers('0.0.0.0', 10_000), names), names.slice(0, 3));
});

test('a line at which the reading of a long file ends gives no part of a name', (t) => {
  const text = `${'\n127.0.0.1 cut'.padStart(hostsBytesMax)}off\n`;
  assert.deepEqual(fixture(t)(text, ['cut', 'cutoff']), []);
});
