// Looks after the store beside the shipping of records: sweeps it (`retention.ts`) and merges its
// records (`merging.ts`), one at a time. Neither holds up a record, so failures are only logged.

import { pause } from '../ports/pauses.ts';
import type { Chain, Head } from './chain.ts';
import { recordName } from './format.ts';
import { merge, mergeLimits, newMerging } from './merging.ts';
import type { Objects } from './objects.ts';
import { deleteBefore, floorOf, missingObject, tailSequence } from './retention.ts';

const sweepMsMax = 3_600_000;
/** Attempts of one call of the store. The next sweep or pass tries again. */
const attemptsMax = 3;

/**
 * Runs until the signal of the chain's objects is aborted, and never rejects.
 * @param onMissing hears the name of an object that the newest cut needs, and cannot have
 */
export async function keepUp(chain: Chain, onMissing: (name: string) => void): Promise<void> {
  const { origin, keepMs } = chain;
  const { clock, signal } = chain.objects;
  const objects = impatient(chain);
  const merging = newMerging(objects);
  const sweepMs = Math.min(sweepMsMax, keepMs / 8);
  const sweep = async (head: Head): Promise<void> => {
    // A record gives up old cuts first, and their objects go one sweep later, so that every listed
    // time can be restored. But a full store takes no record until something is deleted.
    const firstSequence = chain.floor?.sequence ?? head.spans[0]?.fromSequence;
    if (firstSequence !== undefined) await deleteBefore(objects, firstSequence);
    const missing = await missingObject(objects, head);
    // While the newest cut cannot be restored, the older ones are all that there is.
    if (missing !== undefined) onMissing(missing);
    else {
      const floor = await floorOf({ ...chain, objects }, head);
      if (floor !== undefined && floor.sequence > (chain.floor?.sequence ?? 0)) chain.floor = floor;
    }
  };
  const mergeOnce = async (head: Head): Promise<void> => {
    const lostSequence = (await merge(merging, head)) ?? 0;
    if (lostSequence >= tailSequence(chain.head ?? head)) onMissing(recordName(lostSequence));
  };
  const pauseMs = Math.min(sweepMs, mergeLimits.graceMs);
  let sweepAtMs = clock.monotonicMs();
  /** Whether the last sweep has given up cuts that every record so far had listed. */
  let isFloorNew = false;
  for (; !signal.aborted; await pause(clock, pauseMs, { signal })) {
    if (chain.head === undefined) continue;
    const wasUnlisted = chain.floor !== undefined;
    if (clock.monotonicMs() >= sweepAtMs || (isFloorNew && wasUnlisted)) {
      sweepAtMs = clock.monotonicMs() + sweepMs;
      await logged(chain, 'backup-not-swept', sweep(chain.head));
      isFloorNew = !wasUnlisted && chain.floor !== undefined;
    }
    // An earlier release would take merged records for lost.
    if (origin.mayMerge()) await logged(chain, 'backup-not-merged', mergeOnce(chain.head));
  }
}

/** Deletes the cuts beyond `keep` at once, although no record has given them up. Never rejects. */
export function freeRoom(chain: Chain): Promise<void> {
  const objects = impatient(chain);
  const free = async ({ head }: Chain): Promise<void> => {
    if (head === undefined || (await missingObject(objects, head)) !== undefined) return;
    const floor = await floorOf({ ...chain, objects }, head);
    const firstSequence = floor?.sequence ?? head.spans[0]?.fromSequence;
    if (firstSequence !== undefined) await deleteBefore(objects, firstSequence);
  };
  return logged(chain, 'backup-not-swept', free(chain));
}

function impatient({ objects }: Chain): Objects {
  return { ...objects, mayRepeat: (_, count) => count < attemptsMax };
}

function logged({ origin, objects }: Chain, name: string, work: Promise<void>): Promise<void> {
  return work.catch((error: unknown) => {
    if (!objects.signal.aborted) origin.observe({ level: 'warn', name, fields: { error } });
  });
}
