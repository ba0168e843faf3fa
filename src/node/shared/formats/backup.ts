// The format of a backup: a manifest (JSON) that lists one file per partition, and the stream that
// carries both from a running node to the receiver. This file accesses neither disks nor nodes
// (docs/internals/stored-formats.md#backups).

import { createHash } from 'node:crypto';
import {
  ByteReader,
  ByteWriter,
  MalformedBytesError,
  utf8Bytes,
  utf8Text,
} from '../../../base/bytes.ts';
import type { ErrorDetailsOf } from '../../../base/error-details.ts';
import {
  isErrorCode,
  isErrorDetails,
  KommanderError,
  UntypedKommanderError,
} from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import type { Timestamp } from '../../../ports/clock.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogIndex, Term } from '../../../raft/types.ts';
import { type Gaps, gapsMax } from './gaps.ts';
import type { SnapshotPart } from './snapshot-descriptor.ts';

/** The copy of one partition: its position in the log, and the file that contains it. */
interface BackupPosition {
  readonly partition: PartitionId;
  /** The name of a file in the same directory as the manifest. */
  readonly file: string;
  readonly byteLength: number;
  /** Hash of the whole file: 64 hexadecimal digits. */
  readonly sha256: string;
  /** The copy contains exactly the entries up to this index, inclusive. */
  readonly index: LogIndex;
  readonly term: Term;
  /** Not below the timestamp of any entry in the copy. */
  readonly timestamp: Timestamp;
  /**
   * The skipped log indexes. Present if the backed-up cluster had itself been restored or
   * recovered.
   */
  readonly gaps?: Gaps;
}

/**
 * A snapshot may be older than its backup's recovery point. The file then ends with a part of this
 * name, which holds the entries up to that point as runs (encoded blocks).
 */
export const entriesPart = 'entries';

/** A file with a state, as the state machine's `snapshot()` produced it. */
export interface BackupState extends BackupPosition {
  readonly kind: 'state';
  /** The last entry in the state that was applied to the state machine. */
  readonly machineIndex: LogIndex;
  readonly parts: readonly SnapshotPart[];
  /** For a service without builds: stands for the code under which those entries have run. */
  readonly code?: string;
  /** Present if the state is older than `index`; the last part then has the entries after it. */
  readonly baseIndex?: LogIndex;
  readonly baseTerm?: Term;
}

/** A file with the committed entries `baseIndex + 1 … index`, as runs. */
export interface BackupLog extends BackupPosition {
  readonly kind: 'log';
  readonly baseIndex: LogIndex;
  readonly baseTerm: Term;
}

/** The file of one partition in a backup: its state, or its log if it has no snapshots. */
export type BackupPartition = BackupState | BackupLog;

/** The content of `manifest.json`. */
export interface BackupManifest {
  /** The cluster and the node that made the backup. */
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** Not below the timestamp of any entry that any node acknowledged before the backup began. */
  readonly timestamp: Timestamp;
  /**
   * The backup is consistent across partitions: if it contains a write, it contains every write
   * that was acknowledged before that write began. Absent in a backup that was made without a cut.
   */
  readonly consistent?: true;
  /** The Node.js, processor and C library of that node. Absent in the first manifests. */
  readonly runtime?: string;
  /** In ascending order; the system partition, 0, comes first. */
  readonly partitions: readonly BackupPartition[];
}

const formatName = 'kommander backup';
const formatVersion = 1;
/** The version with `gaps`. Other backups keep version 1. */
const gapsVersion = 2;
/** Size limit of a manifest: enough for the maximum number of partitions. */
export const manifestBytesMax = 67_108_864;

export function encodeManifest({ partitions, ...rest }: BackupManifest): Uint8Array {
  const version = partitions.some(({ gaps }) => gaps !== undefined) ? gapsVersion : formatVersion;
  const head = JSON.stringify({ format: formatName, version, ...rest });
  const lines = partitions.map((each) => `  ${JSON.stringify(each)}`);
  const content = `${head.slice(0, -1)},"partitions":[\n${lines.join(',\n')}\n]`;
  return utf8Bytes(content + checksumSuffixOf(content));
}

/**
 * The end of a manifest: its own checksum. The log positions are stored nowhere else, so a changed
 * digit would go unnoticed.
 */
function checksumSuffixOf(content: string): string {
  return `,"sha256":"${createHash('sha256').update(content).digest('hex')}"}\n`;
}

const checksumSuffixBytes = checksumSuffixOf('').length;

/** @throws BACKUP_CORRUPT it is not a manifest, was changed, or has a newer version */
export function decodeManifest(bytes: Uint8Array): BackupManifest {
  let parsed: unknown;
  let text: string;
  try {
    text = utf8Text(bytes);
    parsed = JSON.parse(text);
  } catch (error) {
    if (!(error instanceof SyntaxError || error instanceof MalformedBytesError)) throw error;
    throw corruptBackup(`its manifest is not valid JSON: ${error.message}`);
  }
  const manifest = fieldsOf(parsed);
  if (manifest.text('format') !== formatName)
    throw corruptBackup('its manifest does not describe a Kommander backup');
  const version = manifest.number('version');
  if (version !== formatVersion && version !== gapsVersion) {
    throw corruptBackup(
      `its format version is ${version}; this program reads versions ${formatVersion} and ${gapsVersion}`,
    );
  }
  const content = text.slice(0, -checksumSuffixBytes);
  if (text !== content + checksumSuffixOf(content))
    throw corruptBackup('its manifest was changed: its checksum does not match');
  const partitions = manifest.list('partitions').map(partitionFrom);
  partitions.forEach(({ partition }, at) => {
    const isOrdered = at === 0 ? partition === 0 : partition > (partitions[at - 1]?.partition ?? 0);
    if (!isOrdered) throw corruptBackup('the partitions of its manifest are not in order');
  });
  return {
    clusterId: manifest.text('clusterId'),
    nodeId: manifest.text('nodeId'),
    timestamp: manifest.number('timestamp'),
    ...(manifest.has('consistent') && { consistent: true }),
    ...(manifest.has('runtime') && { runtime: manifest.text('runtime') }),
    partitions,
  };
}

function partitionFrom(value: unknown): BackupPartition {
  const fields = fieldsOf(value);
  const kind = fields.text('kind');
  const position = {
    partition: fields.number('partition'),
    file: fields.text('file'),
    byteLength: fields.number('byteLength'),
    sha256: fields.text('sha256'),
    index: fields.number('index'),
    term: fields.number('term'),
    timestamp: fields.number('timestamp'),
    ...(fields.has('gaps') && { gaps: gapsFrom(fields.list('gaps')) }),
  };
  if (!isFileName(position.file))
    throw corruptBackup(`its manifest contains the invalid file name "${position.file}"`);
  const baseOf = (): Pick<BackupLog, 'baseIndex' | 'baseTerm'> => {
    const baseIndex = fields.number('baseIndex');
    if (baseIndex > position.index)
      throw corruptBackup('its manifest has a log that ends before it begins');
    return { baseIndex, baseTerm: fields.number('baseTerm') };
  };
  if (kind === 'log') return { kind, ...position, ...baseOf() };
  if (kind !== 'state')
    throw corruptBackup(`its manifest has a partition of the unknown kind "${kind}"`);
  const parts = fields.list('parts').map((part) => {
    const each = fieldsOf(part);
    return { name: each.text('name'), byteLength: each.number('byteLength') };
  });
  const base = parts.at(-1)?.name === entriesPart && baseOf();
  const code = fields.has('code') && { code: fields.text('code') };
  return {
    kind,
    ...position,
    machineIndex: fields.number('machineIndex'),
    parts,
    ...base,
    ...code,
  };
}

function gapsFrom(values: readonly unknown[]): Gaps {
  let lastIndex = -1;
  return values.map((value) => {
    const fields = fieldsOf(value);
    const [afterIndex, throughIndex] = [fields.number('afterIndex'), fields.number('throughIndex')];
    if (afterIndex <= lastIndex || throughIndex <= afterIndex || values.length >= gapsMax)
      throw corruptBackup('its manifest has invalid gaps');
    lastIndex = throughIndex;
    return { afterIndex, throughIndex };
  });
}

/** Typed access to the fields of parsed JSON. */
function fieldsOf(value: unknown): {
  has(name: string): boolean;
  text(name: string): string;
  number(name: string): number;
  list(name: string): readonly unknown[];
} {
  const fields = (typeof value === 'object' && value !== null ? value : {}) as Record<
    string,
    unknown
  >;
  const invalid = (name: string): KommanderError =>
    corruptBackup(`its manifest has an invalid "${name}": ${shownJson(fields[name], 100)}`);
  return {
    has: (name) => fields[name] !== undefined,
    text(name) {
      const field = fields[name];
      if (typeof field !== 'string') throw invalid(name);
      return field;
    },
    number(name) {
      const field = fields[name];
      if (typeof field !== 'number' || !Number.isSafeInteger(field) || field < 0)
        throw invalid(name);
      return field;
    },
    list(name) {
      const field = fields[name];
      if (!Array.isArray(field)) throw invalid(name);
      return field as readonly unknown[];
    },
  };
}

/** Name of the file with a partition's copy. */
export function backupFileName(partition: PartitionId, kind: BackupPartition['kind']): string {
  return `partition-${partition}.${kind}`;
}

/** Whether `backupFileName` could have made this name. Prevents path traversal. */
export function isFileName(name: string): boolean {
  return /^partition-\d{1,10}\.(?:state|log)$/.test(name);
}

// The stream consists of frames: kind (u8), length (u32), then that many bytes.

export const FrameKind = {
  /** Starts a file; the bytes are its name. */
  file: 1,
  /** Content of the current file. */
  bytes: 2,
  /** The manifest: the last frame of a complete backup. */
  manifest: 3,
  /** The node failed; the bytes are the error as JSON. The last frame. */
  failure: 4,
} as const;
export type FrameKind = (typeof FrameKind)[keyof typeof FrameKind];

export interface BackupFrame {
  readonly kind: number;
  readonly bytes: Uint8Array;
}

const frameHeadBytes = 5;
const frameBytesMax: Readonly<Record<number, number>> = {
  [FrameKind.file]: 64,
  [FrameKind.bytes]: 67_108_864,
  [FrameKind.manifest]: manifestBytesMax,
  [FrameKind.failure]: 1_048_576,
};

/** Encodes a frame as pieces of the stream, without copying `bytes`. */
export function* frameOf(kind: FrameKind, bytes: Uint8Array): Generator<Uint8Array, undefined> {
  const head = new ByteWriter(frameHeadBytes);
  head.uint8(kind);
  head.uint32(bytes.byteLength);
  yield head.finish();
  if (bytes.byteLength > 0) yield bytes;
}

/**
 * Splits a stream into frames, independent of how it was cut into pieces. One frame is in memory at
 * a time.
 *
 * @throws BACKUP_CORRUPT it is not a backup stream, or it ends within a frame
 */
export async function* framesOf(
  stream: AsyncIterable<Uint8Array>,
): AsyncGenerator<BackupFrame, undefined> {
  const source = byteSourceOf(stream);
  try {
    for (;;) {
      const head = await source.take(frameHeadBytes);
      if (head === undefined) return;
      const reader = new ByteReader(head);
      const kind = reader.uint8();
      const byteLength = reader.uint32();
      if (byteLength > (frameBytesMax[kind] ?? -1)) {
        throw corruptBackup(`the stream has an invalid frame (kind ${kind}, ${byteLength} bytes)`);
      }
      yield {
        kind,
        bytes: byteLength === 0 ? new Uint8Array(0) : await source.takeOrThrow(byteLength),
      };
    }
  } finally {
    await source.close();
  }
}

/** Reads a stream in pieces of a requested length. */
export interface ByteSource {
  /** Exactly `byteLength` ≥ 1 bytes; undefined at the end. @throws BACKUP_CORRUPT too few left */
  take(byteLength: number): Promise<Uint8Array | undefined>;
  /** As `take`, but throws at the end of the stream too. */
  takeOrThrow(byteLength: number): Promise<Uint8Array>;
  /** Ends the stream. */
  close(): Promise<void>;
}

export function byteSourceOf(stream: AsyncIterable<Uint8Array>): ByteSource {
  const pieces = stream[Symbol.asyncIterator]();
  let buffered: Uint8Array[] = [];
  let bufferedBytes = 0;

  async function fill(byteLength: number): Promise<void> {
    while (bufferedBytes < byteLength) {
      const next = await pieces.next();
      if (next.done === true) return;
      buffered.push(next.value);
      bufferedBytes += next.value.byteLength;
    }
  }

  async function take(byteLength: number): Promise<Uint8Array | undefined> {
    await fill(byteLength);
    if (bufferedBytes === 0) return undefined;
    if (bufferedBytes < byteLength) throw corruptBackup('it is truncated');
    const all =
      buffered.length === 1 && buffered[0] !== undefined ? buffered[0] : Buffer.concat(buffered);
    buffered = all.byteLength > byteLength ? [all.subarray(byteLength)] : [];
    bufferedBytes -= byteLength;
    return all.subarray(0, byteLength);
  }

  return {
    take,
    async takeOrThrow(byteLength) {
      const bytes = await take(byteLength);
      if (bytes === undefined) throw corruptBackup('it is truncated');
      return bytes;
    },
    async close() {
      await pieces.return?.();
    },
  };
}

/** The last frame of a stream whose node failed. `saveBackup` throws the error it carries. */
export function backupFailure({ code, message, details }: KommanderError): Uint8Array {
  const bytes = utf8Bytes(JSON.stringify({ code, message, details }));
  return Buffer.concat([...frameOf(FrameKind.failure, bytes)]);
}

/** @throws BACKUP_CORRUPT the bytes are not an encoded error */
export function decodeFailure(bytes: Uint8Array): KommanderError {
  try {
    const parsed: unknown = JSON.parse(utf8Text(bytes));
    const { code, message, details } = (parsed ?? {}) as Readonly<Record<string, unknown>>;
    if (typeof message === 'string' && isErrorCode(code))
      return new UntypedKommanderError(message, {
        code,
        details: isErrorDetails(details) ? details : {},
      });
  } catch (error) {
    if (!(error instanceof SyntaxError || error instanceof MalformedBytesError)) throw error;
  }
  return corruptBackup('the node failed, and its error cannot be decoded');
}

/** The error for a backup that must not be used. */
export function corruptBackup(
  reason: string,
  details: Omit<ErrorDetailsOf<'BACKUP_CORRUPT'>, 'reason'> = {},
): KommanderError {
  return new KommanderError(
    `the backup is damaged or incomplete: ${reason}. It was not used; copy it again, or use another backup`,
    { code: 'BACKUP_CORRUPT', details: { ...details, reason } },
  );
}
