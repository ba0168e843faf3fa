// Records which entry a process is applying, so that the entry can be named if the state machine
// hangs or kills the process. While a node applies entries that were written before it started, it
// records them in a marker file (a note) in `evidenceDirectory`. Later entries are not noted, so
// the usual path writes nothing. A note must survive only a process crash, so it is not synced. It
// is only an aid, so errors of the file system are ignored.

import { closeSync, mkdirSync, openSync, readdirSync, readFileSync, writeSync } from 'node:fs';
import { join } from 'node:path';
import { ByteReader } from '../../base/bytes.ts';
import { encodeShared } from '../../base/codec.ts';
import { discardPath } from '../../ports/file-system.ts';
import type { CommittedEntry } from '../../ports/state-machine.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { timestampWallMs } from '../../time/timestamp.ts';
import { type Stop, stopsCodec } from './formats/skips.ts';

/** The note of one partition. */
export interface ApplyNote {
  /** Names the entry that is about to be applied, or without an argument clears the note. */
  write(stop?: Stop): void;
  remove(): void;
}

/** Whether an earlier process of this node may have ended while it applied the entry. */
export function isFromBeforeStart(
  { restored, timestamp }: CommittedEntry,
  startMs: number,
): boolean {
  return restored || timestampWallMs(timestamp) < startMs;
}

export function openNote(
  directory: string | undefined,
  partitionId: PartitionId,
): ApplyNote | undefined {
  if (directory === undefined) return undefined;
  const path = notePath(directory, partitionId);
  const open = (): number => openSync(path, 'w', 0o600);
  const file =
    ignoringErrors(open) ??
    ignoringErrors(() => {
      mkdirSync(directory, { recursive: true, mode: 0o700 });
      return open();
    });
  if (file === undefined) return undefined;
  return {
    write(stop) {
      const bytes = encodeShared(stopsCodec, stop === undefined ? [] : [stop]);
      ignoringErrors(() => writeSync(file, bytes, 0, bytes.byteLength, 0));
    },
    remove() {
      ignoringErrors(() => closeSync(file));
      removeNote(directory, partitionId);
    },
  };
}

/** The notes that a process has left. */
export function readNotes(directory: string | undefined): Stop[] {
  if (directory === undefined) return [];
  const names = ignoringErrors(() => readdirSync(directory)) ?? [];
  // Only the beginning is decoded, because the end of an earlier, longer note may follow. After a
  // power cut, the file may hold anything.
  const read = (name: string): readonly Stop[] =>
    stopsCodec.read(new ByteReader(readFileSync(join(directory, name))));
  return names
    .filter((name) => /^applying-\d+$/.test(name))
    .flatMap((name) => ignoringErrors(() => read(name)) ?? []);
}

export function removeNote(directory: string | undefined, partitionId: PartitionId): void {
  if (directory !== undefined) ignoringErrors(() => discardPath(notePath(directory, partitionId)));
}

function notePath(directory: string, partitionId: PartitionId): string {
  return join(directory, `applying-${partitionId}`);
}

/** For files that are only an aid. */
export function ignoringErrors<Result>(work: () => Result): Result | undefined {
  try {
    return work();
  } catch {
    return undefined;
  }
}
