// Decides which cuts are too old to keep, and deletes the objects that only they need. It also
// checks that the store still has what the newest recovery point needs
// (docs/internals/backups.md#retention).
//
// A continuous backup is a chain of numbered records with cuts (recovery points). A cut needs a
// base (full copy) of each partition, stored in pieces (chunks), the layout that lists those bases,
// and the records with the entries since. Old records are merged into larger objects (bundles). The
// head is the newest record; its `spans` list the cuts that can be restored. `keep` is the
// retention period.

import { assert } from '../base/assert.ts';
import { listBundles, singleRecordsIn } from './bundles.ts';
import { type Chain, type Head, runMsOf } from './chain.ts';
import {
  type BackupRecord,
  type Base,
  lastCutSequence,
  layoutCodec,
  pieceName,
  recordName,
  sequenceIn,
  statesPrefix,
} from './format.ts';
import { deleteObjects, getObject, namesIn, type Objects, unlessDamaged } from './objects.ts';
import { RecordReader } from './record-reader.ts';
import type { CutPosition } from './spans.ts';

/**
 * Deletes the objects that only cuts before this record need. If the record or its layout cannot be
 * read, nothing is deleted until that record is itself too old to keep.
 *
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function deleteBefore(objects: Objects, firstSequence: number): Promise<void> {
  const bundles = await listBundles(objects);
  const first = await unlessDamaged(new RecordReader(objects, bundles).get(firstSequence));
  const layout = first && (await unlessDamaged(getObject(objects, first.layout, layoutCodec)));
  if (first === undefined || layout === undefined) return;
  const { neededSequence } = first;
  assert(neededSequence <= firstSequence, 'a cut needs its own record');
  const isObsolete = needlessRule(first, layout.bases);
  // The names are streamed, because a backup may have millions.
  async function* obsoleteNames(): AsyncGenerator<string, undefined> {
    for await (const name of namesIn(objects, statesPrefix)) if (isObsolete(name)) yield name;
    for (const { name, throughSequence } of bundles)
      if (throughSequence < neededSequence) yield name;
    const older = { fromSequence: 1, throughSequence: neededSequence - 1 };
    for await (const sequence of singleRecordsIn(objects, older)) yield recordName(sequence);
  }
  await deleteObjects(objects, obsoleteNames());
}

/** A test for the layouts and pieces that neither `first` nor a later record needs. */
function needlessRule(first: BackupRecord, bases: readonly Base[]): (name: string) => boolean {
  const referencedNames = new Set([first.layout, ...bases.map(({ name }) => name)]);
  return (name) =>
    (sequenceIn(name) ?? Infinity) < first.neededSequence &&
    !referencedNames.has(name.replace(/\/\d+$/, ''));
}

/** The first record whose entries the newest recovery point needs. */
export function firstNeededSequence({ sequence, tails }: BackupRecord): number {
  return tails.reduce((min, { fromSequence }) => Math.min(min, fromSequence), sequence);
}

/**
 * An object that the newest recovery point needs, and the store lacks. It reads listings only.
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function missingObject(objects: Objects, head: Head): Promise<string | undefined> {
  const unseen = new Set(neededStateNames(head));
  for await (const name of namesIn(objects, statesPrefix)) unseen.delete(name);
  const [missing] = unseen;
  if (missing !== undefined) return missing;
  const fromSequence = firstNeededSequence(head);
  const isStored = new Uint8Array(head.sequence + 1 - fromSequence);
  // Single records are listed first. One that is merged meanwhile is then in a listed bundle.
  const range = { fromSequence, throughSequence: head.sequence };
  for await (const sequence of singleRecordsIn(objects, range))
    isStored[sequence - fromSequence] = 1;
  if (!isStored.includes(0)) return undefined;
  for (const bundle of await listBundles(objects)) {
    const end = bundle.throughSequence + 1 - fromSequence;
    if (end > 0) isStored.fill(1, Math.max(0, bundle.fromSequence - fromSequence), end);
  }
  const at = isStored.lastIndexOf(0);
  return at === -1 ? undefined : recordName(fromSequence + at);
}

/** The names of the layout and the pieces that the newest recovery point needs. */
export function neededStateNames(head: Head): string[] {
  return [head.layout, ...head.bases.flatMap(pieceNames)];
}

/** The names of the pieces of a base that is completely uploaded. */
export function pieceNames(base: Base): string[] {
  return Array.from({ length: base.pieceCount }, (_, at) => pieceName(base, at));
}

/**
 * The first cut to keep: the one that a restore to the time `keep` ago would use.
 *
 * @returns undefined if no earlier cut is listed
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function firstCutToKeep(chain: Chain, head: Head): Promise<CutPosition | undefined> {
  const { spans } = head;
  const fromSequence = spans[0]?.fromSequence ?? head.sequence;
  const reader = new RecordReader(chain.objects);
  const listedRange = { fromSequence, throughSequence: head.sequence };
  const lastExpiredRecord = await reader.findLast(listedRange, (record) => isOld(chain, record));
  const cutSequence = lastExpiredRecord === undefined ? 0 : lastCutSequence(lastExpiredRecord);
  const span = spans.findLast((each) => each.fromSequence <= cutSequence);
  const sequence = Math.min(cutSequence, span?.throughSequence ?? 0);
  if (sequence <= fromSequence) return undefined;
  assert(sequence <= (spans.at(-1)?.throughSequence ?? 0), 'the newest recovery point is kept');
  const [firstCut] = (await unlessDamaged(reader.get(sequence)))?.cuts ?? [];
  return firstCut && { sequence, timeMs: firstCut.timeMs };
}

/**
 * The highest sequence in the name of a base that is older than `keep`; 0 if no base is. A base is
 * as old as the record with that sequence. It counts as old if either the running time or the wall
 * clock says so, because a needless renewal loses nothing.
 *
 * @throws BACKUP_STORE_FAILED, ABORTED
 */
export async function oldSequenceOf(chain: Chain, head: Head): Promise<number> {
  const reader = new RecordReader(chain.objects);
  const sequences = new Set(head.bases.map(({ name }) => sequenceIn(name) ?? 0));
  let { oldSequence } = chain;
  for (const sequence of [...sequences].sort((a, b) => a - b)) {
    if (sequence <= oldSequence) continue;
    // A record is deleted only when it is older than `keep`.
    const record = await unlessDamaged(reader.get(sequence));
    if (record !== undefined && Math.max(...agesOf(chain, record)) < chain.keepMs) break;
    oldSequence = sequence;
  }
  return oldSequence;
}

/**
 * A record must be older than `keep` by both the backup's running time (`runMs`) and the wall
 * clock, so a wrong clock deletes nothing.
 */
function isOld(chain: Chain, record: BackupRecord): boolean {
  return Math.min(...agesOf(chain, record)) >= chain.keepMs;
}

function agesOf(chain: Chain, { runMs, writtenMs }: BackupRecord): [number, number] {
  return [runMsOf(chain) - runMs, chain.origin.clock.wallMs() - writtenMs];
}
