// The files in which a node notes what the commands of its services did, so that a replay can be
// compared with that (docs/internals/stored-formats.md#outcomes). A file has a fixed place for each
// of `fileCount` consecutive indexes of one partition. It must survive only the end of the process,
// so it is not synced. What is missing is not compared, so errors of the file system are ignored.

import {
  closeSync,
  constants,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  statSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { removePath } from '../../ports/file-system.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import { ignoringErrors } from './apply-notes.ts';

/** A release that hashes outcomes differently needs another name. */
const folderName = 'outcomes-1';
const fileCount = 16_384;
/** Two int32, little-endian: the low bits of the entry's timestamp, and the outcome's hash. */
const recordBytes = 8;

/** Three numbers for each entry, by ascending index: the index, the timestamp and the hash. */
export type OutcomeRecords = number[];

/** The files of one partition. */
export class OutcomeFiles {
  /** The last index that the files had at the node's start. */
  earlierIndex: LogIndex = 0;
  readonly #directory: string;
  readonly #partitionId: PartitionId;
  readonly #numbers = new Set<number>();
  #loaded: { readonly number: number; readonly bytes: Buffer | undefined } | undefined;
  #open: { readonly number: number; readonly file: number } | undefined;

  constructor(evidenceDirectory: string, partitionId: PartitionId) {
    this.#directory = join(evidenceDirectory, folderName);
    this.#partitionId = partitionId;
  }

  /** Those that earlier processes have left, by partition. */
  static find(evidenceDirectory: string): Map<PartitionId, OutcomeFiles> {
    const all = new Map<PartitionId, OutcomeFiles>();
    for (const name of ignoringErrors(() => readdirSync(join(evidenceDirectory, folderName))) ??
      []) {
      if (!/^\d{1,9}-\d{1,12}$/.test(name)) continue;
      const [id = 0, number = 0] = name.split('-').map(Number);
      const files = all.get(id) ?? new OutcomeFiles(evidenceDirectory, id);
      all.set(id, files);
      files.#numbers.add(number);
      const size = ignoringErrors(() => statSync(files.#pathOf(number)).size) ?? 0;
      const count = Math.min(fileCount, Math.floor(size / recordBytes));
      files.earlierIndex = Math.max(files.earlierIndex, number * fileCount + count - 1);
    }
    return all;
  }

  /** The hash from an earlier process; undefined if it has noted none for this very entry. */
  earlierHashOf(index: LogIndex, timestamp: number): number | undefined {
    const number = Math.floor(index / fileCount);
    if (index > this.earlierIndex || !this.#numbers.has(number)) return undefined;
    if (this.#loaded?.number !== number)
      this.#loaded = { number, bytes: ignoringErrors(() => readFileSync(this.#pathOf(number))) };
    const { bytes } = this.#loaded;
    if (index === this.earlierIndex) this.#loaded = undefined;
    const at = (index % fileCount) * recordBytes;
    if (bytes === undefined || at + recordBytes > bytes.length) return undefined;
    // A place that was never written has zeros.
    return bytes.readInt32LE(at) === (timestamp | 0)
      ? bytes.readInt32LE(at + 4) || undefined
      : undefined;
  }

  /** Leaves a file open, because opening it costs several times as much as the write. */
  write(records: OutcomeRecords): void {
    for (let from = 0, end = 0; from < records.length; from = end) {
      const firstIndex = records[from] as LogIndex;
      const number = Math.floor(firstIndex / fileCount);
      while ((records[end] ?? Infinity) < (number + 1) * fileCount) end += 3;
      const count = (records[end - 3] as LogIndex) - firstIndex + 1;
      // Unlike `alloc`, this takes small buffers from a pool.
      const bytes = Buffer.allocUnsafe(count * recordBytes).fill(0);
      const view = new DataView(bytes.buffer, bytes.byteOffset);
      for (let at = from; at < end; at += 3) {
        const offset = ((records[at] as LogIndex) - firstIndex) * recordBytes;
        view.setInt32(offset, records[at + 1] as number, true);
        view.setInt32(offset + 4, records[at + 2] as number, true);
      }
      ignoringErrors(() => this.#writeAt(number, bytes, (firstIndex % fileCount) * recordBytes));
    }
  }

  /** Removes the files that have nothing after `index`. */
  removeThrough(index: LogIndex): void {
    for (const number of this.#numbers) {
      if ((number + 1) * fileCount - 1 > index) continue;
      this.#numbers.delete(number);
      removePath(this.#pathOf(number)).catch(() => {});
    }
  }

  /** Closes the file that `write` has left open. */
  close(): void {
    const open = this.#open;
    this.#open = undefined;
    if (open !== undefined) ignoringErrors(() => closeSync(open.file));
  }

  #writeAt(number: number, bytes: Buffer, position: number): void {
    if (this.#open?.number !== number) {
      this.close();
      if (this.#numbers.size === 0) mkdirSync(this.#directory, { recursive: true, mode: 0o700 });
      const file = openSync(this.#pathOf(number), constants.O_WRONLY | constants.O_CREAT, 0o600);
      this.#open = { number, file };
      this.#numbers.add(number);
    }
    writeSync(this.#open.file, bytes, 0, bytes.length, position);
  }

  #pathOf(number: number): string {
    return join(this.#directory, `${this.#partitionId}-${number}`);
  }
}
