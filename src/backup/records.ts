// Decides what goes into the next record (numbered object) of a continuous backup. The input is a
// queue of cuts. A cut is a recovery point: a committed index for each partition. To restore a cut,
// the backup needs each partition's base (a full copy) and its tail (the entries from the base up
// to the cut). So for each cut, `draftRecord`
//
// 1. starts to upload a base for each partition that lacks a usable one;
// 2. updates the layout: the partition map with its bases, which all cuts of one record share;
// 3. adds the entries up to the cut, and then the cut itself.
//
// A cut is dropped if a base or entries that it needs are no longer available. `chain` is the
// writer's state of the backup. An upload runs in the background: it takes the copy (`holding`),
// sends it (`uploading`) and ends as `stored`. It is in `chain.uploads.unreferenced` until the
// layout refers to it, and then in `chain.awaitedUploads` if it is not stored yet.

import { crc32 } from 'node:zlib';
import { assert, must } from '../base/assert.ts';
import { encodeRuns } from '../ports/run.ts';
import type { PartitionId } from '../ports/wal.ts';
import { type Entry, type LogIndex, payloadBytesOf, payloadOf } from '../raft/types.ts';
import { timestampWallMs } from '../time/timestamp.ts';
import {
  type Chain,
  isBehind,
  nextSequence,
  type RecordDraft,
  runMsOf,
  shippedIndex,
} from './chain.ts';
import { type Cuts, dequeue, forceNextCut, type TakenCut } from './cuts.ts';
import { type Base, sequenceIn } from './format.ts';
import { nextCutTimeMs, spansWithCut } from './spans.ts';
import { findOrBeginUpload, type Upload, uploadKeyOf, uploadsMax } from './uploads.ts';

export const recordLimits = {
  /** A record ends after this many bytes of entries, if need be without a cut. */
  bytes: 16_777_216,
  cutsMax: 256,
  /** The partitions whose entries are fetched at a time, one page each. */
  fetchesMax: 32,
  /** Fetched entries that wait for a later cut. Any beyond this are fetched again. */
  readAheadBytesMax: 16_777_216,
  /**
   * A base is renewed (replaced by a newer copy) when its tail has twice its size, but not before
   * the tail has this many bytes.
   */
  tailBytesMin: 67_108_864,
  /**
   * A base is also renewed once the first entry after it is this old, or a quarter of the retention
   * period `keep`.
   */
  tailMsMax: 86_400_000,
} as const;

/** The pause in renewing bases after a renewal has failed, for example because a disk is full. */
const renewalPauseMs = 60_000;

/**
 * Takes waiting cuts until the record is full, or needs another layout. Cuts that arrive meanwhile
 * wait for the next record, or slow fetches would put off the write again and again.
 */
export async function draftRecord(chain: Chain, cuts: Cuts): Promise<RecordDraft> {
  const draft: RecordDraft = { sequence: nextSequence(chain), cuts: [], logs: [], byteLength: 0 };
  applyFinishedUploads(chain);
  const waitingCuts = new Set(cuts.unwritten.slice(0, recordLimits.cutsMax));
  for (let cut = cuts.unwritten[0]; cut && waitingCuts.has(cut); cut = cuts.unwritten[0]) {
    if (isBehind(chain, cut)) {
      // The previous shipper (the node that wrote the backup) has already stored more than this
      // cut, so drop it. If it was the last cut, a new one must be taken.
      dequeue(cuts, cut);
      if (cut === cuts.newestCut) forceNextCut(cuts);
      continue;
    }
    const hasContent = draft.cuts.length > 0 || draft.logs.length > 0;
    const timeMs = nextCutTimeMs(chain.timeMs, timestampWallMs(cut.timestamp));
    const neededUploads = beginNeededUploads(chain, cut);
    const needsNewLayout = neededUploads.length > 0 || cut.map.version !== chain.map?.version;
    // A cut with another layout, or from after the clock was set back, begins the next record.
    if (hasContent && (needsNewLayout || timeMs < chain.timeMs)) break;
    // A copy that is newer than the cut cannot restore it. Drop the cut, and ask for a later one.
    if (!(await areBasesUsable(chain, cut, neededUploads))) {
      noteUnsavedWrite(chain, cut.sinceMs);
      dequeue(cuts, cut);
      forceNextCut(cuts);
      continue;
    }
    if (!hasContent) adoptLayout(chain, cut, neededUploads);
    const lastCut =
      [...waitingCuts].findLast(({ map }) => map.version === chain.map?.version) ?? cut;
    if (
      (await tryAddEntries(chain, draft, { cut, lastCut })) &&
      chain.brokenPartitions.size === 0
    ) {
      addCut(chain, draft, { cut, timeMs });
      dequeue(cuts, cut);
    }
    if (isFull(draft)) break;
  }
  return draft;
}

/**
 * Puts finished uploads into the layout.
 *
 * @throws the failure of an upload on which cuts depend
 */
function applyFinishedUploads(chain: Chain): void {
  for (const upload of chain.awaitedUploads) {
    if (upload.state === 'failed') throw upload.failure;
    if (upload.state !== 'stored') continue;
    chain.awaitedUploads.delete(upload);
    const base = must(upload.base, 'a stored upload has its base');
    if (chain.bases.get(base.partitionId)?.name === base.name) setBase(chain, base);
  }
}

/** Whether an upload that cuts depend on has ended, which `draftRecord` must then process. */
export function hasEndedUpload({ awaitedUploads }: Chain): boolean {
  return [...awaitedUploads].some(({ state }) => state !== 'uploading');
}

/**
 * Begins the uploads of the partitions that have no base for this cut, and returns them. A base is
 * of no use if a split or merge has changed the partition's `rangeVersion` since, or if the
 * partition is `brokenPartitions`: part of its base or tail is lost. Nor is it once a command has
 * been edited, because no code would then replay all its entries as they ran.
 */
export function beginNeededUploads(chain: Chain, cut: TakenCut): Upload[] {
  return [...cut.map.entries.values()]
    .filter(({ partitionId: id, rangeVersion }) => {
      const base = chain.bases.get(id);
      if (base?.rangeVersion !== rangeVersion || chain.brokenPartitions.has(id)) return true;
      return chain.origin.predatesEdit(base);
    })
    .map(({ partitionId }) => beginUpload(chain, cut, partitionId));
}

function beginUpload(chain: Chain, cut: TakenCut, partitionId: PartitionId): Upload {
  const { rangeVersion } = must(cut.map.entries.get(partitionId), 'it is in the cut');
  // The copy normally has to reach the cut's index. But a split or merge has just written a
  // snapshot of its own, which lies before the cut and is good enough. Demanding a new snapshot
  // would mean waiting until that one is written, and the new one would serve only later cuts.
  const hasRangeChanged =
    chain.map !== undefined &&
    chain.bases.get(partitionId)?.rangeVersion !== rangeVersion &&
    !chain.brokenPartitions.has(partitionId);
  const cutIndex = hasRangeChanged ? 0 : (cut.indexes.get(partitionId) ?? 0);
  return findOrBeginUpload(chain.uploads, {
    partitionId,
    rangeVersion,
    index: Math.max(cutIndex, shippedIndex(chain, partitionId)),
    mapVersion: cut.map.version,
    sequence: nextSequence(chain),
  });
}

/**
 * Waits until each of these uploads has taken its copy of the partition. Returns whether all the
 * copies exist, and none is later than the cut.
 *
 * @throws the failure of an upload
 */
async function areBasesUsable(
  chain: Chain,
  cut: TakenCut,
  neededUploads: readonly Upload[],
): Promise<boolean> {
  for (const upload of neededUploads) {
    await upload.whenPinned;
    if (upload.state === 'failed') throw upload.failure;
    // `gone`: the replica's range or version was not the requested one. It may only have been
    // behind, so the next cut tries again.
    if (upload.state === 'gone') chain.uploads.unreferenced.delete(uploadKeyOf(upload));
  }
  return neededUploads.every((upload) => isBaseWithinCut(upload, cut));
}

function isBaseWithinCut({ base, partitionId }: Upload, cut: TakenCut): boolean {
  return base !== undefined && base.index <= (cut.indexes.get(partitionId) ?? 0);
}

/** Gives the next record the map of the cut, the bases that it needs, and any that are renewed. */
function adoptLayout(chain: Chain, cut: TakenCut, neededUploads: readonly Upload[]): void {
  const { map } = cut;
  if (map.version !== chain.map?.version) {
    chain.map = map;
    chain.layoutName = undefined;
    chain.readAhead.pages.clear();
    chain.readAhead.byteLength = 0;
    for (const id of chain.bases.keys()) {
      if (map.entries.has(id)) continue;
      for (const each of [chain.bases, chain.tails, chain.brokenPartitions]) each.delete(id);
    }
  }
  for (const upload of neededUploads) {
    useAsBase(chain, upload);
    chain.tails.delete(upload.partitionId);
    chain.brokenPartitions.delete(upload.partitionId);
    if (upload.state !== 'stored') chain.awaitedUploads.add(upload);
    // The entries before the new base are not read, so the time of the first write since the last
    // cut is unknown. Assume the earliest possible: `sinceMs`, when the cluster was last seen at
    // the previous cut.
    noteUnsavedWrite(chain, cut.sinceMs);
  }
  renewBases(chain, cut);
}

function useAsBase(chain: Chain, upload: Upload): void {
  chain.uploads.unreferenced.delete(uploadKeyOf(upload));
  setBase(chain, must(upload.base, 'the upload is held'));
}

function setBase(chain: Chain, base: Base): void {
  chain.bases.set(base.partitionId, base);
  chain.layoutName = undefined;
}

/**
 * Renews the bases that are older than `keep`, and those with long tails. That bounds the age of
 * the objects and the time of a restore, and lets old records be deleted. The old base stays in use
 * until the new one is stored and the entries up to it are shipped.
 */
function renewBases(chain: Chain, cut: TakenCut): void {
  const { unreferenced } = chain.uploads;
  const runMs = runMsOf(chain);
  const tailMsMax = Math.min(recordLimits.tailMsMax, chain.keepMs / 4);
  for (const [key, upload] of unreferenced) {
    const { partitionId, rangeVersion, state, base, failure: error } = upload;
    // Skip unfinished uploads, and those for a later partition map, which are not renewals.
    if (state === 'holding' || state === 'uploading' || upload.mapVersion > cut.map.version)
      continue;
    const tail = chain.tails.get(partitionId);
    const isCurrent = chain.bases.get(partitionId)?.rangeVersion === rangeVersion;
    if (state === 'failed') {
      chain.origin.observe({ level: 'warn', name: 'backup-base-failed', fields: { error } });
      chain.renewalRunMs = runMs + Math.min(tailMsMax, renewalPauseMs);
    }
    // Discard a failed or outdated copy. Any other becomes the partition's base once the backup has
    // the entries up to it. The tail then counts from the new base.
    const index = shippedIndex(chain, partitionId);
    // If the copy is earlier than wanted, the entries after it are shipped once more.
    const isEarly = base !== undefined && base.index < upload.index;
    if (state !== 'stored' || !isCurrent || !base || (!tail && index > base.index && !isEarly))
      unreferenced.delete(key);
    else if (index >= base.index) {
      useAsBase(chain, upload);
      const restartedTail = { fromSequence: upload.sequence, fromRunMs: runMs, byteLength: 0 };
      if (!tail || index === base.index || isEarly) chain.tails.delete(partitionId);
      else chain.tails.set(partitionId, { ...tail, ...restartedTail });
    }
  }
  for (const { partitionId } of oldBases(chain))
    if (mayRenew(chain)) beginUpload(chain, cut, partitionId);
  for (const { partitionId, byteLength, fromRunMs } of chain.tails.values()) {
    if (!mayRenew(chain)) return;
    const baseBytes = chain.bases.get(partitionId)?.byteLength ?? 0;
    // A partition that is stopped would give the same copy again, with as long a tail.
    const isStopped =
      chain.uploads.unreachedIndexes.get(partitionId) === cut.indexes.get(partitionId);
    const isLong = !isStopped && byteLength >= Math.max(recordLimits.tailBytesMin, 2 * baseBytes);
    if (isLong || runMs - fromRunMs >= tailMsMax) beginUpload(chain, cut, partitionId);
  }
}

/** The bases that are older than `keep`, the oldest first. */
function oldBases({ bases, oldSequence }: Chain): Base[] {
  return [...bases.values()]
    .filter(({ name }) => (sequenceIn(name) ?? 0) <= oldSequence)
    .sort((a, b) => (a.name < b.name ? -1 : 1));
}

/**
 * Whether a cut must be forced so that an old base gets renewed. A renewal begins, and enters the
 * layout, only while a cut is written, and an idle cluster takes no cuts.
 */
export function isRenewalDue(chain: Chain): boolean {
  return oldBases(chain).some((base) => {
    const state = chain.uploads.unreferenced.get(uploadKeyOf(base))?.state;
    return state === undefined ? mayRenew(chain) : state !== 'holding' && state !== 'uploading';
  });
}

function mayRenew(chain: Chain): boolean {
  const { uploads, awaitedUploads, renewalRunMs } = chain;
  return (
    runMsOf(chain) >= renewalRunMs && uploads.unreferenced.size + awaitedUploads.size < uploadsMax
  );
}

/** Renews the bases that `isOutdated` chooses. It must be called repeatedly, until none is left. */
export function renewOutdated(chain: Chain, cuts: Cuts, isOutdated: (base: Base) => boolean): void {
  for (const base of chain.bases.values()) {
    // Renewing a base that is a log gains nothing: a new copy is replayed from the same beginning.
    if (base.content.kind === 'log' || !isOutdated(base)) continue;
    const state = tryRenewBase(chain, base.partitionId)?.state;
    // Only a cut puts a finished upload into the backup, and an idle cluster would take no cut.
    if (state !== undefined && state !== 'holding' && state !== 'uploading') forceNextCut(cuts);
  }
}

/** The upload that renews a partition's base, begun now if allowed. A later cut starts using it. */
export function tryRenewBase(chain: Chain, partitionId: PartitionId): Upload | undefined {
  const { lastCut, uploads } = chain;
  const entry = lastCut?.map.entries.get(partitionId);
  if (lastCut === undefined || entry === undefined) return undefined;
  const runningUpload = uploads.unreferenced.get(uploadKeyOf(entry));
  return runningUpload ?? (mayRenew(chain) ? beginUpload(chain, lastCut, partitionId) : undefined);
}

function isFull({ byteLength }: RecordDraft): boolean {
  return byteLength >= recordLimits.bytes;
}

/**
 * Adds the entries up to the cut. Other nodes may have them, so several partitions are fetched at a
 * time, and each fetch also brings what the cuts up to `lastCut` need.
 *
 * @returns false if the record is full
 */
async function tryAddEntries(
  chain: Chain,
  draft: RecordDraft,
  { cut, lastCut }: { readonly cut: TakenCut; readonly lastCut: TakenCut },
): Promise<boolean> {
  const lacking = [...cut.indexes].filter(([id, index]) => shippedIndex(chain, id) !== index);
  const remaining = lacking.values();
  let workerCount = Math.min(lacking.length, recordLimits.fetchesMax);
  const roomBytes = (): number => (recordLimits.bytes - draft.byteLength) / workerCount;
  const work = async (): Promise<void> => {
    for (const [partitionId, cutIndex] of remaining) {
      if (isFull(draft)) break;
      const aheadIndex = Math.max(cutIndex, lastCut.indexes.get(partitionId) ?? 0);
      await addPartition(chain, draft, { partitionId, cutIndex, aheadIndex, roomBytes });
    }
    workerCount -= 1;
  };
  await Promise.all(Array.from({ length: workerCount }, work));
  return !isFull(draft);
}

/**
 * Adds a partition's entries up to `cutIndex`, or until the record is full. If they are lost, the
 * partition joins `brokenPartitions`.
 */
async function addPartition(
  chain: Chain,
  draft: RecordDraft,
  wanted: Record<'cutIndex' | 'aheadIndex', LogIndex> & {
    readonly partitionId: PartitionId;
    /** This partition's share of what the record can still take. */
    readonly roomBytes: () => number;
  },
): Promise<void> {
  const { origin, objects, readAhead } = chain;
  const { partitionId, cutIndex, aheadIndex: throughIndex, roomBytes } = wanted;
  /** @returns whether another page is needed */
  const addPage = (page: readonly Entry[]): boolean => {
    const entries = isFull(draft) ? [] : page.filter(({ index }) => index <= cutIndex);
    if (entries.length > 0) addEntries(chain, draft, { partitionId, entries });
    const rest = page.slice(entries.length);
    const byteLength = readAhead.byteLength + payloadBytesOf(rest);
    if (rest.length > 0 && byteLength <= recordLimits.readAheadBytesMax) {
      readAhead.pages.set(partitionId, rest);
      readAhead.byteLength = byteLength;
    }
    return !isFull(draft) && shippedIndex(chain, partitionId) < cutIndex;
  };
  const keptPage = readAhead.pages.get(partitionId) ?? [];
  readAhead.pages.delete(partitionId);
  readAhead.byteLength -= payloadBytesOf(keptPage);
  assert(readAhead.byteLength >= 0, 'every kept page is counted');
  // A new base may have moved the end of the partition since the page was fetched.
  const isNext = keptPage[0]?.index === shippedIndex(chain, partitionId) + 1;
  if (isNext && !addPage(keptPage)) return;
  const afterIndex = shippedIndex(chain, partitionId);
  const range = { partitionId, afterIndex, throughIndex, needed: { index: cutIndex, roomBytes } };
  for await (const page of origin.entries(range, objects.signal)) if (!addPage(page)) return;
  origin.observe({ level: 'warn', name: 'backup-gap', fields: { partitionId, afterIndex } });
  chain.brokenPartitions.add(partitionId);
}

function addEntries(
  chain: Chain,
  draft: RecordDraft,
  { partitionId, entries }: { readonly partitionId: PartitionId; entries: readonly Entry[] },
): void {
  const runs = Buffer.concat(encodeRuns(entries));
  draft.logs.push({ partitionId, runs });
  draft.byteLength += runs.byteLength;
  const lastEntry = must(entries.at(-1), 'no page is empty');
  const emptyTail = { fromSequence: draft.sequence, fromRunMs: runMsOf(chain), byteLength: 0 };
  const tail = chain.tails.get(partitionId) ?? emptyTail;
  chain.tails.set(partitionId, {
    ...tail,
    partitionId,
    byteLength: tail.byteLength + runs.byteLength,
    index: lastEntry.index,
    checksum: crc32(payloadOf(lastEntry)),
  });
  for (const entry of entries) {
    const timestamp = chain.origin.timestampOf(entry);
    if (timestamp !== undefined) return noteUnsavedWrite(chain, timestampWallMs(timestamp));
  }
}

/**
 * Keeps in `chain.changedMs` the time of the first write that the last cut lacks. If the next cut
 * comes too long after that write, the time in between is listed as not restorable (`spans.ts`).
 * `timeMs` is undefined if the time is unknown.
 */
function noteUnsavedWrite(chain: Chain, timeMs: number | undefined): void {
  chain.changedMs = Math.min(chain.changedMs ?? Infinity, timeMs ?? chain.timeMs);
}

function addCut(chain: Chain, draft: RecordDraft, added: RecordDraft['cuts'][number]): void {
  const { cut, timeMs } = added;
  assert(chain.brokenPartitions.size === 0, 'every partition of a cut has a base');
  assert(!isBehind(chain, cut), 'a cut has all that the records before it have');
  draft.cuts.push(added);
  // The spans are the unbroken series of cuts that the backup lists as restorable.
  chain.spans = spansWithCut(chain.spans, { sequence: draft.sequence, timeMs }, chain);
  chain.isJoined = true;
  chain.timeMs = timeMs;
  chain.changedMs = undefined;
  chain.lastCut = cut;
}
