// The version that nodes report is the package's.

import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { test } from 'node:test';
import { releaseVersion } from './release.ts';

test('the version of the release is the one in package.json', () => {
  const text = readFileSync(new URL('../../package.json', import.meta.url), 'utf8');
  assert.equal(releaseVersion, (JSON.parse(text) as { version: string }).version);
});
