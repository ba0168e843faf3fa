// A shipper's view of the chain of records: what the store has, and what the next record will say.
// A record is written only under the next free name, so two shippers, or two clusters, never both
// continue from the same record (docs/internals/backups.md#the-shipper).

import { KommanderError } from '../base/errors.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogIndex } from '../raft/types.ts';
import type { TakenCut } from './cuts.ts';
import {
  type BackupRecord,
  type Base,
  lastCutSequence,
  layoutCodec,
  recordCodec,
  recordName,
  type Span,
  stateName,
  type Tail,
} from './format.ts';
import { getObject, newestRecord, type Objects, putObject } from './objects.ts';
import type { Origin } from './origin.ts';
import { type CutPlace, fromCut } from './spans.ts';
import { newUploads, type Upload, type Uploads } from './uploads.ts';

/** The newest record without its entries, and the bases that it names. */
export interface Head extends BackupRecord {
  readonly bases: readonly Base[];
  readonly nextPartitionId: PartitionId;
}

export interface Chain {
  readonly origin: Origin;
  readonly objects: Objects;
  readonly keepMs: number;
  readonly uploads: Uploads;
  /** `runMs` less the monotonic time. */
  readonly runOffsetMs: number;
  /** Undefined while the store is empty. */
  head: Head | undefined;
  /** The layout of the next record, and its name if the store has it. */
  map: PartitionMap | undefined;
  readonly bases: Map<PartitionId, Base>;
  layoutName: string | undefined;
  readonly tails: Map<PartitionId, Tail>;
  /** The partitions whose base or entries are incomplete. No cut is written before a new base. */
  readonly broken: Set<PartitionId>;
  /** Uploads that written cuts already depend on. Records show `spans` only while there is none. */
  readonly awaited: Set<Upload>;
  spans: readonly Span[];
  /** Whether the last cut is the last of `spans`. */
  isJoined: boolean;
  /** As in a record. */
  timeMs: number;
  changedMs: number | undefined;
  /** The last cut that this shipper has added, and the last of those that can be restored. */
  lastCut: TakenCut | undefined;
  storedCut: TakenCut | undefined;
  /** No base is renewed before this `runMs`. */
  renewalRunMs: number;
  /** The first cut to keep, until a record says so. */
  floor: CutPlace | undefined;
}

/** The part of a record that is gathered while it is made. */
export interface Draft {
  readonly sequence: number;
  readonly cuts: { readonly cut: TakenCut; readonly timeMs: number }[];
  readonly logs: BackupRecord['logs'][number][];
  byteLength: number;
}

/** @throws WRONG_CLUSTER, BACKUP_CORRUPT, BACKUP_STORE_FAILED */
export async function loadChain(
  given: Pick<Chain, 'origin' | 'objects' | 'keepMs'>,
  onUploaded: () => void,
): Promise<Chain> {
  const { origin, objects, keepMs } = given;
  const record = await newestRecord(objects);
  if (record !== undefined && record.clusterId !== origin.clusterId)
    throw otherCluster(objects, `is that of cluster ${record.clusterId}`);
  const layout = record && (await getObject(objects, record.layout, layoutCodec));
  const { bases = [], map } = layout ?? {};
  const { spans = [], tails = [], runMs = 0, writtenMs = Infinity } = record ?? {};
  // Nobody has measured the time since the record, and a wall clock may be years off.
  const unmeasuredMs = Math.max(0, Math.min(origin.clock.wallMs() - writtenMs, keepMs / 10));
  return {
    ...given,
    uploads: newUploads({ origin, objects, onEnd: onUploaded }),
    runOffsetMs: runMs + unmeasuredMs - origin.clock.monotonicMs(),
    head: record && { ...record, logs: [], bases, nextPartitionId: map?.nextPartitionId ?? 0 },
    map,
    bases: new Map(bases.map((base) => [base.partitionId, base])),
    layoutName: record?.layout,
    tails: new Map(tails.map((tail) => [tail.partitionId, tail])),
    broken: new Set(bases.flatMap((base) => (base.pieceCount === 0 ? base.partitionId : []))),
    awaited: new Set(),
    spans,
    isJoined: record !== undefined && spans.at(-1)?.throughSequence === lastCutSequence(record),
    timeMs: record?.timeMs ?? 0,
    changedMs: record?.changedMs,
    lastCut: undefined,
    storedCut: undefined,
    renewalRunMs: 0,
    floor: undefined,
  };
}

export function runMsOf({ origin, runOffsetMs }: Chain): number {
  return Math.floor(runOffsetMs + origin.clock.monotonicMs());
}

export function nextSequence({ head }: Chain): number {
  return (head?.sequence ?? 0) + 1;
}

/** The last entry of a partition that the chain has; 0 if it has none. */
export function shippedIndex({ tails, bases }: Chain, partitionId: PartitionId): LogIndex {
  return (tails.get(partitionId) ?? bases.get(partitionId))?.index ?? 0;
}

/**
 * Writes the next record, after its layout.
 *
 * @returns false if another shipper has written one; the chain must then be loaded again
 */
export async function tryAppend(chain: Chain, draft: Draft, map: PartitionMap): Promise<boolean> {
  const { origin, objects, head, floor, lastCut } = chain;
  const { sequence } = draft;
  const bases = [...chain.bases.values()].sort((a, b) => a.partitionId - b.partitionId);
  if (chain.layoutName === undefined) {
    const name = stateName(sequence, `layout-${origin.unique()}`);
    const layout = { map, system: origin.system(), bases };
    if (!(await putObject(objects, name, layoutCodec, layout))) return false;
    chain.layoutName = name;
  }
  const isWhole = chain.awaited.size === 0;
  const shown = isWhole ? chain.spans : (head?.spans ?? []);
  const tails = [...chain.tails.values()];
  const needed = [
    ...tails.map((tail) => tail.fromSequence),
    ...[...chain.uploads.unused.values(), ...chain.awaited].map((upload) => upload.sequence),
  ];
  const record: BackupRecord = {
    clusterId: origin.clusterId,
    sequence,
    writtenMs: Math.max(0, origin.clock.wallMs()),
    runMs: runMsOf(chain),
    layout: chain.layoutName,
    neededSequence: needed.reduce((a, b) => Math.min(a, b), sequence),
    previousSequence: head === undefined ? 0 : lastCutSequence(head),
    timeMs: chain.timeMs,
    changedMs: chain.changedMs,
    spans: floor === undefined ? shown : fromCut(shown, floor),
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
  if (isWhole) chain.storedCut = lastCut;
  if (floor !== undefined) chain.spans = fromCut(chain.spans, floor);
  if (chain.floor === floor) chain.floor = undefined;
  return true;
}

export function otherCluster({ title }: Objects, reason: string): KommanderError {
  return new KommanderError(
    `the backup in ${title} ${reason}, and nothing is written there; give this cluster a place of its own`,
    { code: 'WRONG_CLUSTER' },
  );
}
