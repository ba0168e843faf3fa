// Reads the SQLite database of a service that this node lacks. No machine has it open, so the file
// is a snapshot as it is.

import { createReadStream, statSync } from 'node:fs';
import { join } from 'node:path';
import type { PartitionId } from '../../../ports/wal.ts';
import { storeFileName } from '../../../services/instance.ts';
import { pieceBytesMax } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

interface ClosedDatabase {
  readonly byteLength: number;
  bytesFrom(start: number): AsyncIterable<Uint8Array>;
}

/** Undefined if the partition has no database, or another program keeps the file out of date. */
export function closedDatabaseOf(
  { settings }: Api,
  partitionId: PartitionId,
): ClosedDatabase | undefined {
  const { directory } = settings.storeHome;
  const path = directory && join(directory, storeFileName(partitionId));
  if (path === undefined || sizeOf(path) === 0) return undefined;
  // After a crash, the last commits are only in the write-ahead log.
  if (sizeOf(`${path}-wal`) > 0) {
    const database = new (process.getBuiltinModule('node:sqlite').DatabaseSync)(path);
    try {
      if (database.prepare('PRAGMA wal_checkpoint(TRUNCATE)').get()?.busy !== 0) return undefined;
    } finally {
      database.close();
    }
  }
  return {
    byteLength: sizeOf(path),
    bytesFrom: (start) => createReadStream(path, { start, highWaterMark: pieceBytesMax }),
  };
}

function sizeOf(path: string): number {
  return statSync(path, { throwIfNoEntry: false })?.size ?? 0;
}
