// The disk of one simulated node. It outlives the node's processes. Synced data stays. Unsynced
// data survives the death of a process, but a power loss may drop, keep or tear it. Syncs can be
// slow or fail, the disk can be full, and records can be corrupted.
//
// `SimulatedDisk` and `DiskBase` serve both log engines. The rest of this file is a fake RocksDB,
// on which Kommander's real RocksDB engine runs. It models RocksDB as a `table` of rows and a
// write-ahead `log`, with one record for each write. A crash decides how much of that log survives
// (`closeLog`), and the next open replays it into the table (`openStore`).

import { KommanderError } from '../../../base/errors.ts';
import { type Random, seededRandom } from '../../../base/random.ts';
import { nextTurn, sleep } from '../../../base/sleep.ts';
import type { Wal } from '../../../ports/wal.ts';
import type { Files } from '../../../wal/files/files.ts';
import type { RocksDbDirectory } from '../../../wal/rocksdb/directory.ts';
import type {
  RocksDbHandle,
  RocksDbLibrary,
  RocksDbOperation,
  RocksDbRange,
  RocksDbScan,
} from '../../../wal/rocksdb/library.ts';
import { marksIn } from '../../../wal/rocksdb/recovery.ts';
import { rocksdbWal } from '../../../wal/rocksdb.ts';
import { joined } from '../../snapshot-bytes.ts';
import { type DiskFiles, diskFiles } from './disk-files.ts';
import {
  applyOperations,
  copyRowStore,
  decodeLog,
  encodeBatch,
  newRowStore,
  type RowStore,
  rowsBetween,
} from './disk-rows.ts';
import type { ProcessClock } from './process-clock.ts';
import type { UnsyncedFate } from './simulated-files.ts';

/** Where in a write a process dies: before the write, before the sync, or before the answer. */
export type WritePhase = 'beforeWrite' | 'beforeSync' | 'beforeAnswer';

/** `kill`: only the process ends. `power`: the host loses power, and its unsynced data. */
export type CrashKind = 'kill' | 'power';

export interface SimulatedDisk {
  /** The log store as one process sees it. After the process has died, its calls have no effect. */
  wal(clock: ProcessClock): Wal;
  /** Called when the process has died or the host has lost power. */
  crash(kind: CrashKind): UnsyncedFate;
  /** Replaces the disk by an empty one. */
  wipe(): void;
  /**
   * Takes an image of the whole disk, which no process may be using.
   * @returns a function that restores the image
   */
  image(): () => void;
  /**
   * Corrupts a record that a later record proves to have been synced.
   * @returns whether there is such a record
   */
  tryDamage(): boolean;
  /** By how much the log's files exceed the bound of the manual, if their engine has one. */
  excessBytes?(): Promise<number>;
  /**
   * Simulates bit rot: flips a bit of a stored snapshot whose name begins with `namePrefix`.
   * @returns its name, if there is one
   */
  tryRot(namePrefix?: string): string | undefined;
  /** The names of the stored snapshots that were corrupted. */
  rotten(): readonly string[];
  /** Calls `die` in this phase of the next write. */
  crashInWrite(phase: WritePhase, die: () => void): void;
  /** Ends all faults. Damage remains. */
  heal(): void;
  /** Milliseconds that a sync takes: drawn from [0, `syncMsMax`). */
  syncMsMax: number;
  /**
   * `full`: writes are refused, mostly before they begin. In the other cases RocksDB runs out of
   * space in the middle of a record, and must be reopened. `failing`: syncs fail, and written data
   * may be lost.
   */
  state: 'good' | 'full' | 'failing';
  /** Syncs that failed since the disk was made. */
  readonly failureCount: number;
  /** Writes and opens for which there was no room since the disk was made. */
  readonly refusedCount: number;
  /** How often a process opened the store again, since the last call. */
  takeReopenCount(): number;
  /** Whether a restart has found a torn log since the last call. */
  takeTornFound(): boolean;
}

/** The disk below the RocksDB engine. */
export interface RocksDbDisk extends SimulatedDisk {
  /** Library, directory and files as a process sees them. */
  attach(clock: ProcessClock): {
    readonly library: RocksDbLibrary;
    readonly directory: RocksDbDirectory;
    readonly snapshotFiles: Files;
  };
}

/** The free bytes of a disk that is not full. */
const ampleFreeBytes = 2 ** 40;
/** Milliseconds that a sync of a good disk takes at most. */
export const syncMsHealthy = 1;

/** The part of a disk that does not depend on the engine of its log. */
export interface DiskBase
  extends Omit<SimulatedDisk, 'wal' | 'crash' | 'wipe' | 'image' | 'tryDamage' | 'excessBytes'> {
  readonly snapshotFiles: DiskFiles;
  failureCount: number;
  refusedCount: number;
  reopenCount: number;
  isTornFound: boolean;
  /** The crash that is planned for the next write. */
  deadly: { readonly writePhase: WritePhase; readonly die: () => void } | undefined;
}

export function diskBase(random: Random): DiskBase {
  const base: DiskBase = {
    syncMsMax: syncMsHealthy,
    state: 'good',
    failureCount: 0,
    refusedCount: 0,
    reopenCount: 0,
    isTornFound: false,
    deadly: undefined,
    snapshotFiles: diskFiles({
      random: seededRandom(random.below(0x7fff_ffff)),
      state: () => base.state,
      syncMsMax: () => base.syncMsMax,
      unsyncedPolicy: 'chance',
      onFailure: () => base[base.state === 'full' ? 'refusedCount' : 'failureCount']++,
    }),
    tryRot: (namePrefix) => base.snapshotFiles.tryRot(namePrefix),
    rotten: () => base.snapshotFiles.corruptedSnapshots(),
    crashInWrite(writePhase, die) {
      base.deadly = { writePhase, die };
    },
    heal() {
      base.state = 'good';
      base.syncMsMax = syncMsHealthy;
      base.deadly = undefined;
    },
    takeReopenCount() {
      const count = base.reopenCount;
      base.reopenCount = 0;
      return count;
    },
    takeTornFound() {
      const wasFound = base.isTornFound;
      base.isTornFound = false;
      return wasFound;
    },
  };
  return base;
}

interface LogRecord {
  readonly bytes: Uint8Array;
  /** When the record reaches the page cache, and when it is synced. Both may lie in the future. */
  readonly writtenAtMs: number;
  readonly syncedAtMs: number;
}

interface Disk extends DiskBase {
  readonly random: Random;
  readonly nowMs: () => number;
  identity: string;
  /** The rows that the last open recovered. */
  table: RowStore;
  /** The records that were written since that open. */
  log: LogRecord[];
  /** How many records of `log` are covered by a sync that has returned to its caller. */
  syncedCount: number;
  /** The log as the last crash or close left it; undefined while a process has the store open. */
  closedLog: Uint8Array | undefined;
  /**
   * Copies of logs that the engine saved before RocksDB recovered them. Records carry sync markers,
   * which name a batch that was already synced. `provenBatch` finds the highest, so that the engine
   * can tell the loss of a synced batch (corruption) from a torn write at the end.
   */
  savedCopies: Uint8Array[];
  owner: ProcessClock | undefined;
  /** The process that opened it last. */
  lastOwner: ProcessClock | undefined;
}

export function simulatedDisk(options: {
  readonly random: Random;
  readonly nowMs: () => number;
  readonly name: string;
}): RocksDbDisk {
  const { random, nowMs, name } = options;
  let storeCount = 0;
  const disk: Disk = Object.assign(diskBase(random), {
    random,
    nowMs,
    identity: '',
    table: newRowStore(),
    log: [],
    syncedCount: 0,
    closedLog: new Uint8Array(0),
    savedCopies: [],
    owner: undefined,
    lastOwner: undefined,
  });
  const { snapshotFiles } = disk;
  const empty = (): void => {
    storeCount += 1;
    // Like the UUID of a real store; its length is what matters to the format.
    disk.identity = `${name.padStart(8, '0')}-0000-4000-8000-${String(storeCount).padStart(12, '0')}`;
    disk.table = newRowStore();
    disk.log = [];
    disk.closedLog = new Uint8Array(0);
    disk.savedCopies = [];
  };
  empty();
  const engine: Omit<RocksDbDisk, keyof DiskBase> = {
    wal: (clock) => rocksdbWal({ path: name, ...engine.attach(clock) }),
    attach: (clock) => ({
      library: { open: async () => openStore(disk, clock) },
      directory: directoryOf(disk),
      snapshotFiles: snapshotFiles.attach(clock),
    }),
    crash(kind) {
      if (kind === 'power') snapshotFiles.losePower();
      disk.owner = undefined;
      disk.deadly = undefined;
      if (disk.closedLog !== undefined) return 'none';
      return closeLog(disk, kind);
    },
    wipe() {
      empty();
      snapshotFiles.wipe();
    },
    image() {
      const { identity, closedLog } = disk;
      const table = copyRowStore(disk.table);
      const aside = [...disk.savedCopies];
      const mountSnapshots = snapshotFiles.takeImage();
      return () => {
        Object.assign(disk, {
          identity,
          closedLog,
          table: copyRowStore(table),
          savedCopies: [...aside],
        });
        mountSnapshots();
      };
    },
    tryDamage: () => tryDamage(disk),
  };
  return Object.assign(disk, engine);
}

/** Decides what a crash leaves of the log: by time for a write in flight, else by chance. */
function closeLog(disk: Disk, kind: CrashKind): UnsyncedFate {
  const now = disk.nowMs();
  const written = disk.log.filter((record) => record.writtenAtMs <= now);
  // A sync covers everything before it.
  const lastDone = written.findLastIndex(({ syncedAtMs }) => syncedAtMs <= now);
  const syncedCount = Math.max(disk.syncedCount, lastDone + 1);
  const synced = written.slice(0, syncedCount).map(({ bytes }) => bytes);
  const unsynced = joined(written.slice(syncedCount).map(({ bytes }) => bytes));
  disk.log = [];
  const fate = fateOf(
    disk.random,
    unsynced.byteLength,
    kind === 'power' || disk.state === 'failing',
  );
  let keptBytes = fate === 'kept' ? unsynced.byteLength : 0;
  if (fate === 'torn') keptBytes = 1 + disk.random.below(unsynced.byteLength - 1);
  disk.closedLog = joined([...synced, unsynced.subarray(0, keptBytes)]);
  return fate;
}

function fateOf(random: Random, unsyncedBytes: number, isAtRisk: boolean): UnsyncedFate {
  if (unsyncedBytes === 0) return 'none';
  if (!isAtRisk) return 'kept';
  if (unsyncedBytes === 1) return 'lost';
  return (['lost', 'kept', 'torn', 'torn'] as const)[random.below(4)] ?? 'lost';
}

function openStore(disk: Disk, clock: ProcessClock): RocksDbHandle {
  if (disk.owner !== undefined && !disk.owner.isDead) {
    throw new KommanderError('the simulated store is open elsewhere', { code: 'WAL_LOCKED' });
  }
  if (disk.state === 'full' && disk.random.below(2) === 0) throw noteDiskFull(disk);
  if (disk.lastOwner === clock) disk.reopenCount += 1;
  disk.owner = clock;
  disk.lastOwner = clock;
  const { batches, isTorn } = decodeLog(disk.closedLog ?? new Uint8Array(0));
  if (isTorn) disk.isTornFound = true;
  for (const batch of batches) applyOperations(disk.table, batch);
  // RocksDB syncs the recovered data before the open returns.
  disk.closedLog = undefined;
  disk.log = [];
  disk.syncedCount = 0;
  const rows = copyRowStore(disk.table);
  let isExhausted = false;
  return {
    identity: disk.identity,
    async write(operations, { sync }) {
      // All simulated processes share one real one. So what is global there, such as the channel
      // that wakes the calls of recipes, can run code of a dead process without its clock.
      if (clock.isDead) return new Promise<never>(() => {});
      // Once RocksDB has run out of room, it refuses all writes until it is opened again.
      if (isExhausted) throw noteDiskFull(disk);
      if (disk.state === 'full') {
        isExhausted = true;
        writeTruncatedRecord(disk, operations);
        throw noteDiskFull(disk);
      }
      await write(disk, { clock, rows, operations, sync });
    },
    scan: (range) => scan(clock, rows, range),
    async close() {
      if (disk.owner !== clock) return;
      disk.owner = undefined;
      // A clean close syncs all records.
      disk.closedLog = joined(disk.log.map(({ bytes }) => bytes));
      disk.log = [];
    },
  };
}

function noteDiskFull(disk: Disk): KommanderError {
  disk.refusedCount += 1;
  return new KommanderError('no space left on the simulated disk', { code: 'DISK_FULL' });
}

/** Writes the beginning of a record, as on a disk that runs out of room. */
function writeTruncatedRecord(disk: Disk, operations: readonly RocksDbOperation[]): void {
  const record = encodeBatch(operations);
  const bytes = record.subarray(0, disk.random.below(record.byteLength));
  disk.log.push({ bytes, writtenAtMs: disk.nowMs(), syncedAtMs: Number.POSITIVE_INFINITY });
}

async function write(
  disk: Disk,
  batch: {
    readonly clock: ProcessClock;
    readonly rows: RowStore;
    readonly operations: readonly RocksDbOperation[];
    readonly sync: boolean;
  },
): Promise<void> {
  const { clock, rows, operations, sync } = batch;
  const now = disk.nowMs();
  const bytes = encodeBatch(operations);
  const { deadly: plannedCrash } = disk;
  if (plannedCrash !== undefined && sync) {
    disk.deadly = undefined;
    const never = Number.POSITIVE_INFINITY;
    disk.log.push({
      bytes,
      writtenAtMs: plannedCrash.writePhase === 'beforeWrite' ? never : now,
      syncedAtMs: plannedCrash.writePhase === 'beforeAnswer' ? now : never,
    });
    plannedCrash.die();
    return new Promise<never>(() => {});
  }
  const writtenAtMs = now + disk.random.below(100) / 1_000;
  // The kernel may drop the pages of a failed sync, so the content of the disk is unknown then.
  const isSynced = sync && disk.state === 'good';
  const syncMs = disk.random.unit() * disk.syncMsMax;
  const syncedAtMs = writtenAtMs + syncMs;
  disk.log.push({
    bytes,
    writtenAtMs,
    syncedAtMs: isSynced ? syncedAtMs : Number.POSITIVE_INFINITY,
  });
  const coveredCount = disk.log.length;
  applyOperations(rows, operations);
  const answeredAtMs = sync ? syncedAtMs + disk.random.below(100) / 1_000 : writtenAtMs;
  await sleep(clock, answeredAtMs - now);
  if (!sync) return;
  if (!isSynced) {
    disk.failureCount += 1;
    throw new Error('the simulated disk could not sync');
  }
  disk.syncedCount = coveredCount;
}

function scan(clock: ProcessClock, rows: RowStore, range: RocksDbRange): RocksDbScan {
  const found = rowsBetween(rows, range.from, range.end);
  let at = 0;
  return {
    async next() {
      await nextTurn(clock);
      const from = at;
      let bytes = 0;
      while (at < found.length && (at === from || bytes < range.chunkBytes)) {
        bytes += found[at]?.value.byteLength ?? 0;
        at += 1;
      }
      return found.slice(from, at);
    },
    async close() {},
  };
}

/**
 * One write in so many learns that the disk is full only after it has begun, as if another program
 * had just filled it.
 */
const lateFullOneIn = 4;

function directoryOf(disk: Disk): RocksDbDirectory {
  return {
    async claim() {},
    async keepLogsAside() {
      if (disk.closedLog === undefined || disk.closedLog.byteLength === 0) return [];
      disk.savedCopies.push(disk.closedLog);
      return [String(disk.savedCopies.length)];
    },
    async dropKeptLogs(names) {
      for (const _ of names) disk.savedCopies.pop();
    },
    async provenBatch(identity) {
      let proven = 0;
      for (const log of disk.savedCopies) {
        const bytes = Buffer.from(log.buffer, log.byteOffset, log.byteLength);
        for (const mark of marksIn(bytes, bytes.byteLength)) {
          if (mark.identity === identity) proven = Math.max(proven, mark.syncedBatch);
        }
      }
      return proven;
    },
    async forgetKeptLogs() {
      disk.savedCopies = [];
    },
    freeBytes() {
      if (disk.state !== 'full' || disk.random.below(lateFullOneIn) === 0) return ampleFreeBytes;
      disk.refusedCount += 1;
      return 0;
    },
    logBytes: async () => joined(disk.log.map(({ bytes }) => bytes)).byteLength,
  };
}

/**
 * Flips a bit of a record in the closed log. The sync marker in a later record proves that the
 * damaged batch was synced, so recovery must not treat the damage as a torn end.
 */
function tryDamage(disk: Disk): boolean {
  const log = disk.closedLog;
  if (log === undefined) return false;
  const starts: number[] = [];
  let at = 0;
  for (const batch of decodeLog(log).batches) {
    starts.push(at);
    at += encodeBatch(batch).byteLength;
  }
  const candidateCount = starts.length - recordsAfterDamageMin;
  if (candidateCount <= 0) return false;
  const chosen = disk.random.below(candidateCount);
  const from = starts[chosen] ?? 0;
  const end = starts[chosen + 1] ?? at;
  const place = from + disk.random.below(end - from);
  const damaged = log.slice();
  damaged[place] = (damaged[place] ?? 0) ^ (1 << disk.random.below(8));
  disk.closedLog = damaged;
  return true;
}

/**
 * How many records must follow a damaged one. One is not enough, because an unsynced write of a
 * commit index does not prove that the damaged record was synced.
 */
export const recordsAfterDamageMin = 4;
