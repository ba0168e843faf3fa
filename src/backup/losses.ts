// Decides whether a backup object that the newest recovery point needs is really lost, or only
// seems so. The repair uploads a new base (full copy) of every partition and leaves a period that
// cannot be restored, so it must not begin because a volume was unmounted for a moment. The backup
// is a chain of numbered records, and `head` is the newest. Old records are merged into larger
// objects, which keeps listings short.

import type { Chain, Head } from './chain.ts';
import { checkDestination, newestSequence } from './destination.ts';
import { recordsPrefix, sequenceIn } from './format.ts';
import { getObject, type Objects, problemOf, unlessDamaged } from './objects.ts';
import { RecordReader, wholeContent } from './record-reader.ts';
import { type Findings, noFindings, restorableTimes } from './restorable-times.ts';
import { firstNeededSequence, missingObject, neededStateNames } from './retention.ts';

/**
 * A shortcut for the periodic check, by one listing of the whole destination. Separate listings are
 * the main cost of an idle backup. Returns whether the destination has every object that the newest
 * recovery point needs, and no record from a later shipper.
 */
export async function seemsComplete({ expectation }: Chain, listed: Listed): Promise<boolean> {
  if ((await newestSequence(listed.objects)) > expectation.sequenceMax) return false;
  return (await missingObject(listed.objects, listed.head)) === undefined;
}

/** One listing of the whole destination, and the newest record from before it. */
export interface Listed {
  readonly objects: Objects;
  readonly head: Head;
}

/** What a shipper knows of recovery points that have lost an object, also of old ones. */
export interface PastLoss {
  /** As `backup list` and `backup check` name it. */
  reason: string | undefined;
  /** When to look even if that costs listings, on the monotonic clock. */
  dueMs: number;
  findings: Findings;
}

/** The time between two such looks. */
const pastLossIntervalMs = 300_000;
/** The cache of `restorableTimes` grows with the records, and is emptied at this size. */
const cachedLayoutsMax = 1_000;

/**
 * Brings `loss` up to date. With a whole listing, that costs nothing until something is lost.
 * @throws as `checkDestination`
 */
export async function reviewPastLoss(
  chain: Chain,
  loss: PastLoss,
  { objects, listed }: { readonly objects: Objects; readonly listed: Listed | undefined },
): Promise<void> {
  const nowMs = chain.origin.clock.monotonicMs();
  if (chain.head === undefined) return;
  if (listed !== undefined && loss.reason === undefined) {
    // After a failure or a loss, the cache must not be used again.
    const { findings } = loss;
    loss.findings = noFindings();
    if ((await restorableTimes(listed.objects, listed.head, findings)).lossError === undefined) {
      if (findings.layouts.size < cachedLayoutsMax) loss.findings = findings;
      return;
    }
  } else if (nowMs < loss.dueMs) return;
  // The whole listing may have missed objects that were merged or expired meanwhile.
  const { lossError } = await restorableTimes(objects, chain.head);
  if (lossError !== undefined) await checkDestination(objects, chain.expectation);
  loss.reason = lossError && problemOf(lossError);
  loss.dueMs = nowMs + pastLossIntervalMs;
}

/** Whether a layout (the list of bases) or a chunk of a base exists, and matches its checksum. */
async function isStateIntact(objects: Objects, name: string): Promise<boolean> {
  return (await unlessDamaged(getObject(objects, name, wholeContent))) !== undefined;
}

/**
 * Finds, with a few listings, an object that the newest recovery point needs and the store lacks.
 *
 * @throws as `checkDestination`
 */
export async function findLoss(
  chain: Chain,
  objects: Objects = chain.objects,
): Promise<string | undefined> {
  const { head } = chain;
  if (head === undefined) return undefined;
  const missing = await missingObject(objects, head);
  return missing && (await confirmedLoss(chain, missing, objects));
}

/**
 * Looks again after an object was not found. The destination is checked before and after, so that
 * an unmounted volume does not pass for a lost object.
 *
 * @returns the name of an object that the newest recovery point really lacks, which need not be
 * `name`
 * @throws as `checkDestination`
 */
export async function confirmedLoss(
  chain: Chain,
  name: string,
  objects: Objects = chain.objects,
): Promise<string | undefined> {
  await checkDestination(objects, chain.expectation);
  const { head } = chain;
  if (head === undefined) return undefined;
  const missing =
    (await missingObject(objects, head)) ??
    ((await isNeededAndUnreadable(objects, head, name)) ? name : undefined);
  await checkDestination(objects, chain.expectation);
  return missing;
}

/**
 * Whether the newest recovery point needs the object and it cannot be read. A listing shows no
 * damage.
 */
async function isNeededAndUnreadable(objects: Objects, head: Head, name: string): Promise<boolean> {
  if (!name.startsWith(recordsPrefix))
    return neededStateNames(head).includes(name) && !(await isStateIntact(objects, name));
  const sequence = sequenceIn(name) ?? 0;
  if (sequence < firstNeededSequence(head)) return false;
  return (await unlessDamaged(new RecordReader(objects).get(sequence))) === undefined;
}
