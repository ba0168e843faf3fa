// What a release has stored opens whole and takes new writes. The releases themselves wrote the
// archives in test/fixtures/releases, so these files never change.

import assert from 'node:assert/strict';
import { existsSync, globSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import { type TestContext, test } from 'node:test';
import { unpackTar } from 'modern-tar/fs';
import xz from 'xz-decompress';
import { temporaryDirectory } from '../support/temporary-directory.ts';
import { releases } from './upgrades/releases.ts';
import { assertBuildsWhole } from './upgrades/stored-builds.ts';
import { assertGapsWhole } from './upgrades/stored-gaps.ts';
import { assertImagesWhole } from './upgrades/stored-images.ts';
import { assertIndexesWhole } from './upgrades/stored-indexes.ts';
import { assertLeasesWhole } from './upgrades/stored-leases.ts';
import { assertLibraryWhole } from './upgrades/stored-library.ts';
import { assertLogsWhole } from './upgrades/stored-logs.ts';
import { assertManagedStoresWhole } from './upgrades/stored-managed-stores.ts';
import { assertOwnStoresWhole } from './upgrades/stored-own-stores.ts';
import { assertPostingsWhole } from './upgrades/stored-postings.ts';
import { assertSalesWhole } from './upgrades/stored-sales.ts';
import { assertFixedServersWhole, assertServersWhole } from './upgrades/stored-servers.ts';
import { assertServicesWhole } from './upgrades/stored-services.ts';
import { assertSessionsWhole } from './upgrades/stored-sessions.ts';
import { assertStandbysWhole } from './upgrades/stored-standbys.ts';
import { assertTimerOrderWhole } from './upgrades/stored-timer-order.ts';
import { assertTimersWhole } from './upgrades/stored-timers.ts';

const fixtures = join(import.meta.dirname, '../fixtures/releases');

/** The check of each archive, by its release and name. */
const checks: Readonly<Record<string, (t: TestContext, directory: string) => Promise<void>>> = {
  '98b10a7/rocksdb': assertFixedServersWhole,
  '98b10a7/segment': assertFixedServersWhole,
  '98b10a7/sqlite': assertFixedServersWhole,
  'e37f017/library-segment': assertLibraryWhole,
  'e37f017/library-sqlite': assertLibraryWhole,
  'e37f017/server-segment': assertServersWhole,
  'e6bd94c/library-segment': assertServicesWhole,
  'e6bd94c/library-sqlite': assertServicesWhole,
  'e6bd94c/server-segment': assertLeasesWhole,
  '7c0c24c/library-segment': assertPostingsWhole,
  '7c0c24c/library-sqlite': assertPostingsWhole,
  '9068625/library-segment': assertSalesWhole,
  '9068625/library-sqlite': (t, directory) => assertSalesWhole(t, directory, { endsRuns: true }),
  'df12ee8/library-segment': assertBuildsWhole,
  'df12ee8/library-sqlite': (t, directory) => assertBuildsWhole(t, directory, { goesOn: true }),
  '1145c4d/library-segment': assertStandbysWhole,
  '1145c4d/library-sqlite': assertStandbysWhole,
  '1145c4d/log-segment': assertLogsWhole,
  '1145c4d/log-sqlite': assertLogsWhole,
  '12e7dc8/library-segment': assertImagesWhole,
  '12e7dc8/library-sqlite': assertImagesWhole,
  '12e7dc8/log-rocksdb': assertIndexesWhole,
  '12e7dc8/log-segment': assertIndexesWhole,
  '12e7dc8/log-sqlite': assertIndexesWhole,
  'ead77db/library-segment': assertTimersWhole,
  'ead77db/library-sqlite': assertTimersWhole,
  'ead77db/log-rocksdb': assertOwnStoresWhole,
  'ead77db/log-segment': assertOwnStoresWhole,
  'ead77db/log-sqlite': assertOwnStoresWhole,
  '91011f5/library-segment': assertTimerOrderWhole,
  '91011f5/library-sqlite': assertTimerOrderWhole,
  '91011f5/log-rocksdb': assertManagedStoresWhole,
  '91011f5/log-segment': assertManagedStoresWhole,
  '91011f5/log-sqlite': assertManagedStoresWhole,
  'f83039b/library-segment': assertGapsWhole,
  'f83039b/library-sqlite': (t, directory) => assertGapsWhole(t, directory, { isEncrypted: true }),
  'f83039b/log-rocksdb': assertSessionsWhole,
  'f83039b/log-segment': assertSessionsWhole,
  'f83039b/log-sqlite': assertSessionsWhole,
};

/** The archives that every run of the tests opens: one of the first release, one of the last. */
const quickNames = ['98b10a7/segment', 'f83039b/log-segment'];

test('every release has an archive, every archive a check, and the last release a quick one', () => {
  assert.deepEqual(
    [...new Set(Object.keys(checks).map(dirname))].sort(),
    [...releases.keys()].sort(),
  );
  const quick = Object.keys(checks).filter((name) => quickNames.includes(name));
  assert.equal(quick.map(dirname).at(-1), [...releases.keys()].at(-1));
  assert.deepEqual(
    globSync('*/*', { cwd: fixtures }).sort(),
    Object.keys(checks)
      .map((name) => join(`${name}.tar.xz`))
      .sort(),
  );
});

for (const [name, check] of Object.entries(checks)) {
  const mark = quickNames.includes(name) ? '' : ' (slow)';
  test(`what a release stored in ${name} opens whole, and takes new writes${mark}`, async (t) => {
    const directory = temporaryDirectory(t);
    const archive = new Blob([readFileSync(join(fixtures, `${name}.tar.xz`))]);
    await pipeline(new xz.XzReadableStream(archive.stream()), unpackTar(directory));
    // The later archives have a folder of their own name.
    const inner = join(directory, basename(name));
    await check(t, existsSync(inner) ? inner : directory);
  });
}
