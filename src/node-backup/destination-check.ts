// Checks that this node can really see the continuous backup. One node, the shipper, writes the
// backup to the destination (a directory or bucket) and reports its progress to all nodes. That
// report alone proves too little: each node may have a directory of its own under the same path,
// and a volume may go away while nothing is written.
//
// The backup is a chain of numbered objects, its records, and every node keeps a fingerprint of the
// last one, the "mark". Each node regularly looks for that record in its own destination, and
// believes the shipper only while it finds it. `watch` has the results of these checks.

import type { Mark } from '../backup/memory.ts';
import type { Objects } from '../backup/objects.ts';
import { isKommanderError } from '../base/errors.ts';
import { messageOf } from '../base/thrown.ts';
import type { Api } from '../node/api/index.ts';
import { messageText, nowMs } from '../node/shared/index.ts';
import type { Continuous, Watch } from './state.ts';

/**
 * The pauses after a check, by its outcome: the record was found (`agreed`), the check `failed`, or
 * it failed in a way that only an administrator can fix (`refused`). A difference must be reported
 * within 30 s.
 */
const pausesMs = { agreed: 10_000, failed: 1_000, refused: 3_000 } as const;
/** A successful check counts for this long, in case the next one hangs. */
const trustMs = 2 * pausesMs.agreed;

/**
 * Begins a check if one is due. The caller has just heard from the shipper, so the mark (the
 * fingerprint of the backup's last record) is up to date.
 */
export function checkDestinationIfDue(api: Api, continuous: Continuous): void {
  const { watch, localState } = continuous;
  const [mark] = localState.summary.marks;
  if (mark === undefined || nowMs(api) < watch.dueMs) return;
  watch.dueMs = Infinity;
  void runCheck(api, continuous, mark);
}

/** Never rejects. */
async function runCheck(api: Api, continuous: Continuous, mark: Mark): Promise<void> {
  const { watch, settings, code: backupModule } = continuous;
  const startMs = nowMs(api);
  const { clock } = api.settings;
  const objects: Objects = {
    ...settings,
    clock,
    signal: watch.closeController.signal,
    mayRetry: () => false,
  };
  try {
    await backupModule.checkMark(objects, mark, watch.seenMark);
    noteDestinationVerified(watch, mark, startMs);
  } catch (error) {
    // The failure is outdated if this node has written a record meanwhile, or is closing.
    if ((watch.agreedMs ?? -Infinity) > startMs || watch.closeController.signal.aborted) return;
    const isRefused = backupModule.needsOperator(error);
    if (isRefused && !watch.isRefused)
      api.observe({ level: 'error', name: 'backup-not-seen', fields: { error } });
    // A store that is unavailable, or denies access, is assumed to keep its records, so the last
    // successful check still counts.
    if (!isKommanderError(error, 'BACKUP_STORE_FAILED')) watch.agreedMs = undefined;
    watch.seenMark = undefined;
    watch.failure = messageText(messageOf(error));
    watch.isRefused = isRefused;
    watch.dueMs = nowMs(api) + (isRefused ? pausesMs.refused : pausesMs.failed);
  }
}

/** Notes that the destination had the record of this mark at a time of the monotonic clock. */
export function noteDestinationVerified(
  watch: Watch,
  mark: Mark | undefined,
  timeMs: number,
): void {
  watch.seenMark = mark;
  watch.agreedMs = Math.max(watch.agreedMs ?? -Infinity, timeMs);
  watch.failure = undefined;
  watch.isRefused = false;
  watch.dueMs = timeMs + pausesMs.agreed;
}

/**
 * The time up to which this node believes the shipper, on the monotonic clock; undefined if it has
 * no reason to think that its destination has any cut.
 */
export function shipperTrustedUntilMs(api: Api, watch: Watch): number | undefined {
  const { agreedMs, failure } = watch;
  if (agreedMs === undefined) return undefined;
  return failure === undefined && nowMs(api) - agreedMs < trustMs ? Infinity : agreedMs;
}
