// Reads a single backup, as `saveBackup` has written it, as the source of a restore.

import { type PartitionMap, partitionIdsOf } from '../../cluster/partition-map.ts';
import { decodeSystemState } from '../../cluster/system-state.ts';
import {
  type BackupManifest,
  type BackupPartition,
  type ByteSource,
  byteSourceOf,
  corruptBackup,
} from '../../node/shared/formats/backup.ts';
import { noGaps } from '../../node/shared/formats/gaps.ts';
import {
  bytesIn,
  type Content,
  decodeOrCorrupt,
  type RestoreSource,
  runsIn,
  type SourceCopy,
} from './source.ts';

/** Size limit of partition 0's state, which is the map of all partitions. */
const systemBytesMax = 16_777_216;
const pieceBytesMax = 262_144;

export interface SingleBackup {
  readonly manifest: BackupManifest;
  /** SHA-256 of the manifest's bytes; identifies the backup and its copies. */
  readonly manifestHash: string;
  /** The content of a partition's file. @throws BACKUP_CORRUPT after the last piece */
  pieces(partition: BackupPartition): AsyncIterable<Uint8Array>;
}

/** @throws BACKUP_CORRUPT */
export async function singleSource(backup: SingleBackup): Promise<RestoreSource> {
  const { partitions, timestamp, runtime } = backup.manifest;
  const map = await mapIn(backup);
  if (partitionIdsOf(map).join() !== partitions.map(({ partition }) => partition).join())
    throw corruptBackup('the partitions in its manifest and in its partition map differ');
  const files = partitions.map((file) => ({ file, copy: copyOf(file) }));
  return {
    cutId: backup.manifestHash,
    timestamp: partitions.reduce((last, each) => Math.max(last, each.timestamp), timestamp),
    map,
    runtime,
    copies: files.map(({ copy }) => copy),
    async *contents() {
      for (const { file, copy } of files.slice(1)) yield* contentsOf(backup, file, copy);
    },
  };
}

async function mapIn(backup: SingleBackup): Promise<PartitionMap> {
  const [system] = backup.manifest.partitions;
  if (system?.kind !== 'state') throw corruptBackup('the system partition is missing');
  const { file, byteLength } = system;
  if (byteLength > systemBytesMax)
    throw corruptBackup(`${file} has ${byteLength} bytes; the limit is ${systemBytesMax}`);
  const pieces: Uint8Array[] = [];
  for await (const piece of backup.pieces(system)) pieces.push(piece);
  return decodeOrCorrupt(file, () => decodeSystemState(Buffer.concat(pieces))).map;
}

function copyOf(stored: BackupPartition): SourceCopy {
  const { partition: partitionId, file, index, timestamp, gaps = noGaps } = stored;
  const { baseIndex = index, baseTerm = stored.term } = stored;
  const commonFields = { partitionId, file, gaps, baseIndex, baseTerm, index, timestamp };
  if (stored.kind === 'log') return { ...commonFields, state: undefined };
  if (bytesIn(stored.parts) !== stored.byteLength)
    throw corruptBackup(
      `${file} cannot be read: the sizes of the parts of a snapshot do not add up`,
      { file },
    );
  // With a `baseIndex`, the file's last part holds the entries after the state.
  const parts = stored.baseIndex === undefined ? stored.parts : stored.parts.slice(0, -1);
  return {
    ...commonFields,
    state: { machineIndex: stored.machineIndex, parts },
    codeTag: stored.code,
  };
}

async function* contentsOf(
  backup: SingleBackup,
  file: BackupPartition,
  copy: SourceCopy,
): AsyncGenerator<Content, undefined> {
  const bytes = byteSourceOf(backup.pieces(file));
  let term = copy.baseTerm;
  try {
    yield { copy, pieces: copy.state && firstBytes(bytes, bytesIn(copy.state.parts)) };
    for await (const entries of runsIn(bytes, copy.file)) {
      term = entries.at(-1)?.term ?? term;
      yield { copy, entries };
    }
  } finally {
    await bytes.close();
  }
  if (term !== file.term)
    throw corruptBackup(`${copy.file} ends with an entry of term ${term}, expected ${file.term}`);
}

async function* firstBytes(bytes: ByteSource, count: number): AsyncGenerator<Uint8Array> {
  for (let rest = count; rest > 0; rest -= pieceBytesMax)
    yield await bytes.takeOrThrow(Math.min(rest, pieceBytesMax));
}
