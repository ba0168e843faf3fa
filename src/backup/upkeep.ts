// Background maintenance of a continuous backup, which is a chain of numbered records with cuts
// (recovery points). A sweep applies retention (`retention.ts`), and a merge pass combines old
// records into larger objects (`record-merges.ts`); the two never run at once. Writing the backup
// depends on neither, so failures are only logged. `head` is the newest record, and its `spans`
// list the cuts that can be restored.

import { sleep } from '../base/sleep.ts';
import type { Chain, Head } from './chain.ts';
import { recordName } from './format.ts';
import type { Objects } from './objects.ts';
import { merge, mergeLimits, newMerging } from './record-merges.ts';
import {
  deleteBefore,
  firstCutToKeep,
  firstNeededSequence,
  missingObject,
  oldSequenceOf,
} from './retention.ts';

const sweepMsMax = 3_600_000;
/** Attempts of one call of the store. The next sweep or pass tries again. */
const attemptsMax = 3;

/**
 * Runs until the signal of the chain's objects is aborted, and never rejects.
 *
 * @param onMissing is called with the name of a lost object that the newest recovery point needs
 * @param ownKeepMs sets the pace of the sweeps, because `chain.keepMs` may be infinite for a while
 */
export async function runMaintenance(
  chain: Chain,
  onMissing: (name: string) => void,
  ownKeepMs: number = chain.keepMs,
): Promise<void> {
  const { clock, signal } = chain.objects;
  const objects = withFewAttempts(chain);
  const merging = newMerging(objects, (error) => warn(chain, 'backup-not-merged', error));
  const sweepMs = Math.min(sweepMsMax, ownKeepMs / 8);
  const sweep = async (head: Head): Promise<void> => {
    // This comes first, so that bases (the full copies of the partitions) are renewed even in a
    // store that refuses to delete.
    chain.oldSequence = await oldSequenceOf({ ...chain, objects }, head);
    // Retention takes two sweeps, so that every listed time can be restored. The first sets
    // `retentionFloor` (the first cut to keep), and the next record stops listing older cuts. The
    // second deletes their objects. But a full store accepts no record until something is deleted.
    // So if no record has applied `retentionFloor` yet, the objects before it are deleted anyway.
    const firstSequence = chain.retentionFloor?.sequence ?? head.spans[0]?.fromSequence;
    if (firstSequence !== undefined) await deleteBefore(objects, firstSequence);
    const missing = await missingObject(objects, head);
    // While the newest recovery point cannot be restored, no more cuts are expired, because only
    // the older ones can still be restored.
    if (missing !== undefined) onMissing(missing);
    else {
      const floor = await firstCutToKeep({ ...chain, objects }, head);
      if (floor !== undefined && floor.sequence > (chain.retentionFloor?.sequence ?? 0))
        chain.retentionFloor = floor;
    }
  };
  const mergeOnce = async (head: Head): Promise<void> => {
    const lostSequence = (await merge(merging, head)) ?? 0;
    if (lostSequence >= firstNeededSequence(chain.head ?? head))
      onMissing(recordName(lostSequence));
  };
  const pauseMs = Math.min(sweepMs, mergeLimits.graceMs);
  let sweepAtMs = clock.monotonicMs();
  let sweptKeepMs = chain.keepMs;
  /**
   * Whether the last sweep has set `retentionFloor` while none was pending. If no record has
   * applied it by the next iteration, the store may be full, so the next sweep runs early.
   */
  let isFloorNew = false;
  for (; !signal.aborted; await sleep(clock, pauseMs, signal)) {
    if (chain.head === undefined) continue;
    const wasFloorPending = chain.retentionFloor !== undefined;
    // A shorter period is how an operator frees a full store, so it must not wait for an hour.
    const isDue = clock.monotonicMs() >= sweepAtMs || chain.keepMs < sweptKeepMs;
    sweptKeepMs = chain.keepMs;
    if (isDue || (isFloorNew && wasFloorPending)) {
      sweepAtMs = clock.monotonicMs() + sweepMs;
      await loggingFailure(chain, 'backup-not-swept', sweep(chain.head));
      isFloorNew = !wasFloorPending && chain.retentionFloor !== undefined;
    }
    await loggingFailure(chain, 'backup-not-merged', mergeOnce(chain.head));
  }
}

/**
 * For a store that keeps refusing writes, and so may be full: deletes at once the objects that only
 * cuts older than the retention period need, although records still list those cuts. Never rejects.
 */
export function freeSpace(chain: Chain): Promise<void> {
  const objects = withFewAttempts(chain);
  const free = async ({ head }: Chain): Promise<void> => {
    if (head === undefined || (await missingObject(objects, head)) !== undefined) return;
    const floor = await firstCutToKeep({ ...chain, objects }, head);
    const firstSequence = floor?.sequence ?? head.spans[0]?.fromSequence;
    if (firstSequence !== undefined) await deleteBefore(objects, firstSequence);
  };
  return loggingFailure(chain, 'backup-not-swept', free(chain));
}

function withFewAttempts({ objects }: Chain): Objects {
  return { ...objects, mayRetry: (_, count) => count < attemptsMax };
}

function loggingFailure(chain: Chain, name: string, work: Promise<void>): Promise<void> {
  return work.catch((error: unknown) => warn(chain, name, error));
}

function warn({ origin, objects }: Chain, name: string, error: unknown): void {
  if (!objects.signal.aborted) origin.observe({ level: 'warn', name, fields: { error } });
}
