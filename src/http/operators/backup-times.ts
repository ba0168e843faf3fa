// `GET /v1/backup/times`: the times to which the continuous backup can be restored. They are read
// from the store as this node sees it, and not from what the cluster believes it has written. The
// store is the backup's directory or bucket. Its records are the numbered objects that list the
// recovery points.

import type { BackupSettings, Findings } from '../../backup/loaded.ts';
import { assert } from '../../base/assert.ts';
import { type HttpAnswer, jsonAnswer, parseQuery } from '../../net/index.ts';
import type { HttpContext, Served } from '../group.ts';

export interface BackupTimesJson {
  /**
   * Milliseconds since 1970, both inclusive. The list is empty without a backup, and before its
   * first recovery point.
   */
  readonly periods: readonly { readonly fromMs: number; readonly untilMs: number }[];
  /** The newest records are damaged, so that their recovery points are not listed. */
  readonly isDamaged: boolean;
}

/**
 * How long a reading is cached. A store may charge for each request, and many pages may be open.
 */
export const backupTimesKeptMs = 5_000;

/**
 * How long the `Findings` (what earlier readings have learned of the store's objects) are reused,
 * unless an object has vanished.
 */
const findingsKeptMs = 600_000;

export interface KeepsBackupTimes extends Served {
  /** The store stays open, because it may have fetched the credentials of a cloud role. */
  backupSettings?: BackupSettings;
  backupFindings?: { readonly findings: Findings; readonly keptUntilMs: number };
  /** The last reading. It is kept while it is under way, and then until `keptUntilMs`. */
  backupTimes?: { readonly reading: Promise<BackupTimesJson>; keptUntilMs: number };
}

/** @throws BACKUP_STORE_FAILED, BACKUP_CORRUPT, INVALID_OPTION */
export async function getBackupTimes(
  served: KeepsBackupTimes,
  { query }: HttpContext,
): Promise<HttpAnswer> {
  parseQuery(query, []);
  const { clock } = served;
  if (served.backupTimes === undefined || clock.monotonicMs() >= served.backupTimes.keptUntilMs) {
    const reading = timesInStore(served).finally(() => {
      kept.keptUntilMs = clock.monotonicMs() + backupTimesKeptMs;
    });
    const kept = { reading, keptUntilMs: Infinity };
    served.backupTimes = kept;
  }
  return jsonAnswer(200, await served.backupTimes.reading);
}

async function timesInStore(served: KeepsBackupTimes): Promise<BackupTimesJson> {
  const { node, backup, clock, closing, backupFindings: cachedFindings } = served;
  if (backup === undefined) return { periods: [], isDamaged: false };
  const status = node.status().backup;
  assert(status !== undefined, 'a node with the option backup has its status');
  const backupModule = await import('../../backup/loaded.ts');
  // The absolute path of the status is used, because the process may have changed its working
  // directory.
  const to = typeof backup.to === 'string' ? status.to : backup.to;
  served.backupSettings ??= await backupModule.backupSettings({ ...backup, to }, clock);
  const objects = { ...served.backupSettings, clock, signal: closing, mayRetry: () => false };
  // The newest intact record, and the damaged ones that were skipped.
  const newest = await backupModule.newestSound(objects);
  // The store may have another cluster's backup, which this cluster refuses to continue.
  if (newest === undefined || newest.record.clusterId !== node.status().clusterId)
    return { periods: [], isDamaged: false };
  const nowMs = clock.monotonicMs();
  const emptyFindings = {
    findings: backupModule.noFindings(),
    keptUntilMs: nowMs + findingsKeptMs,
  };
  const kept =
    cachedFindings !== undefined && nowMs < cachedFindings.keptUntilMs
      ? cachedFindings
      : emptyFindings;
  delete served.backupFindings;
  const { periods } = await backupModule.restorableTimes(objects, newest.record, kept.findings);
  served.backupFindings = kept;
  return { periods, isDamaged: newest.damaged.length > 0 };
}
