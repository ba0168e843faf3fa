// Tells an object that the newest cut has lost from one that only seems lost. The repair costs new
// bases and a gap, so it must not begin because a volume was unmounted for a moment.

import type { Chain } from './chain.ts';
import { recordsPrefix, sequenceIn } from './format.ts';
import { type Objects, unlessDamaged } from './objects.ts';
import { checkPlace } from './place.ts';
import { RecordReader } from './record-reader.ts';
import { missingObject, tailSequence } from './retention.ts';

/** More records than this take too many listings while they are not merged. A sweep lists them. */
const unmergedMax = 4_000;

/**
 * An object that the newest cut needs and the store lacks, by a few listings.
 * @throws as `checkPlace`
 */
export async function findLoss(
  chain: Chain,
  objects: Objects = chain.objects,
): Promise<string | undefined> {
  const { head, origin } = chain;
  if (head === undefined) return undefined;
  if (head.sequence - tailSequence(head) > unmergedMax && !origin.mayMerge()) return undefined;
  const missing = await missingObject(objects, head);
  return missing && (await confirmedLoss(chain, missing, objects));
}

/**
 * Looks again after an object was not found, while the place is as expected.
 *
 * @returns this object or another, if the newest cut really lacks one
 * @throws as `checkPlace`
 */
export async function confirmedLoss(
  chain: Chain,
  name: string,
  objects: Objects = chain.objects,
): Promise<string | undefined> {
  await checkPlace(objects, chain.expected);
  const { head } = chain;
  if (head === undefined) return undefined;
  const sequence = name.startsWith(recordsPrefix) ? (sequenceIn(name) ?? 0) : 0;
  // A damaged record is listed like any other.
  const isUnread =
    sequence >= tailSequence(head) &&
    (await unlessDamaged(new RecordReader(objects).get(sequence))) === undefined;
  const missing = isUnread ? name : await missingObject(objects, head);
  await checkPlace(objects, chain.expected);
  return missing;
}
