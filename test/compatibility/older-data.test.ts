// What the releases between the first and the last two have stored opens whole and takes new
// writes. The others are in `released-data.test.ts`.
// Slow: each archive has a cluster on disk.

import { test } from 'node:test';
import { assertArchiveWhole, nightlyNames } from './upgrades/archives.ts';

for (const name of nightlyNames)
  test(`what a release stored in ${name} opens whole, and takes new writes`, (t) =>
    assertArchiveWhole(t, name));
