// The log store on our own segment files, in TypeScript. All partitions share one stream, each
// batch takes one write and one sync, and an index in memory is built when the store is opened.
// `segment/record.ts` and `segment/summary.ts` define the format, `segment/write.ts` writes the
// files, and `segment/open.ts` reads them.

import { type OptionTable, settingsOf } from '../base/option-table.ts';
import { knownOptions } from '../ports/known-options.ts';
import { portable } from '../ports/portable.ts';
import type { Wal, WalContents, WalEvents } from '../ports/wal.ts';
import { directoryFiles, nodeFiles } from './directory/node-files.ts';
import { type StoreFormat, storePath } from './directory/store-directory.ts';
import { storeShell } from './engine/store-shell.ts';
import type { Files } from './files/files.ts';
import { type CleanedStore, newCleaner } from './segment/cleaner.ts';
import { readEntries } from './segment/entries.ts';
import { findStore, metadataValue } from './segment/open.ts';
import { tombstoneStoreVersion } from './segment/retire.ts';
import { checkFreeSpace, keptFreeBytesOf, smallSnapshotBytes } from './segment/room.ts';
import { closeFile, newStore, type SegmentStore } from './segment/store.ts';
import { markCleanShutdown, writeBatch } from './segment/write.ts';
import { fileSnapshots } from './snapshots/snapshot-files.ts';

/** Where `segmentWal` keeps its files, and how large they are. */
export interface SegmentWalOptions {
  /** Directory of the store, created if missing. Only one process can have it open at a time. */
  readonly path: string;
  /** Size of a segment file: 65,536 … 1 GiB, default 16 MiB. A longer batch gets a longer file. */
  readonly segmentBytes?: number;
  /** Default: the directory `path` of the file system. */
  readonly files?: Files;
  /** Where snapshots are stored. Default: the directory `snapshots` in `path`. */
  readonly snapshotFiles?: Files;
}

const optionTable: OptionTable<{ segmentBytes: number }> = {
  segmentBytes: { min: 65_536, max: 1_073_741_824, byDefault: 16_777_216 },
};
/** The engine and version with which `segmentWal` marks its directory. */
export const segmentFormat: StoreFormat = {
  engine: 'segment',
  version: 1,
  highestVersion: tombstoneStoreVersion,
};

/**
 * Creates a log store on segment files; `open` opens it.
 *
 * Short batches are written on the calling thread, longer ones in the thread pool (`disk-pace.ts`).
 * If there is no space for a batch, it fails with DISK_FULL and nothing is changed. After any other
 * failure the store stays WAL_FAILED.
 *
 * @throws INVALID_OPTION
 */
export function segmentWal(options: SegmentWalOptions): Wal {
  const path = storePath(options);
  const known = knownOptions('segmentWal', options, [
    'path',
    'segmentBytes',
    'files',
    'snapshotFiles',
  ]);
  const { segmentBytes } = settingsOf(optionTable, { segmentBytes: options.segmentBytes });
  const files = options.files ?? nodeFiles(path, segmentFormat);
  let opened: CleanedStore | undefined;
  let hasLastingLogs = false;
  const allowLastingLogs = (): void => {
    hasLastingLogs = true;
    if (opened !== undefined) opened.segments.hasLastingLogs = true;
  };
  const checkSnapshotSpace = (byteLength: number, writtenBytes: number): void => {
    const isSmall = writtenBytes + byteLength <= smallSnapshotBytes;
    const keptBytes = isSmall ? smallSnapshotBytes : keptFreeBytesOf(opened?.segments);
    try {
      checkFreeSpace({ files, path }, byteLength + keptBytes);
    } catch (error) {
      if (opened !== undefined) opened.cleaner.need.hasRefused = true;
      throw error;
    }
  };
  const wal = storeShell<CleanedStore>({
    path,
    snapshots: fileSnapshots(
      options.snapshotFiles ?? directoryFiles(path, 'snapshots'),
      checkSnapshotSpace,
    ),
    isOnDisk: options.files === undefined,
    async open(events) {
      const { segments, contents } = await openSegments(files, { path, segmentBytes }, events);
      segments.hasLastingLogs ||= hasLastingLogs;
      opened = { segments, cleaner: newCleaner(segments), events };
      return { store: opened, contents };
    },
    stored: ({ segments }, partitionId) => segments.partitions.get(partitionId)?.stored,
    blockedMs: () => files.blockedMs?.(),
    checkLock: () => files.checkClaim?.(),
    write: writeBatch,
    read: ({ segments }, range) => readEntries(segments, range),
    stop({ cleaner }) {
      cleaner.isStopped = true;
    },
    async close({ segments, cleaner }, isHealthy) {
      await cleaner.running;
      await segments.pendingPreallocation?.catch(() => {});
      await segments.directoryChanges;
      try {
        // A write of the cleaner may have failed just now, and must not be followed by another.
        if (isHealthy) await cleaner.lastTurn.then(() => markCleanShutdown(segments));
      } finally {
        // Everything that matters is synced, so an error while closing a file loses nothing.
        await Promise.allSettled(segments.segments.map((segment) => closeFile(segments, segment)));
        await files.release();
      }
    },
  });
  return portable(
    { ...wal, _freedUnitBytes: segmentBytes, _allowLastingLogs: allowLastingLogs },
    { module: import.meta.url, factory: 'segmentWal', options: known },
  );
}

async function openSegments(
  files: Files,
  options: { readonly path: string; readonly segmentBytes: number },
  events: WalEvents,
): Promise<{ readonly segments: SegmentStore; readonly contents: WalContents }> {
  await files.claim();
  try {
    const found = await findStore(files);
    const meta = new Map<string, Uint8Array>();
    for (const [name, placed] of found.metadata) meta.set(name, metadataValue(name, placed));
    const store = newStore(files, found, options);
    // A killed process may have left unsynced names. From now on they must survive a power loss.
    await files.syncNames();
    if (found.torn !== undefined) events.cut?.(found.torn);
    const partitions = found.partitions.map(({ stored }) => stored);
    return { segments: store, contents: { partitions, meta } };
  } catch (error) {
    await files.release();
    throw error;
  }
}
