// A continuous backup is a chain of numbered objects, the records, in a directory or bucket (the
// store). One node, the shipper, appends them. This file loads the shipper's state from the newest
// record, and writes the next one. A record is written only under the next free name, so two
// shippers, or two clusters, never both continue from the same record
// (docs/internals/backups.md#the-shipper).
//
// A record has new log entries and cuts. A cut is a recovery point: a committed index for each
// partition. A restore loads each partition's base (a full copy), and replays its tail (the entries
// after that copy) up to the cut. Each record also names a layout, an object that lists the
// partition map and the bases, and it lists the spans: the unbroken series of restorable cuts.
//
// `keep` is the retention period. `origin` is the cluster that is backed up, and
// `origin.localState` is what its nodes store about the backup on their own disks.

import { assert, must } from '../base/assert.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { Entry, LogIndex } from '../raft/types.ts';
import type { TakenCut } from './cuts.ts';
import { type Expectation, guardedStore } from './destination.ts';
import {
  type BackupRecord,
  type Base,
  lastCutSequence,
  layoutCodec,
  layoutName,
  recordCodec,
  recordName,
  runtimePart,
  type Span,
  type Tail,
} from './format.ts';
import { markOf, withMark } from './marks.ts';
import type { Cut, KeptCut } from './memory.ts';
import { getObject, newestSound, type Objects, putObject, unlessDamaged } from './objects.ts';
import type { Origin } from './origin.ts';
import { type CutPosition, spansFromCut } from './spans.ts';
import { newUploads, type Upload, type Uploads } from './uploads.ts';

/** The newest record without its entries, and the bases that it names. */
export interface Head extends BackupRecord {
  readonly bases: readonly Base[];
  readonly nextPartitionId: PartitionId;
}

/**
 * The shipper's state of the backup. It is read from the store, and is dropped and read again at
 * the first failure that is not an outage of the store.
 */
export interface Chain {
  readonly origin: Origin;
  /**
   * The store. It writes and deletes only while it still has the newest record, which
   * `expectation.mark` identifies by number and digest.
   */
  readonly objects: Objects;
  readonly expectation: Expectation;
  /** The number of the newest record if that was damaged when the chain was loaded, or else 0. */
  readonly damagedSequence: number;
  /** The longest retention period of any member; infinite while that is in doubt. */
  keepMs: number;
  readonly intervalMs: number;
  /** The uploads of bases. `uploads.unreferenced` are those that no layout refers to yet. */
  readonly uploads: Uploads;
  /** Added to the monotonic time, it gives `runMs`: for how long the backup has run. */
  readonly runOffsetMs: number;
  /** The newest intact record; undefined while the store is empty. */
  head: Head | undefined;
  /** `map` and `bases` are the layout of the next record. `layoutName` is set once it is stored. */
  map: PartitionMap | undefined;
  readonly bases: Map<PartitionId, Base>;
  layoutName: string | undefined;
  readonly tails: Map<PartitionId, Tail>;
  /** The partitions whose base or entries are incomplete. No cut is written before a new base. */
  readonly brokenPartitions: Set<PartitionId>;
  /**
   * The unfinished uploads of bases that written cuts need. Until all have finished, those cuts
   * cannot be restored, so each new record repeats the `spans` of the one before.
   */
  readonly awaitedUploads: Set<Upload>;
  /** Fetched entries that belong to later cuts or records, and the bytes of their payloads. */
  readonly readAhead: { readonly pages: Map<PartitionId, readonly Entry[]>; byteLength: number };
  spans: readonly Span[];
  /** Whether the last span ends with the last cut, so that the next cut may extend that span. */
  isJoined: boolean;
  /** `timeMs` is the time of the last cut, and `changedMs` that of the first write after it. */
  timeMs: number;
  changedMs: number | undefined;
  /** The last cut that this shipper has added, and the last one that can also be restored. */
  lastCut: TakenCut | undefined;
  storedCut: TakenCut | undefined;
  /** After a failure, no base is renewed (replaced by a newer copy) before this `runMs`. */
  renewalRunMs: number;
  /** The bases whose names have at most this sequence are older than `keep`. Retention sets it. */
  oldSequence: number;
  /** The first cut to keep. Retention sets it, and the record that drops older cuts clears it. */
  retentionFloor: CutPosition | undefined;
}

/** The part of a record that is gathered while it is made. */
export interface RecordDraft {
  readonly sequence: number;
  readonly cuts: { readonly cut: TakenCut; readonly timeMs: number }[];
  readonly logs: BackupRecord['logs'][number][];
  byteLength: number;
}

/**
 * Reads whatever backup the destination has. `ownership.ts` decides whether it may be continued.
 * @throws BACKUP_CORRUPT, BACKUP_STORE_FAILED
 */
export async function loadChain(
  options: Pick<Chain, 'origin' | 'objects' | 'keepMs' | 'intervalMs'>,
  onUploaded: () => void,
): Promise<Chain> {
  const { origin, keepMs } = options;
  const agreedMs = origin.clock.monotonicMs();
  const { record, damaged = [] } = (await newestSound(options.objects)) ?? {};
  const damagedSequence = damaged[0]?.sequence ?? 0;
  const expectation: Expectation = {
    mark: record && markOf(options.objects.title, record),
    sequenceMax: Math.max(damagedSequence, record?.sequence ?? 0),
    agreedMs,
  };
  const objects: Objects = {
    ...options.objects,
    store: guardedStore(options.objects, expectation),
    newestName: () => expectation.mark && recordName(expectation.mark.sequence),
  };
  const layout = record && (await unlessDamaged(getObject(objects, record.layout, layoutCodec)));
  // A restore cannot replay across a damaged record, or without a layout.
  const isIntact = layout !== undefined && damagedSequence === 0;
  // A base has a `pieceCount` of 0 while it is being uploaded, so that upload was interrupted.
  const isBroken = ({ pieceCount }: Base): boolean => pieceCount === 0 || !isIntact;
  const { bases = [], map } = layout ?? {};
  const { spans = [], tails = [], runMs = 0, writtenMs = Infinity } = record ?? {};
  // Retention goes by the backup's running time, but no shipper has measured the time since the
  // last record. The wall clock estimates it. That clock may be years off, so the estimate is
  // capped at a tenth of the retention period `keep`.
  const unmeasuredMs = Math.max(0, Math.min(origin.clock.wallMs() - writtenMs, keepMs / 10));
  return {
    ...options,
    objects,
    expectation,
    damagedSequence,
    uploads: newUploads({ origin, objects, onEnd: onUploaded }),
    runOffsetMs: runMs + unmeasuredMs - origin.clock.monotonicMs(),
    head: record && { ...record, logs: [], bases, nextPartitionId: map?.nextPartitionId ?? 0 },
    map,
    bases: new Map(bases.map((base) => [base.partitionId, base])),
    // Under another runtime, the layout is stored again with a name that tells so.
    layoutName:
      layout && record?.layout.includes(runtimePart(origin.runtime)) ? record.layout : undefined,
    tails: new Map(layout && tails.map((tail) => [tail.partitionId, tail])),
    brokenPartitions: new Set(bases.filter(isBroken).map(({ partitionId }) => partitionId)),
    awaitedUploads: new Set(),
    readAhead: { pages: new Map(), byteLength: 0 },
    spans,
    isJoined:
      record !== undefined && isIntact && spans.at(-1)?.throughSequence === lastCutSequence(record),
    timeMs: record?.timeMs ?? 0,
    changedMs: record?.changedMs,
    lastCut: undefined,
    storedCut: undefined,
    renewalRunMs: 0,
    oldSequence: 0,
    retentionFloor: undefined,
  };
}

/** For how long the backup has run, by the monotonic clocks of its shippers. */
export function runMsOf({ origin, runOffsetMs }: Chain): number {
  return Math.floor(runOffsetMs + origin.clock.monotonicMs());
}

/** The number of the record that is written next. */
export function nextSequence({ head, damagedSequence }: Chain): number {
  return Math.max(head?.sequence ?? 0, damagedSequence) + 1;
}

/** The last entry of a partition that the chain has; 0 if it has none. */
export function shippedIndex({ tails, bases }: Chain, partitionId: PartitionId): LogIndex {
  return (tails.get(partitionId) ?? bases.get(partitionId))?.index ?? 0;
}

/** Whether the chain already has a later partition map than the cut, or later entries. */
export function isBehind(chain: Chain, cut: Cut): boolean {
  if (cut.map.version < (chain.map?.version ?? 0)) return true;
  return [...cut.indexes].some(([partitionId, index]) => index < shippedIndex(chain, partitionId));
}

/**
 * Writes the next record, after its layout.
 *
 * @returns false if another shipper has written one; the chain must then be loaded again
 */
export async function tryAppend(
  chain: Chain,
  draft: RecordDraft,
  map: PartitionMap,
): Promise<boolean> {
  const { origin, objects, head, retentionFloor, lastCut } = chain;
  const { sequence } = draft;
  assert(sequence === nextSequence(chain), 'no record was written since the draft began');
  const bases = [...chain.bases.values()].sort((a, b) => a.partitionId - b.partitionId);
  if (chain.layoutName === undefined) {
    const name = layoutName(
      sequence,
      head?.layout,
      runtimePart(origin.runtime) + origin.uniqueSuffix(),
    );
    const layout = { map, system: origin.systemPosition(), bases };
    if (!(await putObject(objects, name, layoutCodec, layout))) return false;
    chain.layoutName = name;
  }
  const areBasesStored = chain.awaitedUploads.size === 0;
  const restorableSpans = areBasesStored ? chain.spans : (head?.spans ?? []);
  const tails = [...chain.tails.values()];
  // Retention deletes objects by the record number in their names. It must spare the records that
  // hold the tails, and the uploads that are unfinished or not yet in the layout.
  const neededSequences = [
    ...tails.map((tail) => tail.fromSequence),
    ...[...chain.uploads.unreferenced.values(), ...chain.awaitedUploads].map(
      (upload) => upload.sequence,
    ),
  ];
  const record: BackupRecord = {
    clusterId: origin.clusterId,
    sequence,
    writtenMs: Math.max(0, origin.clock.wallMs()),
    runMs: runMsOf(chain),
    layout: chain.layoutName,
    neededSequence: neededSequences.reduce((a, b) => Math.min(a, b), sequence),
    previousSequence: head === undefined ? 0 : lastCutSequence(head),
    timeMs: chain.timeMs,
    changedMs: chain.changedMs,
    spans:
      retentionFloor === undefined
        ? restorableSpans
        : spansFromCut(restorableSpans, retentionFloor),
    tails,
    cuts: draft.cuts.map(({ cut: { timestamp, indexes }, timeMs }) => ({
      timeMs,
      timestamp,
      indexes: tails.map(({ partitionId }) => indexes.get(partitionId) ?? 0),
    })),
    logs: draft.logs,
  };
  if (!(await putObject(objects, recordName(sequence), recordCodec, record))) return false;
  chain.head = { ...record, logs: [], bases, nextPartitionId: map.nextPartitionId };
  chain.expectation.mark = markOf(objects.title, record);
  rememberHead(chain, draft.cuts.at(-1)?.cut);
  // The cut counts as restorable only if `lastCut` is unchanged: the shipper resets it when it
  // finds a lost object, which may have happened during the write.
  if (areBasesStored && chain.lastCut === lastCut) chain.storedCut = lastCut;
  if (retentionFloor !== undefined) chain.spans = spansFromCut(chain.spans, retentionFloor);
  if (chain.retentionFloor === retentionFloor) chain.retentionFloor = undefined;
  return true;
}

/**
 * Saves a mark (the number and digest of the newest record) in the cluster, which later recognises
 * its own backup by it.
 *
 * @param storedCut the last cut that this record has added
 */
export function rememberHead({ origin, expectation }: Chain, storedCut: KeptCut | undefined): void {
  const mark = must(expectation.mark, 'a head has its mark');
  // `storedStamp` tells the nodes which of their remembered cuts are now in the store. `needs`
  // lists the versions of services that a restore needs, and is valid only for one destination
  // (`place`).
  const { marks, storedStamp, needs } = origin.localState.summary();
  origin.localState.updateSummary({
    marks: withMark(marks, mark),
    storedStamp: storedCut?.stamp ?? storedStamp,
    needs: marks[0]?.place === mark.place ? needs : undefined,
  });
}
