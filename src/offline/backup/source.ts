// What a restore reads, whether it comes from a single backup or from a continuous one: a partition
// map, a copy of each partition, and the entries from each copy to the cut (the recovery point).

import { must } from '../../base/assert.ts';
import { MalformedBytesError } from '../../base/bytes.ts';
import type { PartitionMap } from '../../cluster/partition-map.ts';
import {
  type BackupState,
  type ByteSource,
  corruptBackup,
} from '../../node/shared/formats/backup.ts';
import type { Gaps } from '../../node/shared/formats/gaps.ts';
import type { Timestamp } from '../../ports/clock.ts';
import { decodeRun, readRunHeader, runHeaderBytes } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Entry, LogIndex, Term } from '../../raft/types.ts';

/** Size limit of one run: a block of consecutive encoded entries. */
const runBytesMax = 67_108_864;

/**
 * One partition of a source. Its indexes are those in the stored log. After an earlier restore or
 * recovery, `gaps` makes them differ from those that users see.
 */
export interface SourceCopy {
  readonly partitionId: PartitionId;
  /** Names the copy in error messages. */
  readonly file: string;
  readonly gaps: Gaps;
  /** The position of the state, after which the entries begin. */
  readonly baseIndex: LogIndex;
  readonly baseTerm: Term;
  /** The index of the last entry. */
  readonly index: LogIndex;
  /** An upper bound on the timestamps of the entries in the state. */
  readonly timestamp: Timestamp;
  /** The version of a service's state; 0 if it has none. */
  readonly machineVersion?: number;
  /** The tag of the code under which the entries have run, for a service without builds. */
  readonly codeTag?: string | undefined;
  /** Undefined for a partition that has only its log. */
  readonly state: Pick<BackupState, 'machineIndex' | 'parts'> | undefined;
}

export type Content =
  /** Comes first for each partition. `pieces` must be read to its end before the next content. */
  | { readonly copy: SourceCopy; readonly pieces: AsyncIterable<Uint8Array> | undefined }
  | { readonly copy: SourceCopy; readonly entries: readonly Entry[] };

export interface RestoreSource {
  /** Identifies the cut. Only nodes with the same origin form a cluster. */
  readonly cutId: string;
  readonly timestamp: Timestamp;
  readonly map: PartitionMap;
  /** The runtimes under which its entries were applied, in words, if the backup tells. */
  readonly runtime?: string | undefined;
  /** By ascending partition id. Partition 0 comes first; only its log position is used. */
  readonly copies: readonly SourceCopy[];
  /** The contents of all partitions but 0. @throws BACKUP_CORRUPT */
  contents(): AsyncIterable<Content>;
}

export interface ChosenSource {
  readonly source: RestoreSource;
  /** The time of its cut, in milliseconds since 1970. */
  readonly timeMs: number;
}

export function bytesIn(parts: readonly { readonly byteLength: number }[]): number {
  return parts.reduce((sum, part) => sum + part.byteLength, 0);
}

/** The contents, with every log checked for holes. @throws BACKUP_CORRUPT */
export async function* checkedContents(source: RestoreSource): AsyncGenerator<Content, undefined> {
  const ends = new Map<SourceCopy, Pick<Entry, 'index' | 'term'>>();
  for await (const content of source.contents()) {
    const { copy } = content;
    if ('entries' in content) {
      const last = must(ends.get(copy), 'a copy comes before its entries');
      const [first] = content.entries;
      if (first?.index !== last.index + 1 || first.term < last.term)
        throw corruptBackup(`${copy.file} has a gap after entry ${last.index}`);
      const { index, term } = content.entries.at(-1) ?? last;
      ends.set(copy, { index, term });
    } else ends.set(copy, { index: copy.baseIndex, term: copy.baseTerm });
    yield content;
  }
  for (const copy of source.copies.slice(1)) {
    const index = ends.get(copy)?.index;
    if (index !== copy.index)
      throw corruptBackup(`${copy.file} ends with entry ${index}, expected ${copy.index}`);
  }
}

/** Reads and checks everything. @throws BACKUP_CORRUPT */
export async function checkSource(source: RestoreSource): Promise<void> {
  for await (const content of checkedContents(source)) {
    if ('pieces' in content) for await (const _ of content.pieces ?? []);
  }
}

/** The runs of entries in the rest of a stream. @throws BACKUP_CORRUPT */
export async function* runsIn(bytes: ByteSource, file: string): AsyncGenerator<Entry[], undefined> {
  for (;;) {
    const head = await bytes.take(runHeaderBytes);
    if (head === undefined) return;
    const { totalBytes } = decodeOrCorrupt(file, () => readRunHeader(head));
    if (totalBytes > runBytesMax)
      throw corruptBackup(`${file} has a run of ${totalBytes} bytes; the limit is ${runBytesMax}`);
    const run = Buffer.concat([head, await bytes.takeOrThrow(totalBytes - runHeaderBytes)]);
    yield decodeOrCorrupt(file, () => decodeRun(run));
  }
}

/** Decodes data whose checksum was correct. @throws BACKUP_CORRUPT it is malformed */
export function decodeOrCorrupt<Value>(file: string, decode: () => Value): Value {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw corruptBackup(`${file} cannot be read: ${error.message}`, { file });
  }
}
