// The objects of a continuous backup: their names, and what they hold
// (docs/internals/backups.md#objects). Times are milliseconds since 1970. Indexes are those of the
// stored log, which after a restore or recovery may differ from those that the application sees
// (node/shared/formats/gaps.ts).
//
// The backup is a chain of numbered records. Each holds new log entries and cuts (recovery points:
// a committed index for each partition). A restore loads each partition's base (a full copy, stored
// in chunks called pieces) and replays its tail (the entries after the base) up to a cut.

import { block, type Codec, list, optional, record, text, variant, whole } from '../base/codec.ts';
import { partitionCountMax } from '../cluster/hash-ranges.ts';
import { mapCodec } from '../cluster/map-format.ts';
import type { PartitionMap } from '../cluster/partition-map.ts';
import type { Timestamp } from '../ports/clock.ts';
import { runtimeSlug } from '../ports/runtime.ts';
import type { PartitionId } from '../ports/wal.ts';
import type { LogIndex, Term } from '../raft/types.ts';

/** An index gap: log indexes that were left out. It is unrelated to a gap between spans. */
interface Gap {
  readonly afterIndex: LogIndex;
  readonly throughIndex: LogIndex;
}

/** A position in a partition's log. */
export interface Position {
  readonly index: LogIndex;
  readonly term: Term;
  /** An upper bound on the timestamps of all entries up to `index`. */
  readonly timestamp: Timestamp;
  /** The indexes that the log has skipped, if its cluster was restored or recovered. */
  readonly gaps: readonly Gap[];
}

/** What the pieces of a base hold: a snapshot (`state`) or a log, as in a single backup. */
export type BaseContent =
  | {
      readonly kind: 'state';
      readonly machineIndex: LogIndex;
      readonly parts: readonly { readonly name: string; readonly byteLength: number }[];
    }
  | { readonly kind: 'log'; readonly baseIndex: LogIndex; readonly baseTerm: Term };

/** The copy of a partition with which its restore begins. */
export interface Base extends Position {
  readonly partitionId: PartitionId;
  readonly rangeVersion: number;
  readonly content: BaseContent;
  /** The version of a service's state; 0 if it has none. */
  readonly machineVersion: number;
  /** The prefix of the names of its pieces, which end in their numbers. */
  readonly name: string;
  /** Both are 0 while it is being uploaded. */
  readonly pieceCount: number;
  readonly byteLength: number;
}

/**
 * The partition map, the position of partition 0 (`system`), and the bases. They seldom change, and
 * so are stored apart from the records.
 */
export interface Layout {
  readonly map: PartitionMap;
  readonly system: Position;
  /** One for each partition of the map, in ascending order. */
  readonly bases: readonly Base[];
}

/** The entries of one partition that the records have after its base, without a hole. */
export interface Tail {
  readonly partitionId: PartitionId;
  /** The first record that may have any of these entries. */
  readonly fromSequence: number;
  /** The backup's running time (`runMs`) at that record. */
  readonly fromRunMs: number;
  readonly byteLength: number;
  /** The index of the last entry, and the CRC-32 of its payload. */
  readonly index: LogIndex;
  readonly checksum: number;
}

export interface RecordedCut {
  /** Rises strictly within a span. */
  readonly timeMs: number;
  readonly timestamp: Timestamp;
  /** One for each tail of the record. Other partitions are at their bases. */
  readonly indexes: readonly LogIndex[];
}

/**
 * Consecutive cuts that can all be restored. No write in that time waited long for a cut that
 * includes it (see `gapMsMin`).
 */
export interface Span {
  /** The records and the times of its first and last cut. */
  readonly fromSequence: number;
  readonly fromMs: number;
  readonly throughSequence: number;
  readonly throughMs: number;
  /**
   * There was no write from `throughMs` until this time, so the last cut covers that period too.
   */
  readonly untilMs: number;
}

/** A link of the chain. The newest record describes the whole backup. */
export interface BackupRecord {
  readonly clusterId: string;
  /** From 1, without holes. */
  readonly sequence: number;
  readonly writtenMs: number;
  /** For how long the backup has run, by monotonic clocks. */
  readonly runMs: number;
  /** The name of the layout of its cuts. */
  readonly layout: string;
  /**
   * This record and later ones need no object whose name has a sequence below this number, except
   * `layout` and its bases.
   */
  readonly neededSequence: number;
  /** The last earlier record with a cut; 0 if there is none. */
  readonly previousSequence: number;
  /** The time of the last cut in this record or an earlier one. */
  readonly timeMs: number;
  /** When the first write after that cut was made, if one is known. */
  readonly changedMs: number | undefined;
  /** By ascending sequence. A cut outside them must not be restored. */
  readonly spans: readonly Span[];
  readonly tails: readonly Tail[];
  readonly cuts: readonly RecordedCut[];
  /** The new log entries, in log order. `runs` holds encoded batches of consecutive entries. */
  readonly logs: readonly { readonly partitionId: PartitionId; readonly runs: Uint8Array }[];
}

/** One chunk of a base. */
export interface Piece {
  /** In the last piece, the number of pieces of the base; 0 in the others. */
  readonly pieceCount: number;
  readonly bytes: Uint8Array;
}

/** If a write has waited longer than this for a cut, a gap lies between two spans. */
export const gapMsMin = 5_000;
export const spansMax = 4_096;

const noLimit = Number.MAX_SAFE_INTEGER;
const gaps = list(record<Gap>({ afterIndex: whole, throughIndex: whole }), 4_096);
const position = { index: whole, term: whole, timestamp: whole, gaps };

export const layoutCodec: Codec<Layout> = record<Layout>({
  map: mapCodec,
  system: record<Position>(position),
  bases: list(
    record<Base>({
      partitionId: whole,
      rangeVersion: whole,
      ...position,
      content: variant<BaseContent>({
        state: { machineIndex: whole, parts: list(record({ name: text, byteLength: whole }), 64) },
        log: { baseIndex: whole, baseTerm: whole },
      }),
      machineVersion: whole,
      name: text,
      pieceCount: whole,
      byteLength: whole,
    }),
    partitionCountMax,
  ),
});

export const recordCodec: Codec<BackupRecord> = record<BackupRecord>({
  clusterId: text,
  sequence: whole,
  writtenMs: whole,
  runMs: whole,
  layout: text,
  neededSequence: whole,
  previousSequence: whole,
  timeMs: whole,
  changedMs: optional(whole),
  spans: list(
    record<Span>({
      fromSequence: whole,
      fromMs: whole,
      throughSequence: whole,
      throughMs: whole,
      untilMs: whole,
    }),
    spansMax,
  ),
  tails: list(
    record<Tail>({
      partitionId: whole,
      fromSequence: whole,
      fromRunMs: whole,
      byteLength: whole,
      index: whole,
      checksum: whole,
    }),
    partitionCountMax,
  ),
  cuts: list(
    record<RecordedCut>({
      timeMs: whole,
      timestamp: whole,
      indexes: list(whole, partitionCountMax),
    }),
    noLimit,
  ),
  logs: list(record({ partitionId: whole, runs: block }), noLimit),
});

export const pieceCodec: Codec<Piece> = record<Piece>({ pieceCount: whole, bytes: block });

export const recordsPrefix = 'records/';
export const statesPrefix = 'states/';
const sequenceMax = 999_999_999_999;
/** Keeps a name within the 200 characters that every store accepts. */
const runtimeCharsMax = 64;

/** The number counts down, so that a listing begins with the newest record. */
export function recordName(sequence: number): string {
  const digits = digitsOf(sequenceMax - sequence);
  return `${recordsPrefix}${digits.slice(0, 9)}/${digits.slice(9)}`;
}

/**
 * The name of a layout or base.
 *
 * @param sequence the number of the first record that may refer to it
 */
export function stateName(sequence: number, unique: string): string {
  return `${statesPrefix}${digitsOf(sequence)}-${unique}`;
}

/**
 * The name of a layout. It has the sequence of the layout before it, so that a listing shows
 * whether one is missing.
 */
export function layoutName(sequence: number, previous: string | undefined, unique: string): string {
  return stateName(sequence, `layout-after-${sequenceIn(previous ?? '') ?? 0}-${unique}`);
}

/** The sequence of the layout before this one; undefined for a name without `after`. */
export function previousLayoutSequence(name: string): number | undefined {
  const [, digits] = /^states\/\d{12}-layout-after-(\d{1,12})-/.exec(name) ?? [];
  return digits === undefined ? undefined : Number(digits);
}

/**
 * The part of the name of a layout or base that tells the shipper's runtime. It is not in the
 * content, whose format has no field for it.
 */
export function runtimePart(runtime: string | undefined): string {
  return runtime === undefined ? '' : `on-${runtimeSlug(runtime).slice(0, runtimeCharsMax)}-by-`;
}

/** The runtime in the name of a layout or base; undefined for a name without that part. */
export function runtimeIn(name: string): string | undefined {
  const [, slug] = /-on-(.+)-by-/.exec(name) ?? [];
  return slug?.replaceAll(/(?<=\d)-(?=\d)/g, '.').replaceAll('-', ' ');
}

/** The part of a base's name that tells the code of a service without builds. */
export function codePart(tag: string | undefined): string {
  return tag === undefined ? '' : `code-${tag}-`;
}

/** The tag in the name of a base; undefined for a name without that part. */
export function codeTagIn(name: string): string | undefined {
  return /-code-(\d+[mp][\da-f]+)-/.exec(name)?.[1];
}

export function pieceName({ name }: Pick<Base, 'name'>, at: number): string {
  return `${name}/${at}`;
}

/** The sequence in an object's name; undefined if the object does not belong to a backup. */
export function sequenceIn(name: string): number | undefined {
  const [, high, low] = /^records\/(\d{9})\/(\d{3})$/.exec(name) ?? [];
  if (high !== undefined) return sequenceMax - Number(high + low);
  const [, digits] = /^states\/(\d{12})-[a-z0-9-]+(?:\/\d+)?$/.exec(name) ?? [];
  return digits === undefined ? undefined : Number(digits);
}

/** A number in a name. All have the same length, so that names sort as their numbers do. */
export function digitsOf(number: number): string {
  return String(number).padStart(12, '0');
}

/** The last record up to this one that has a cut; 0 if there is none. */
export function lastCutSequence({ cuts, sequence, previousSequence }: BackupRecord): number {
  return cuts.length > 0 ? sequence : previousSequence;
}
