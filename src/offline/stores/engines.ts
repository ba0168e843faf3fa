// The durable engines by name, and how the tools open a store of any of them: for reading only, and
// locked so that no node can open it.

import { KommanderError } from '../../base/errors.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { StoreItem, StoreReader } from '../../wal/closed/store-reader.ts';
import { isKnownVersion, readStoreFormat } from '../../wal/directory/store-directory.ts';
import { lockStoreForReading } from '../../wal/directory/store-lock.ts';
import { type DurableEngine, type DurableEngineName, durableEngines } from '../../wal/durable.ts';
import { readRocksDbStore } from '../../wal/rocksdb/reader.ts';
import { readSegmentStore } from '../../wal/segment/reader.ts';
import { readSqliteStore } from '../../wal/sqlite/reader.ts';

type ReadStore = (path: string) => Promise<StoreReader>;

export interface WalEngine extends DurableEngine {
  readonly read: ReadStore;
}

const readers: Readonly<Record<DurableEngineName, ReadStore>> = {
  rocksdb: readRocksDbStore,
  segment: readSegmentStore,
  sqlite: readSqliteStore,
};

const walEngines: readonly WalEngine[] = Object.entries(durableEngines).map(([name, engine]) => ({
  ...engine,
  read: readers[name as DurableEngineName],
}));

/** @throws INVALID_OPTION there is no such engine */
export function engineNamed(name: string): WalEngine {
  const engine = walEngines.find(({ format }) => format.engine === name.toLowerCase());
  if (engine !== undefined) return engine;
  const names = walEngines.map(({ format }) => format.engine).join(', ');
  throw new KommanderError(`--engine: "${name}" is not valid: expected one of ${names}`, {
    code: 'INVALID_OPTION',
    details: { option: 'engine', value: name },
  });
}

/** A store that no node can open while a tool reads it. */
export interface ClosedStore {
  readonly path: string;
  readonly engine: WalEngine;
  items(only?: PartitionId): AsyncIterable<StoreItem>;
  close(): Promise<void>;
}

/**
 * Opens the store in directory `path` for reading.
 *
 * @throws WAL_LOCKED a node has it open
 * @throws WAL_VERSION it is not a store, or its engine or version is unknown
 * @throws WAL_FAILED it cannot be read
 */
export async function openClosedStore(path: string): Promise<ClosedStore> {
  const { engine: name, version } = await readStoreFormat(path);
  const engine = walEngines.find(({ format }) => format.engine === name);
  if (engine === undefined || !isKnownVersion(engine.format, version)) {
    throw new KommanderError(
      `${path} holds a log store of engine ${name}, version ${version}: use the program that wrote it`,
      { code: 'WAL_VERSION', details: { path, found: `engine ${name}, version ${version}` } },
    );
  }
  const lock = await lockStoreForReading(path);
  try {
    const reader = await engine.read(path);
    let isOpen = true;
    return {
      path,
      engine: { ...engine, format: { engine: name, version } },
      items: (only) => reader.items(only),
      async close() {
        if (!isOpen) return;
        isOpen = false;
        await reader.close();
        lock.unlock();
      },
    };
  } catch (error) {
    lock.unlock();
    throw error;
  }
}

/** Runs `use` on the store in `path`, and closes it. @throws as `openClosedStore` */
export async function withClosedStore<Result>(
  path: string,
  use: (store: ClosedStore) => Promise<Result>,
): Promise<Result> {
  const store = await openClosedStore(path);
  try {
    return await use(store);
  } finally {
    await store.close();
  }
}
