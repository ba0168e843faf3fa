// Reads a closed RocksDB store for inspection and repair (`store-reader.ts`). The engine refuses to
// open a store with one damaged record, whereas this reader reports the damage and continues.
// RocksDB writes to whatever it opens, so the reader opens a temporary copy, the mirror
// (`mirror.ts`).
//
// Entries are stored as runs: one row holds contiguous entries of one term. The other rows, such as
// hard states, are called records, and are read first. `stepsIn` yields the rows in key order. If
// RocksDB refuses a block of a table, it yields a gap, and searches for the next key that can be
// read. After damage in the middle of one of RocksDB's write-ahead logs, the rest of that log is
// lost.

import { MalformedBytesError } from '../../base/bytes.ts';
import { isKommanderError } from '../../base/errors.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { LogIndex } from '../../raft/types.ts';
import {
  damagedRun,
  damageItem,
  recordItem,
  type StoreItem,
  type StoreReader,
} from '../closed/store-reader.ts';
import { unlessMalformed } from '../engine/damage.ts';
import { partitionIdEnd } from '../engine/stored-partition.ts';
import { storeFailure } from '../files/files.ts';
import { lostLogName } from './directory.ts';
import { KeyKind, keysEnd, keysFrom, type ParsedKey, parseKey, runKey } from './keys.ts';
import {
  importRocksDb,
  type RocksDbHandle,
  type RocksDbLibrary,
  type RocksDbRow,
} from './library.ts';
import { mirrorStore } from './mirror.ts';
import { decodeRecord, type RocksDbRecord, recordName } from './record.ts';
import { keepLogsAside, provingLog } from './recovery.ts';
import { stepsIn } from './steps.ts';

/**
 * Opens the closed store in directory `path` for reading. No process may open it for writing
 * meanwhile.
 *
 * @throws MISSING_DEPENDENCY
 * @throws WAL_FAILED the directory cannot be read, or there is no space for a copy of its logs
 */
export async function readRocksDbStore(
  path: string,
  library?: RocksDbLibrary,
): Promise<StoreReader> {
  const opener = library ?? (await importRocksDb());
  const mirror = await mirrorStore(path).catch((error: unknown) => {
    throw storeFailure(path, 'cannot be read', error);
  });
  try {
    if (mirror.lacksCurrentFile)
      return readerOfDamage(mirror.remove, damageItem('the file is missing', { file: 'CURRENT' }));
    // RocksDB removes its write-ahead logs when it opens, but `provingLog` must search them later.
    await keepLogsAside(mirror.path);
    const handle = await opener.open(mirror.path);
    return {
      async *items(partitionId) {
        if (mirror.hasLostLog) yield damageItem('the file is missing', { file: lostLogName });
        yield* itemsOf(handle, { path: mirror.path, partitionId });
      },
      async close() {
        await handle.close();
        await mirror.remove();
      },
    };
  } catch (error) {
    if (isKommanderError(error, 'WAL_CORRUPT'))
      return readerOfDamage(mirror.remove, damageIn(error.message));
    await mirror.remove();
    throw isKommanderError(error) ? error : storeFailure(path, 'cannot be read', error);
  }
}

/** A reader for a store that RocksDB cannot open at all. */
function readerOfDamage(close: () => Promise<void>, damage: StoreItem): StoreReader {
  return {
    async *items() {
      yield damage;
    },
    close,
  };
}

/** The damage that a message of RocksDB describes. */
function damageIn(message: string): StoreItem {
  return damageItem(withoutMirrorPath(message), { file: fileIn(message) });
}

/**
 * The message of RocksDB without the path of the mirror, which no longer exists when the message is
 * read.
 */
function withoutMirrorPath(message: string): string {
  return message
    .replace(/^the log store is damaged: /, '')
    .replaceAll(/\S*\/(?=\d+\.|MANIFEST)/g, '');
}

/** RocksDB names the file in its messages. */
function fileIn(message: string): string | undefined {
  return /(?:\d{6,}\.(?:sst|blob|log)|MANIFEST-\d+|OPTIONS-\d+|CURRENT)/.exec(message)?.[0];
}

interface Scope {
  readonly path: string;
  readonly partitionId: PartitionId | undefined;
}

async function* itemsOf(handle: RocksDbHandle, scope: Scope): AsyncGenerator<StoreItem> {
  const { partitionId: only } = scope;
  /** The partitions that have records, in ascending order like their keys. */
  const partitionIds = new Set<PartitionId>();
  let lastBatch = 0;
  for await (const step of stepsIn(handle, { from: keysFrom, end: runKey(0, 0) })) {
    if (step.kind === 'gap') {
      yield damageIn(step.what);
      continue;
    }
    const item = recordAt(step.row);
    if (item.kind === 'batch') {
      lastBatch = item.batchNumber;
      continue;
    }
    const partitionId = item.kind === 'damage' ? item.damage.partitionId : partitionOf(item);
    if (partitionId !== undefined) partitionIds.add(partitionId);
    if (only === undefined || partitionId === undefined || partitionId === only) yield item;
  }
  // Every write (batch) names the last batch that was synced before it. If the write-ahead logs
  // name a later one than RocksDB has recovered, acknowledged batches are lost.
  const syncEvidence = await provingLog(scope.path, handle.identity);
  if (syncEvidence.batchNumber > lastBatch) {
    const what = `acknowledged batches ${lastBatch + 1} … ${syncEvidence.batchNumber} are lost: the log is damaged in the middle, or was shortened`;
    yield damageItem(what, { file: syncEvidence.file });
  }
  const ids = [...partitionIds]
    .filter((id) => only === undefined || id === only)
    .sort((a, b) => a - b);
  yield* runsOf(handle, only, ids);
}

function partitionOf(item: Exclude<StoreItem, { kind: 'damage' }>): PartitionId | undefined {
  return item.kind === 'metadata' ? undefined : item.partitionId;
}

/** A row that is not a run. */
function recordAt(row: RocksDbRow): StoreItem | RocksDbRecord {
  const key = keyOf(row);
  if (key === undefined || key.kind === KeyKind.run) return damageItem('a row with an unknown key');
  const partitionId = 'partitionId' in key ? key.partitionId : undefined;
  return recordItem(recordName(key), { partitionId }, () => decodeRecord(key, row.value));
}

function keyOf({ key }: RocksDbRow): ParsedKey | undefined {
  return unlessMalformed(() => parseKey(key));
}

/** The current position among the runs. */
interface Position {
  readonly partitionId: PartitionId;
  /** Index after the last run that was read. */
  readonly nextIndex: LogIndex;
}

async function* runsOf(
  handle: RocksDbHandle,
  only: PartitionId | undefined,
  ids: readonly PartitionId[],
): AsyncGenerator<StoreItem> {
  const range =
    only === undefined
      ? { from: runKey(0, 0), end: keysEnd }
      : { from: runKey(only, 0), end: runKey(only + 1, 0) };
  let position: Position | undefined;
  /** The message of RocksDB about the last unreadable region. */
  let gap: string | undefined;
  for await (const step of stepsIn(handle, range)) {
    if (step.kind === 'gap') {
      gap = withoutMirrorPath(step.what);
      continue;
    }
    const key = keyOf(step.row);
    if (key?.kind !== KeyKind.run) {
      yield damageItem('a row with an unknown key');
      continue;
    }
    if (gap !== undefined) {
      const to = { partitionId: key.partitionId, nextIndex: key.firstIndex };
      yield* lostBetween(gap, ids, position, to);
      gap = undefined;
    }
    const item = runAt(key, step.row.value);
    yield item;
    const lastIndex = item.kind === 'run' ? item.entries.at(-1)?.index : item.damage.lastIndex;
    position = { partitionId: key.partitionId, nextIndex: (lastIndex ?? key.firstIndex) + 1 };
  }
  if (gap !== undefined) yield* lostBetween(gap, ids, position, undefined);
}

function runAt(
  key: { readonly partitionId: PartitionId; readonly firstIndex: LogIndex },
  value: Uint8Array,
): Extract<StoreItem, { kind: 'run' | 'damage' }> {
  const { partitionId, firstIndex } = key;
  const damaged = (what: string): ReturnType<typeof damagedRun> =>
    damagedRun({ partitionId, firstIndex, bytes: value, file: undefined, what });
  try {
    const entries = decodeRun(value);
    if (entries[0]?.index !== firstIndex) return damaged(`a run of index ${entries[0]?.index}`);
    return { kind: 'run', partitionId, entries, byteLength: value.byteLength };
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    return damaged(error.message);
  }
}

/**
 * The entries that may be lost in an unreadable region. The region may have held the end of one
 * partition, other partitions as a whole, and the start of a last one.
 */
function* lostBetween(
  what: string,
  ids: readonly PartitionId[],
  from: Position | undefined,
  to: Position | undefined,
): Generator<StoreItem> {
  const damage = { file: fileIn(what), lost: 'entries' } as const;
  const fromId = from?.partitionId ?? 0;
  const toId = to?.partitionId ?? partitionIdEnd;
  for (const partitionId of ids) {
    if (partitionId < fromId || partitionId >= toId) continue;
    const index = partitionId === from?.partitionId ? from.nextIndex : undefined;
    yield damageItem(what, { ...damage, partitionId, index });
  }
  if (to === undefined) return;
  // The region may have held no needed entries of this partition. Report damage anyway, because a
  // node could not read past the region either.
  const index = to.partitionId === from?.partitionId ? from.nextIndex : undefined;
  const lastIndex = Math.max(index ?? 0, to.nextIndex - 1);
  yield damageItem(what, { ...damage, partitionId: to.partitionId, index, lastIndex });
}
