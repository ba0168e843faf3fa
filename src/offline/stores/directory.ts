// What a node would find at its data directory. The log store is never opened, and nothing is
// written.

import { existsSync, lstatSync } from 'node:fs';
import { access, constants } from 'node:fs/promises';
import { dirname, join } from 'node:path';
import { isKommanderError } from '../../base/errors.ts';
import type { DiskSpace } from '../../ports/wal.ts';
import { dataNamesIn, ownFolderNames } from '../../wal/directory/ignored-names.ts';
import { holdsStore } from '../../wal/directory/store-directory.ts';
import { lockStoreForReading } from '../../wal/directory/store-lock.ts';
import { chooseEngine, type DurableEngineName, durableEngines } from '../../wal/durable.ts';
import { diskFiguresAt, diskSpaceOf } from '../../wal/files/free-bytes.ts';
import { checkRocksDb } from '../../wal/rocksdb/machine.ts';
import { reserveBytesByDefault } from '../../wal/rocksdb.ts';
import { freeBytesMin } from '../../wal/segment/room.ts';

export interface DirectoryFacts {
  /** `open`: a process has the log store open. */
  readonly state: 'new' | 'closed' | 'open';
  readonly engine: DurableEngineName;
  /** The directory itself, or the nearest one above it that exists. */
  readonly existingPath: string;
  /** Undefined if the file system does not tell. */
  readonly space: DiskSpace | undefined;
  /** The engine does not write with this many free bytes, or fewer. */
  readonly reserveBytes: number;
  /** The magic number that Linux's `statfs` reports; 0 if unknown. */
  readonly fileSystemType: number;
}

/**
 * @param path absolute
 * @param requestedEngine undefined: the engine that suits the directory
 * @throws the error of the library or of the file system with which a start would fail
 */
export async function describeDirectory(
  path: string,
  requestedEngine: DurableEngineName | undefined,
): Promise<DirectoryFacts> {
  const engine = requestedEngine ?? (await chooseEngine(path)).engine;
  const existingPath = nearestPresent(path);
  await access(existingPath, constants.W_OK | constants.X_OK);
  const state = existingPath === path ? await stateOf(path, engine) : 'new';
  if (engine === 'rocksdb') checkRocksDb(state === 'new' ? 'beginStore' : 'open');
  const figures = diskFiguresAt(existingPath);
  const space = figures && diskSpaceOf(figures);
  const reserveBytes = engine === 'rocksdb' ? reserveBytesByDefault : freeBytesMin;
  return {
    state,
    engine,
    existingPath,
    space,
    reserveBytes,
    fileSystemType: figures?.type ?? 0,
  };
}

/** A link that leads nowhere counts as present: a directory cannot be created in its place. */
function nearestPresent(path: string): string {
  let at = path;
  while (at !== dirname(at) && !lstatSync(at, { throwIfNoEntry: false })) at = dirname(at);
  return at;
}

async function stateOf(path: string, engine: DurableEngineName): Promise<DirectoryFacts['state']> {
  if (!(await holdsStore(path, durableEngines[engine].format))) return 'new';
  try {
    (await lockStoreForReading(path)).unlock();
  } catch (error) {
    if (isKommanderError(error, 'WAL_LOCKED')) return 'open';
    throw error;
  }
  const folders = ownFolderNames.filter((name) => existsSync(join(path, name)));
  for (const name of new Set([...(await dataNamesIn(path)), ...folders]))
    await access(join(path, name), constants.R_OK | constants.W_OK);
  return 'closed';
}
