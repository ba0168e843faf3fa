// Reads a whole SQLite log store when it is opened. Records and the last run (a row with contiguous
// entries of one term) of each partition are checked in full, other runs by their headers
// (`partition-scan.ts`). SQLite's pages have no checksums, so a damaged page may lose rows
// silently: the rows are therefore compared with each other, and SQLite checks the structure of its
// pages.

import { errorCodeOf } from '../../base/thrown.ts';
import { decodeRun } from '../../ports/run.ts';
import type { PartitionId } from '../../ports/wal.ts';
import { corrupt, decodeOrThrowCorrupt, missingEntryError } from '../engine/damage.ts';
import {
  addScannedRecord,
  addScannedRun,
  finishScan,
  newPartitionScan,
  type PartitionScan,
} from '../engine/partition-scan.ts';
import {
  type BatchMark,
  decodeBase,
  decodeBatchMark,
  decodeCompactionMark,
  decodeHardState,
  decodeMeta,
} from '../engine/record.ts';
import type { IndexedPartition } from '../engine/run-index.ts';
import { emptyRunIndex, runOf } from '../engine/run-index.ts';
import { partitionIdEnd } from '../engine/stored-partition.ts';
import type { SqliteRow } from './steps.ts';
import { blob, databaseName, type SqliteStore, sqliteCall } from './store.ts';

export interface ScannedSqliteStore {
  /** Ascending by id. */
  readonly partitions: readonly IndexedPartition<'rowId'>[];
  readonly meta: ReadonlyMap<string, Uint8Array>;
  /** Row id of the last run; 0 if there is none. */
  readonly lastRowId: number;
}

interface SqlitePartitionScan {
  readonly partition: PartitionScan<'rowId'>;
  /** The last index according to the row of the partition. */
  readonly lastIndex: number;
}

const partitionsInOrder =
  'SELECT partition_id, last_index, hard_state, compaction FROM partitions ORDER BY partition_id';
const runsInOrder = 'SELECT id, partition_id, first_index, run FROM runs ORDER BY id';

/**
 * Reads the store.
 *
 * @throws WAL_CORRUPT a record is damaged, a run is missing or in the wrong place, or SQLite finds
 *   its file damaged
 */
export function scanSqlite(store: SqliteStore): ScannedSqliteStore {
  try {
    return sqliteCall(store.path, () => scan(store));
  } catch (error) {
    // This program never writes a number beyond the safe integers, so the row is damaged.
    const isDamage = error instanceof Error && errorCodeOf(error.cause) === 'ERR_OUT_OF_RANGE';
    throw isDamage ? corrupt(String(error.cause), { file: databaseName }) : error;
  }
}

/**
 * The mark of the last batch that was recovered.
 *
 * @throws WAL_CORRUPT it is damaged or missing
 */
export function readBatchMark({ path, database }: SqliteStore): BatchMark {
  return sqliteCall(path, () => {
    const batch = database.prepare('SELECT mark FROM batch').get();
    if (batch === undefined)
      throw corrupt('the row is missing', { record: 'batch mark', file: databaseName });
    return decodeOrThrowCorrupt({ record: 'batch mark', file: databaseName }, () =>
      decodeBatchMark(blob(batch.mark)),
    );
  });
}

function scan({ database }: SqliteStore): ScannedSqliteStore {
  const rows = (sql: string): Iterable<SqliteRow> => database.prepare(sql).iterate();
  const gathered = new Map<PartitionId, SqlitePartitionScan>();
  for (const row of rows(partitionsInOrder)) {
    const partitionId = partitionIdOf(row);
    gathered.set(partitionId, scanOfRow(partitionId, row));
  }
  for (const row of rows('SELECT partition_id, base FROM bases')) {
    const partitionId = partitionIdOf(row);
    const { partition } = scanOfPartition(gathered, partitionId);
    const where = { partitionId, record: 'base', file: databaseName };
    const base = decodeOrThrowCorrupt(where, () => decodeBase(blob(row.base)));
    addScannedRecord(partition, { kind: 'base', partitionId, base });
  }
  const lastRowId = addRuns(gathered, rows(runsInOrder));
  const meta = new Map<string, Uint8Array>();
  for (const row of rows('SELECT name, value FROM facts')) {
    const { name } = row;
    if (typeof name !== 'string') throw corrupt('metadata without a name', { file: databaseName });
    const where = { record: `metadata ${name}`, file: databaseName };
    const value = decodeOrThrowCorrupt(where, () => decodeMeta(blob(row.value)));
    meta.set(name, value);
  }
  const partitions = [...gathered.values()].map(scannedPartition);
  const runBytes = database.prepare('SELECT run FROM runs WHERE id = ?');
  for (const partition of partitions) checkLastRun(partition, (id) => runBytes.get(id)?.run);
  checkPages(rows('PRAGMA integrity_check(1)'));
  return { partitions, meta, lastRowId };
}

function scanOfRow(partitionId: PartitionId, row: SqliteRow): SqlitePartitionScan {
  const partition = newPartitionScan(partitionId, emptyRunIndex('rowId'));
  if (row.hard_state !== null) {
    const where = { partitionId, record: 'hard state', file: databaseName };
    const hardState = decodeOrThrowCorrupt(where, () => decodeHardState(blob(row.hard_state)));
    addScannedRecord(partition, { kind: 'hardState', partitionId, hardState });
  }
  if (row.compaction !== null) {
    const where = { partitionId, record: 'compaction mark', file: databaseName };
    const mark = decodeOrThrowCorrupt(where, () => decodeCompactionMark(blob(row.compaction)));
    addScannedRecord(partition, { kind: 'compaction', partitionId, mark });
  }
  return { partition, lastIndex: Number(row.last_index) };
}

/** @returns the last row id */
function addRuns(
  gathered: ReadonlyMap<PartitionId, SqlitePartitionScan>,
  rows: Iterable<SqliteRow>,
): number {
  let rowId: number | undefined;
  for (const row of rows) {
    const previous = rowId;
    rowId = Number(row.id);
    if (previous !== undefined && rowId <= previous)
      throw corrupt(`row ${rowId} of table runs after row ${previous}`, { file: databaseName });
    const { partition } = scanOfPartition(gathered, partitionIdOf(row));
    addScannedRun(partition, { firstIndex: Number(row.first_index), rowId }, blob(row.run));
  }
  return rowId ?? 0;
}

function scannedPartition({
  partition,
  lastIndex,
}: SqlitePartitionScan): IndexedPartition<'rowId'> {
  const scanned = finishScan(partition);
  const { stored } = scanned;
  const { partitionId } = stored;
  if (stored.lastIndex < lastIndex) throw missingEntryError(partitionId, stored.lastIndex + 1);
  if (stored.lastIndex > lastIndex)
    throw corrupt(`the log should end at ${lastIndex}`, { partitionId, index: stored.lastIndex });
  return scanned;
}

/**
 * Checks the last run in full. Elections compare the terms of last entries. If the header of the
 * last run is damaged, only the checksum reveals the damage, because there is no later run to
 * compare with.
 */
function checkLastRun(
  { stored, runs }: IndexedPartition<'rowId'>,
  bytesOf: (rowId: number) => unknown,
): void {
  const { partitionId, lastIndex } = stored;
  const last = runOf(runs, lastIndex);
  if (last === undefined) return;
  const where = { partitionId, index: last.firstIndex, record: 'run', file: databaseName };
  decodeOrThrowCorrupt(where, () => decodeRun(blob(bytesOf(last.rowId))));
}

/** @throws WAL_CORRUPT it is not a valid partition id */
export function partitionIdOf(row: SqliteRow): PartitionId {
  const partitionId = Number(row.partition_id);
  const isId = Number.isInteger(partitionId) && partitionId >= 0 && partitionId < partitionIdEnd;
  if (!isId) throw corrupt(`partition ${partitionId}`, { file: databaseName });
  return partitionId;
}

function scanOfPartition(
  gathered: ReadonlyMap<PartitionId, SqlitePartitionScan>,
  partitionId: PartitionId,
): SqlitePartitionScan {
  const found = gathered.get(partitionId);
  if (found === undefined)
    throw corrupt('the row of the partition is missing', { partitionId, file: databaseName });
  return found;
}

/**
 * SQLite's check also compares the names of metadata and the partition ids, which have no checksum,
 * with their indexes.
 */
function checkPages(rows: Iterable<SqliteRow>): void {
  for (const { integrity_check: finding } of rows) {
    if (finding !== 'ok') throw corrupt(String(finding), { file: databaseName });
  }
}
