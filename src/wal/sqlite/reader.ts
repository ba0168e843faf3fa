// Reads a closed SQLite store for inspection and repair (`store-reader.ts`). The engine refuses to
// open a store with one damaged record, whereas this reader reports the damage and continues. Every
// query goes through `stepsOf`, which yields its rows, and a gap where SQLite can read no further.
//
// A run is a row with contiguous entries of one term. The table has the runs of all partitions in
// the order of writing, so their row ids are first grouped by partition. SQLite's pages have no
// checksums, so a damaged page may silently lose rows. Two checks detect that: each partition's
// runs must end at its stored last index, and SQLite's own check of its pages must succeed.

import { MalformedBytesError } from '../../base/bytes.ts';
import { isKommanderError } from '../../base/errors.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type { Entry, LogIndex } from '../../raft/types.ts';
import {
  damagedRun,
  damageItem,
  recordItem,
  type StoreItem,
  type StoreReader,
} from '../closed/store-reader.ts';
import { decodeOrThrowCorrupt } from '../engine/damage.ts';
import {
  decodeBase,
  decodeBatchMark,
  decodeCompactionMark,
  decodeHardState,
  decodeMeta,
} from '../engine/record.ts';
import { partitionIn } from '../engine/stored-partition.ts';
import { openMirror } from './mirror.ts';
import { provenBatch } from './recovery.ts';
import { partitionIdOf } from './scan.ts';
import { runSteps, type SqliteRow, type SqliteSource, type SqliteStep, stepsOf } from './steps.ts';
import { blob, databaseName, journalName, lossOfDatabase, schemaVersion } from './store.ts';

/** How many problems SQLite may report about its pages. */
const pageFindingsMax = 100;

/**
 * Opens the closed store in directory `path` for reading. No process may open it for writing
 * meanwhile.
 *
 * @throws WAL_FAILED the directory cannot be read, or there is no space for a copy of the database
 */
export async function readSqliteStore(path: string): Promise<StoreReader> {
  const { database, close } = await openMirror(path);
  const loss = lossOfDatabase(path);
  return {
    async *items(only) {
      if (database !== undefined) yield* itemsOf({ path, database }, only);
      else if (loss !== undefined) yield unlocatedDamage(loss);
    },
    close,
  };
}

/** The limits of a partition's log, from its row. */
interface LogBounds {
  compactedIndex: LogIndex;
  lastIndex: LogIndex;
}

function* itemsOf(source: SqliteSource, only: PartitionId | undefined): Generator<StoreItem> {
  const schema = schemaOf(source);
  if (schema !== 'known') {
    if (schema !== 'none') yield schema;
    return;
  }
  yield* batchItems(source);
  // The table `facts` has the node's metadata.
  yield* itemsInRows(stepsOf(source, 'SELECT name, value FROM facts'), metadataItems);
  const bounds = new Map<PartitionId, LogBounds>();
  const isWanted = (partitionId: PartitionId): boolean =>
    only === undefined || partitionId === only;
  for (const sql of [
    'SELECT partition_id, last_index, hard_state, compaction FROM partitions ORDER BY partition_id',
    'SELECT partition_id, base FROM bases ORDER BY partition_id',
  ])
    yield* itemsInRows(stepsOf(source, sql), (row) => {
      const partitionId = partitionIdOf(row);
      if (!isWanted(partitionId)) return [];
      return 'base' in row ? [baseOf(partitionId, row)] : partitionItems(partitionId, row, bounds);
    });
  const rowIds = new Map<PartitionId, number[]>();
  yield* itemsInRows(runSteps(source), (row) => {
    const partitionId = partitionIdOf(row);
    partitionIn(rowIds, partitionId, () => []).push(Number(row.id));
    return [];
  });
  const ids = [...new Set([...bounds.keys(), ...rowIds.keys()])].filter(isWanted);
  for (const partitionId of ids.sort((a, b) => a - b)) {
    const location = { partitionId, rowIds: rowIds.get(partitionId) ?? [] };
    yield* logItems(source, location, bounds.get(partitionId));
  }
  // Unlike `quick_check`, `integrity_check` compares the names of metadata, which have no checksum,
  // with their index. The check reads all pages, so it comes last: a caller that needs only some
  // entries does not have to wait.
  for (const step of stepsOf(source, `PRAGMA integrity_check(${pageFindingsMax})`)) {
    if (step.kind === 'gap') yield unlocatedDamage(step.what);
    else if (step.row.integrity_check !== 'ok')
      yield unlocatedDamage(String(step.row.integrity_check));
  }
}

/** Damage that may have affected anything. */
function unlocatedDamage(what: string, file: string = databaseName): StoreItem {
  return damageItem(what, { file });
}

/**
 * Whether the tables are those of this program. `none`: the node was killed before it had created
 * them.
 */
function schemaOf(source: SqliteSource): 'known' | 'none' | StoreItem {
  const sql =
    'SELECT user_version AS version, (SELECT count(*) FROM sqlite_schema) AS count FROM pragma_user_version';
  const [step] = stepsOf(source, sql);
  if (step?.kind !== 'row') return unlocatedDamage(step?.what ?? 'it has no version');
  const { version, count } = step.row;
  if (version === BigInt(schemaVersion)) return 'known';
  if (version === 0n && count === 0n) return 'none';
  return unlocatedDamage(`it has ${String(count)} tables of version ${String(version)}`);
}

/**
 * Reports lost batches: compares the number of the last recovered batch with the highest one that
 * SQLite's write-ahead log (the journal) proves to have been synced. See `recovery.ts`.
 */
function* batchItems(source: SqliteSource): Generator<StoreItem> {
  let isFound = false;
  yield* itemsInRows(stepsOf(source, 'SELECT mark FROM batch'), function* (row) {
    isFound = true;
    const { identity, batchNumber } = decodeOrThrowCorrupt(
      { record: 'batch mark in table batch' },
      () => decodeBatchMark(blob(row.mark)),
    );
    const lastSyncedBatch = provenBatch(source.path, identity);
    if (lastSyncedBatch <= batchNumber) return;
    const batches = `acknowledged batches ${batchNumber + 1} … ${lastSyncedBatch} are lost`;
    yield unlocatedDamage(`${batches}: the journal is damaged in the middle`, journalName);
  });
  if (!isFound) yield unlocatedDamage('the row of table batch is missing');
}

/** The items in the rows. An invalid row is reported as damage of unknown extent. */
function* itemsInRows(
  steps: Iterable<SqliteStep>,
  itemsOfRow: (row: SqliteRow) => Iterable<StoreItem>,
): Generator<StoreItem> {
  for (const step of steps) {
    if (step.kind === 'gap') {
      yield unlocatedDamage(step.what);
      continue;
    }
    try {
      yield* itemsOfRow(step.row);
    } catch (error) {
      if (!isKommanderError(error, 'WAL_CORRUPT')) throw error;
      yield unlocatedDamage(error.message);
    }
  }
}

function metadataItems({ name, value }: SqliteRow): StoreItem[] {
  const read = (): StoreItem => ({
    kind: 'metadata',
    name: String(name),
    value: decodeMeta(blob(value)),
  });
  return [recordItem(`metadata "${String(name)}" in table facts`, { file: databaseName }, read)];
}

function baseOf(partitionId: PartitionId, row: SqliteRow): StoreItem {
  const read = (): StoreItem => ({ kind: 'base', partitionId, base: decodeBase(blob(row.base)) });
  return recordItem('base in table bases', { partitionId, file: databaseName }, read);
}

/** The records in the row of a partition. Also stores the limits of the log in `bounds`. */
function* partitionItems(
  partitionId: PartitionId,
  row: SqliteRow,
  bounds: Map<PartitionId, LogBounds>,
): Generator<StoreItem> {
  const logBounds: LogBounds = { compactedIndex: 0, lastIndex: Number(row.last_index) };
  bounds.set(partitionId, logBounds);
  const location = { partitionId, file: databaseName };
  if (row.hard_state !== null)
    yield recordItem('hard state in table partitions', location, (): StoreItem => {
      const hardState = decodeHardState(blob(row.hard_state));
      return { kind: 'hardState', partitionId, hardState };
    });
  if (row.compaction !== null)
    yield recordItem('compaction mark in table partitions', location, (): StoreItem => {
      const mark = decodeCompactionMark(blob(row.compaction));
      logBounds.compactedIndex = mark.index;
      return { kind: 'compaction', partitionId, mark };
    });
}

/** The runs of a partition, and whether they end where its row says. */
function* logItems(
  source: SqliteSource,
  log: { readonly partitionId: PartitionId; readonly rowIds: readonly number[] },
  bounds: LogBounds | undefined,
): Generator<StoreItem> {
  const { partitionId, rowIds } = log;
  const location = { partitionId, file: databaseName };
  if (bounds === undefined) yield damageItem('its row in table partitions is missing', location);
  let lastIndex = bounds?.compactedIndex ?? 0;
  for (const [position, rowId] of rowIds.entries()) {
    const item = runOf(source, partitionId, rowId);
    if (item.kind === 'run') {
      yield item;
      lastIndex = Math.max(lastIndex, (item.entries.at(-1) as Entry).index);
      continue;
    }
    // A damaged run normally ends where the next one begins. The last run has no successor, so use
    // the last index from the partition's row.
    const isLast = position === rowIds.length - 1;
    const lastDamagedIndex = item.damage.lastIndex ?? (isLast ? bounds?.lastIndex : undefined);
    yield { kind: 'damage', damage: { ...item.damage, lastIndex: lastDamagedIndex } };
    lastIndex = Math.max(lastIndex, lastDamagedIndex ?? 0);
  }
  if (bounds === undefined || lastIndex === bounds.lastIndex) return;
  if (lastIndex < bounds.lastIndex) {
    const range = { index: lastIndex + 1, lastIndex: bounds.lastIndex };
    yield damageItem('the entries are missing', { ...location, ...range, lost: 'entries' });
  } else {
    const range = { index: bounds.lastIndex + 1, lastIndex };
    yield damageItem(`the log should end at ${bounds.lastIndex}`, { ...location, ...range });
  }
}

function runOf(
  source: SqliteSource,
  partitionId: PartitionId,
  rowId: number,
): Extract<StoreItem, { kind: 'run' | 'damage' }> {
  const [step] = stepsOf(source, 'SELECT first_index, run FROM runs WHERE id = ?', rowId);
  const row = `row ${rowId} of table runs`;
  const damageAtUnknownIndex = (what: string): ReturnType<typeof damageItem> =>
    damageItem(`${row}: ${what}`, { partitionId, file: databaseName, lost: 'entries' });
  if (step?.kind !== 'row') return damageAtUnknownIndex(step?.what ?? 'it is missing');
  const { first_index: firstIndex, run: bytes } = step.row;
  if (!(bytes instanceof Uint8Array)) return damageAtUnknownIndex('the run is not a blob');
  try {
    const entries = decodeRun(bytes);
    // The checksum of the run covers its own index, so the index in the column is wrong.
    if (BigInt(entries[0]?.index ?? 0) !== firstIndex)
      return damageAtUnknownIndex(
        `a run of index ${entries[0]?.index} under index ${String(firstIndex)}`,
      );
    return { kind: 'run', partitionId, entries, byteLength: bytes.byteLength };
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    const what = `${row}: ${error.message}`;
    const run = { partitionId, firstIndex: Number(firstIndex), bytes, file: databaseName, what };
    return damagedRun(run);
  }
}
