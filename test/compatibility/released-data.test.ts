// What the first release and the last two have stored opens whole and takes new writes. The other
// releases are in `older-data.test.ts`.

import assert from 'node:assert/strict';
import { globSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { test } from 'node:test';
import { assertArchiveWhole, checks, fixtures, gateNames } from './upgrades/archives.ts';
import { releases } from './upgrades/releases.ts';

/** The archives that every run of the tests opens: one of the first release, one of the last. */
const quickNames = ['98b10a7/segment', '71826d5/library-sqlite'];

test('every release has an archive, every archive a check, and the last release a quick one', () => {
  assert.deepEqual(
    [...new Set(Object.keys(checks).map(dirname))].sort(),
    [...releases.keys()].sort(),
  );
  const quick = gateNames.filter((name) => quickNames.includes(name));
  assert.equal(quick.map(dirname).at(-1), [...releases.keys()].at(-1));
  assert.deepEqual(
    globSync('*/*', { cwd: fixtures }).sort(),
    Object.keys(checks)
      .map((name) => join(`${name}.tar.xz`))
      .sort(),
  );
});

for (const name of gateNames) {
  const mark = quickNames.includes(name) ? '' : ' (slow)';
  test(`what a release stored in ${name} opens whole, and takes new writes${mark}`, (t) =>
    assertArchiveWhole(t, name));
}
