// The archives in test/fixtures/releases, each with its check. The releases themselves wrote them,
// so these files never change.

import { existsSync, readFileSync } from 'node:fs';
import { basename, dirname, join } from 'node:path';
import { pipeline } from 'node:stream/promises';
import type { TestContext } from 'node:test';
import { unpackTar } from 'modern-tar/fs';
import xz from 'xz-decompress';
import { must } from '../../../src/base/assert.ts';
import { temporaryDirectory } from '../../support/temporary-directory.ts';
import { releases } from './releases.ts';
import { assertBuildsWhole } from './stored-builds.ts';
import { assertFirstVersionsWhole } from './stored-first-versions.ts';
import { assertGapsWhole } from './stored-gaps.ts';
import { assertImagesWhole } from './stored-images.ts';
import { assertIndexesWhole } from './stored-indexes.ts';
import { assertLeasesWhole } from './stored-leases.ts';
import { assertLibraryWhole } from './stored-library.ts';
import { assertLogsWhole } from './stored-logs.ts';
import { assertManagedStoresWhole } from './stored-managed-stores.ts';
import { assertNamedLogsWhole } from './stored-named-logs.ts';
import { assertOwnStoresWhole } from './stored-own-stores.ts';
import { assertPostingsWhole } from './stored-postings.ts';
import { assertSalesWhole } from './stored-sales.ts';
import { assertFixedServersWhole, assertServersWhole } from './stored-servers.ts';
import { assertServicesWhole } from './stored-services.ts';
import { assertSessionsWhole } from './stored-sessions.ts';
import { assertStandbysWhole } from './stored-standbys.ts';
import { assertSweepsWhole } from './stored-sweeps.ts';
import { assertTimerOrderWhole } from './stored-timer-order.ts';
import { assertTimersWhole } from './stored-timers.ts';
import { assertTransactionsWhole } from './stored-transactions.ts';

export const fixtures: string = join(import.meta.dirname, '../../fixtures/releases');

/** The check of each archive, by its release and name. */
export const checks: Readonly<
  Record<string, (t: TestContext, directory: string) => Promise<void>>
> = {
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
  'ea72d37/library-segment': assertSweepsWhole,
  'ea72d37/library-sqlite': assertSweepsWhole,
  '71826d5/first-segment': assertFirstVersionsWhole,
  '71826d5/library-segment': assertTransactionsWhole,
  '71826d5/library-sqlite': assertTransactionsWhole,
  '71826d5/log-rocksdb': assertNamedLogsWhole,
  '71826d5/log-segment': assertNamedLogsWhole,
  '71826d5/log-sqlite': assertNamedLogsWhole,
};

const olderCommits = [...releases.keys()].slice(1, -2);
const isOlder = (name: string): boolean => olderCommits.includes(dirname(name));

/** The archives of the first release and of the last two. */
export const gateNames: readonly string[] = Object.keys(checks).filter((name) => !isOlder(name));
/** All other archives. */
export const nightlyNames: readonly string[] = Object.keys(checks).filter(isOlder);

/** Unpacks an archive, and runs its check. */
export async function assertArchiveWhole(t: TestContext, name: string): Promise<void> {
  const directory = temporaryDirectory(t);
  const archive = new Blob([readFileSync(join(fixtures, `${name}.tar.xz`))]);
  await pipeline(new xz.XzReadableStream(archive.stream()), unpackTar(directory));
  // The later archives have a folder of their own name.
  const inner = join(directory, basename(name));
  await must(checks[name], 'it has a check')(t, existsSync(inner) ? inner : directory);
}
