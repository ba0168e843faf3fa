// Chooses the engine for a node's log. An existing directory is opened with the engine that wrote
// it. A new one gets the segment engine, which is the fastest and works on every machine.

import { KommanderError } from '../base/errors.ts';
import { knownOptions } from '../ports/known-options.ts';
import { type Observer, silentObserver } from '../ports/observer.ts';
import { portable } from '../ports/portable.ts';
import type { Wal } from '../ports/wal.ts';
import { findStoreFormat, type StoreFormat, storePath } from './directory/store-directory.ts';
import { lazyWal } from './lazy-wal.ts';
import { rocksdbFormat } from './rocksdb/directory.ts';
import { rocksDbObstacle, thisMachine } from './rocksdb/machine.ts';
import { rocksdbWal } from './rocksdb.ts';
import { segmentFormat, segmentWal } from './segment.ts';
import { sqliteFormat, sqliteWal } from './sqlite.ts';

/** The log stores that keep their data on disk. A new directory gets `segment`. */
export type DurableEngineName = 'rocksdb' | 'segment' | 'sqlite';

/** How to recognize the directory of one engine, and how to make a store for it. */
export interface DurableEngine {
  readonly format: StoreFormat;
  readonly wal: (path: string) => Wal;
}

/** The engines, by their name in the file `KOMMANDER` of a store. */
export const durableEngines: Readonly<Record<DurableEngineName, DurableEngine>> = {
  rocksdb: { format: rocksdbFormat, wal: (path) => rocksdbWal({ path }) },
  segment: { format: segmentFormat, wal: (path) => segmentWal({ path }) },
  sqlite: { format: sqliteFormat, wal: (path) => sqliteWal({ path }) },
};

/** Which engine `chooseEngine` has found for a directory, and why. */
export interface EngineChoice {
  readonly engine: DurableEngineName;
  /** Why the engine was chosen, as a message for people. */
  readonly reason: string;
  /** Whether the engine is not safe on this host. */
  readonly isNotable: boolean;
}

/** The directory for which `durableWal` chooses an engine. */
export interface DurableWalOptions {
  /** Directory of the store, created if missing. Only one process can have it open at a time. */
  readonly path: string;
  /** Receives the event `log-store-chosen`, with the engine and the reason. Default: none. */
  readonly logger?: Observer;
}

/**
 * Creates a durable log store and chooses its engine: the one that wrote the directory, or for a
 * new directory segment files. The engine is chosen by `open`.
 *
 * @throws INVALID_OPTION there is no path
 * @throws WAL_VERSION (from `open`) the directory holds other files, or a store of an unknown
 *   engine
 * @throws MISSING_DEPENDENCY (from `open`) the engine that wrote the directory does not work on
 *   this host
 */
export function durableWal(options: DurableWalOptions): Wal {
  const path = storePath(options);
  const known = knownOptions('durableWal', options, ['path', 'logger']);
  const { logger = silentObserver } = options;
  const wal = lazyWal(path, async () => {
    const choice = await chooseEngine(path);
    logger(choiceEvent(path, choice));
    return durableEngines[choice.engine].wal(path);
  });
  return portable(wal, { module: import.meta.url, factory: 'durableWal', options: known });
}

/** The log event for a choice. */
export function choiceEvent(path: string, choice: EngineChoice): Parameters<Observer>[0] {
  const { engine, reason, isNotable } = choice;
  const level = isNotable ? 'warn' : 'info';
  return { level, name: 'log-store-chosen', fields: { engine, reason, path } };
}

/**
 * The engine for the directory `path`. Writes nothing.
 *
 * @throws WAL_VERSION the directory holds a store of an unknown engine, or an unfinished one
 * @throws WAL_FAILED the directory cannot be read
 */
export async function chooseEngine(path: string): Promise<EngineChoice> {
  const format = await findStoreFormat(path);
  if (format !== undefined) return engineOfStore(path, format);
  return { engine: 'segment', reason: 'the directory is new', isNotable: false };
}

function engineOfStore(path: string, { engine: name }: StoreFormat): EngineChoice {
  if (!isEngineName(name)) {
    throw new KommanderError(
      `${path} holds a log store of engine ${name}, which this version does not know: open it with the program that wrote it`,
      { code: 'WAL_VERSION', details: { path, found: `engine ${name}` } },
    );
  }
  const obstacle = name === 'rocksdb' ? rocksDbObstacle(thisMachine()) : undefined;
  const isUnsafe = obstacle?.rulesOut === 'newStores';
  const reason = 'the directory was written by it';
  return {
    engine: name,
    reason: isUnsafe
      ? `${reason}; but ${obstacle.reason}: copy it with \`kommander wal convert\``
      : reason,
    isNotable: isUnsafe,
  };
}

function isEngineName(name: string): name is DurableEngineName {
  return Object.hasOwn(durableEngines, name);
}
