// `GET /v1/backup/times`: the times to which the continuous backup can be restored. They are read
// from the store as this node sees it, and not from what the cluster believes it has written.

import { assert } from '../../base/assert.ts';
import { type Answer, jsonAnswer, parseQuery } from '../../net/index.ts';
import type { HttpContext, Served } from '../group.ts';

export interface BackupTimesJson {
  /**
   * Milliseconds since 1970, both inclusive. The list is empty without a backup, and before its
   * first cut.
   */
  readonly periods: readonly { readonly fromMs: number; readonly untilMs: number }[];
  /** The newest records are damaged, so that their cuts are not listed. */
  readonly isDamaged: boolean;
}

/**
 * How long a reading is cached. A store may charge for each request, and many pages may be open.
 */
export const backupTimesKeptMs = 5_000;

export interface KeepsBackupTimes extends Served {
  /** The last reading. It is kept while it is under way, and then until `keptUntilMs`. */
  backupTimes?: { readonly reading: Promise<BackupTimesJson>; keptUntilMs: number };
}

/** @throws BACKUP_STORE_FAILED, BACKUP_CORRUPT, INVALID_OPTION */
export async function getBackupTimes(
  served: KeepsBackupTimes,
  { query }: HttpContext,
): Promise<Answer> {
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

async function timesInStore({ node, backup, clock, closing }: Served): Promise<BackupTimesJson> {
  if (backup === undefined) return { periods: [], isDamaged: false };
  const status = node.status().backup;
  assert(status !== undefined, 'a node with the option backup has its status');
  const { backupSettings, newestSound, periodsOf } = await import('../../backup/loaded.ts');
  // The absolute path of the status is used, because the process may have changed its working
  // directory.
  const to = typeof backup.to === 'string' ? status.to : backup.to;
  const settings = await backupSettings({ ...backup, to }, clock);
  const newest = await newestSound({ ...settings, clock, signal: closing, mayRepeat: () => false });
  // The store may have another cluster's backup, which this cluster refuses to continue.
  if (newest === undefined || newest.record.clusterId !== node.status().clusterId)
    return { periods: [], isDamaged: false };
  return { periods: periodsOf(newest.record.spans), isDamaged: newest.damaged.length > 0 };
}
