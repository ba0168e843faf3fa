// A diagnostic report waits for every worker thread, so a start must not ask for one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import type * as Runtime from '../../../src/ports/runtime.ts';
import { lacks } from '../../support/needs.ts';

test('the version of the C library is found without a report', {
  skip: lacks('Linux'),
}, async (t) => {
  const { header } = process.report.getReport() as { header: { glibcVersionRuntime?: string } };
  t.mock.method(process.report, 'getReport', () => assert.fail('a report was asked for'));
  // The module remembers the version, so this test needs its own copy.
  const url = new URL('../../../src/ports/runtime.ts?fresh', import.meta.url);
  const { glibcVersion } = (await import(url.href)) as typeof Runtime;
  assert.equal(glibcVersion(), header.glibcVersionRuntime);
});
