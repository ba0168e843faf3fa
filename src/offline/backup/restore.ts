// Restores a backup as a new cluster. The store of each first member is filled from the same backup
// before the member starts for the first time. All of them get the same logs (bases, terms and
// entries), with the new members as voters. The genesis record contains the hash of the manifest:
// the new cluster gets its own id, and only nodes restored from the same backup can form it. The
// record is written last, so a node refuses to start from an interrupted restore.

import { MalformedBytesError, utf8Bytes } from '../../base/bytes.ts';
import { invalidOption } from '../../base/errors.ts';
import {
  indexed,
  machineField,
  type PartitionMap,
  partitionIdsOf,
} from '../../cluster/partition-map.ts';
import {
  decodeSystemState,
  encodeSystemState,
  genesisState,
  type SystemState,
} from '../../cluster/system-state.ts';
import type { NodeOptions } from '../../node/shared/api/options.ts';
import {
  type BackupLog,
  type BackupPartition,
  type BackupState,
  type ByteSource,
  bytesOf,
  corruptBackup,
} from '../../node/shared/formats/backup.ts';
import {
  checkAttempt,
  type Gaps,
  gapEndAfter,
  movedEntry,
  noGaps,
  storedIndex,
  withGap,
} from '../../node/shared/formats/gaps.ts';
import {
  clusterIdOf,
  encodeGenesis,
  restoredGenesis,
} from '../../node/shared/formats/genesis-record.ts';
import { encodeNumber, metaKeys } from '../../node/shared/formats/meta.ts';
import {
  decodeDescriptor,
  encodeDescriptor,
  machinePart,
  ownName,
  type SnapshotDescriptor,
} from '../../node/shared/formats/snapshot-descriptor.ts';
import { checkMembers, type FirstMembers } from '../../node/shared/options.ts';
import { decodeRun, readRunHeader, runHeaderBytes } from '../../ports/run.ts';
import type { NodeId } from '../../ports/transport.ts';
import type { PartitionWrite, Wal } from '../../ports/wal.ts';
import {
  type ConfState,
  type Entry,
  EntryKind,
  emptyConfState,
  type LogIndex,
  proposedEntry,
} from '../../raft/types.ts';
import { drawNonce } from '../../time/seed.ts';
import { systemClock } from '../../time/system-clock.ts';
import { type BackupDirectory, openBackup, piecesOfCopy } from './directory.ts';

/** Size limit of partition 0's state, which is the map of all partitions. */
const systemBytesMax = 16_777_216;
/** Size limit of one run of entries in a copied log. */
const runBytesMax = 67_108_864;
/** Empty entries after a restored state. */
const emptyEntriesMax = 4_096;

export interface RestoreOptions {
  /** A directory that `saveBackup` wrote. */
  readonly directory: string;
  /**
   * The store of one first member, empty and not open. This function opens, fills and closes it.
   */
  readonly wal: Wal;
  /** The member that `wal` belongs to. */
  readonly nodeId: NodeId;
  /**
   * All first members of the new cluster, the same for every restore. They may differ from the old
   * cluster's members.
   */
  readonly members: NonNullable<NodeOptions['members']>;
  /**
   * Counts the clusters that are made from this backup with these members, from 1 (the default),
   * and is the same for all members. Each gets other log indexes, and so refuses the positions of
   * the others. A single member does not need it.
   */
  readonly attempt?: number;
  /** Called often with the share of the work that is done, 0 … 1. */
  readonly onProgress?: (share: number) => void;
}

export interface RestoreResult {
  /** The id of the new cluster. */
  readonly clusterId: string;
  /**
   * Number of application partitions, to pass to the nodes as the option `partitions`. Beside a
   * `stateMachine`, the partitions of named machines do not count.
   */
  readonly partitions: number;
  /** The names that the nodes need in their option `machines`; absent if there are none. */
  readonly machines?: readonly string[];
}

/**
 * Fills the empty store of one first member of a new cluster from a backup. Call it once for each
 * of them, with the same backup and the same members; then open the nodes with `openNode` as usual.
 *
 * @throws INVALID_OPTION the store is not empty or not durable, or the members are not valid
 * @throws BACKUP_CORRUPT the backup is damaged or incomplete; nothing was written
 * @throws errors of the store; the store is then empty, or nodes refuse to open it
 */
export async function restoreBackup(options: RestoreOptions): Promise<RestoreResult> {
  const members = checkMembers(options.members);
  const { wal, nodeId, attempt = 1 } = options;
  checkAttempt(attempt);
  if (!members.has(nodeId)) throw invalidOption('members', `does not list this node, "${nodeId}"`);
  if (!wal.durable) throw invalidOption('wal', 'is not durable; restore into a durable store');
  const backup = reporting(await openBackup(options.directory), options);
  const system = await checkBackup(backup, members);
  const { partitions, timestamp } = backup.manifest;
  // Members are restored independently and must get the same seed, so only a cluster of one member
  // may use the clock.
  const seed =
    members.size === 1
      ? systemClock.wallMs()
      : JSON.stringify([backup.manifestHash, system.members, attempt]);
  const gapEnd = gapEndAfter(partitions.map(lastIndexOf), seed);
  const gapsAfter = (copy: BackupPartition): Gaps =>
    withGap(copy.gaps ?? noGaps, { lastIndex: lastIndexOf(copy), throughIndex: gapEnd });
  const genesis = restoredGenesis({
    record: system,
    nodeId,
    nonce: drawNonce(),
    origin: backup.manifestHash,
    gaps: new Map(partitions.map((copy) => [copy.partition, gapsAfter(copy)])),
  });
  const contents = await wal.open();
  try {
    const isEmpty = contents.partitions.length === 0 && contents.meta.size === 0;
    if (!isEmpty)
      throw invalidOption('wal', 'already contains data of a node; restore into an empty store');
    await wal.write({
      writes: [],
      meta: new Map([[metaKeys.restoring, utf8Bytes(backup.manifestHash)]]),
      sync: true,
    });
    const voters = system.members.map(({ replicaId }) => replicaId);
    const confState: ConfState = { ...emptyConfState, voters };
    const writes: PartitionWrite[] = [];
    for (const copy of partitions) {
      writes.push(await fill({ wal, backup, system, confState, gapEnd }, copy));
    }
    const clock = partitions.reduce((last, copy) => Math.max(last, copy.timestamp), timestamp);
    await wal.write({
      writes,
      meta: new Map([
        [metaKeys.restoring, undefined],
        [metaKeys.genesis, encodeGenesis(genesis)],
        [metaKeys.nodeId, utf8Bytes(nodeId)],
        [metaKeys.clockFloor, encodeNumber(clock)],
      ]),
      sync: true,
    });
  } finally {
    await wal.close();
  }
  const ids = [...system.map.entries.keys()];
  const unnamed = ids.filter((id) => machineField(system.map, id).machine === undefined);
  const machines = system.map.machines.filter((name) => name !== undefined);
  return {
    clusterId: clusterIdOf(genesis),
    partitions: unnamed.length || ids.length,
    ...(machines.length > 0 && { machines }),
  };
}

/** The application's partitions are read twice: to check them, and to store them. */
function reporting(backup: BackupDirectory, { onProgress }: RestoreOptions): BackupDirectory {
  const copies = backup.manifest.partitions.filter(({ partition }) => partition !== 0);
  const totalBytes = 2 * copies.reduce((sum, copy) => sum + copy.byteLength, 0);
  let readBytes = 0;
  return {
    ...backup,
    onRead({ partition }, byteLength) {
      if (partition === 0) return;
      readBytes += byteLength;
      onProgress?.(Math.min(1, readBytes / totalBytes));
    },
  };
}

/**
 * Reads and checks the whole backup before anything is written.
 *
 * @returns the system state of the new cluster: the old partition map and the new members
 */
async function checkBackup(backup: BackupDirectory, members: FirstMembers): Promise<SystemState> {
  const { partitions } = backup.manifest;
  let system: SystemState | undefined;
  for (const copy of partitions) {
    if (copy.kind === 'log') {
      await readThrough(entriesOf(backup, copy));
      continue;
    }
    descriptorOf(copy, { byteLength: copy.byteLength, checksum: 0 });
    if (copy.partition === 0) system = await oldSystem(backup, copy);
    else await readThrough(piecesOfCopy(backup, copy));
  }
  if (system === undefined) throw corruptBackup('the system partition is missing');
  const ids = partitionIdsOf(system.map);
  if (ids.join() !== partitions.map(({ partition }) => partition).join()) {
    throw corruptBackup('the partitions in its manifest and in its partition map differ');
  }
  return { ...genesisState(members, 1), map: withoutHistory(system.map) };
}

/**
 * The same partitions, ranges and placement as the first map of a cluster. Ids that were used stay
 * used.
 */
function withoutHistory(map: PartitionMap): PartitionMap {
  const origin = { kind: 'genesis' } as const;
  const entries = [...map.entries.values()].map((entry) => ({ ...entry, rangeVersion: 0, origin }));
  return { ...map, ...indexed(entries), version: 0, changes: [], mergedIds: [], sites: [] };
}

async function readThrough(source: AsyncGenerator): Promise<void> {
  while ((await source.next()).done !== true);
}

async function oldSystem(backup: BackupDirectory, copy: BackupState): Promise<SystemState> {
  if (copy.byteLength > systemBytesMax)
    throw corruptBackup(
      `${copy.file} has ${copy.byteLength} bytes; the limit is ${systemBytesMax}`,
    );
  const pieces: Uint8Array[] = [];
  for await (const piece of piecesOfCopy(backup, copy)) pieces.push(piece);
  return decodeChecked(copy, () => decodeSystemState(Buffer.concat(pieces)));
}

interface RestoreTarget {
  readonly wal: Wal;
  readonly backup: BackupDirectory;
  readonly system: SystemState;
  readonly confState: ConfState;
  /** Every log is moved up so that it ends here. */
  readonly gapEnd: LogIndex;
}

/** The state of a machine with its own store may be ahead of the log. */
function lastIndexOf(copy: BackupPartition): LogIndex {
  return copy.kind === 'state' ? Math.max(copy.index, copy.machineIndex) : copy.index;
}

/**
 * Copies one partition into the store. @returns the last write, which must be in one batch with the
 * genesis record
 */
async function fill(target: RestoreTarget, copy: BackupPartition): Promise<PartitionWrite> {
  const hardState = { term: copy.term, votedFor: undefined, commitIndex: target.gapEnd };
  await (copy.kind === 'state' ? fillState(target, copy) : fillLog(target, copy));
  return writeOf(copy, { hardState });
}

async function fillState(
  { wal, backup, system, confState, gapEnd }: RestoreTarget,
  copy: BackupState,
): Promise<void> {
  const { partition, term, machineIndex, gaps = noGaps } = copy;
  const isSystem = partition === 0;
  // The entries after the last command were the library's own. Empty entries take their place, so
  // that a feed that has read all commands can continue.
  const ownCount = isSystem
    ? 0
    : lastIndexOf(copy) - (storedIndex(gaps, machineIndex) ?? copy.index);
  const index = gapEnd - Math.max(0, Math.min(ownCount, emptyEntriesMax));
  const bytes = encodeSystemState(system);
  const name = ownName(partition, { index, term });
  const writer = await wal.snapshots.create(name);
  // Partition 0 keeps only the partition map: the rest of its state is the old membership.
  if (isSystem) await writer.append(bytes);
  else for await (const piece of piecesOfCopy(backup, copy)) await writer.append(piece);
  const metadata = await writer.finish();
  const parts = isSystem ? [{ name: machinePart, byteLength: metadata.byteLength }] : copy.parts;
  const descriptor = descriptorOf({ ...copy, parts }, metadata, name);
  const base = { index, term, confState, data: encodeDescriptor(descriptor) };
  const entries = Array.from({ length: gapEnd - index }, (_, at) =>
    emptyEntry({ index: index + 1 + at, term }),
  );
  await wal.write({ writes: [writeOf(copy, { base, entries })], meta: new Map(), sync: false });
}

/**
 * The descriptor for the base of the new log. @throws BACKUP_CORRUPT, WAL_VERSION it has unknown
 * parts
 */
function descriptorOf(
  { timestamp, machineIndex, parts, file }: BackupState,
  metadata: { readonly byteLength: number; readonly checksum: number },
  name = 'checked',
): SnapshotDescriptor {
  const descriptor = { stored: { name, ...metadata }, clock: timestamp, machineIndex, parts };
  return decodeChecked({ file }, () => decodeDescriptor(encodeDescriptor(descriptor)));
}

async function fillLog(
  { wal, backup, confState, gapEnd }: RestoreTarget,
  copy: BackupLog,
): Promise<void> {
  const shift = gapEnd - copy.index;
  // Only index 0 has term 0.
  const term = Math.max(1, copy.baseTerm);
  const base = { index: copy.baseIndex + shift, term, confState, data: undefined };
  await wal.write({ writes: [writeOf(copy, { base })], meta: new Map(), sync: false });
  for await (const run of entriesOf(backup, copy)) {
    const entries = run.map((entry) => movedEntry(entry, entry.index + shift));
    await wal.write({ writes: [writeOf(copy, { entries })], meta: new Map(), sync: false });
  }
}

/**
 * The entries of a copied log, in order. Changes of the old cluster's members are replaced by empty
 * entries, which keeps the indexes: the new cluster has its own members.
 */
async function* entriesOf(
  backup: BackupDirectory,
  copy: BackupLog,
): AsyncGenerator<Entry[], undefined> {
  const source = bytesOf(piecesOfCopy(backup, copy));
  let last = { index: copy.baseIndex, term: copy.baseTerm };
  try {
    for (;;) {
      const run = await nextRun(source, copy);
      if (run === undefined) break;
      const entries = decodeChecked(copy, () => decodeRun(run));
      const [first] = entries;
      if (first?.index !== last.index + 1 || first.term < last.term) {
        throw corruptBackup(`${copy.file} has a gap after entry ${last.index}`);
      }
      last = entries.at(-1) ?? last;
      yield entries.map(withoutMembers);
    }
  } finally {
    await source.close();
  }
  if (last.index !== copy.index || last.term !== copy.term) {
    throw corruptBackup(`${copy.file} ends with entry ${last.index}, expected ${copy.index}`);
  }
}

async function nextRun(source: ByteSource, copy: BackupLog): Promise<Uint8Array | undefined> {
  const head = await source.take(runHeaderBytes);
  if (head === undefined) return undefined;
  const { totalBytes } = decodeChecked(copy, () => readRunHeader(head));
  if (totalBytes > runBytesMax)
    throw corruptBackup(
      `${copy.file} has a run of ${totalBytes} bytes; the limit is ${runBytesMax}`,
    );
  return Buffer.concat([head, await source.need(totalBytes - runHeaderBytes)]);
}

function withoutMembers(entry: Entry): Entry {
  return entry.kind === EntryKind.confChange ? emptyEntry(entry) : entry;
}

function emptyEntry({ index, term }: Pick<Entry, 'index' | 'term'>): Entry {
  return { ...proposedEntry(EntryKind.normal), index, term };
}

function writeOf(
  { partition: partitionId }: BackupPartition,
  write: Partial<Pick<PartitionWrite, 'hardState' | 'base' | 'entries'>>,
): PartitionWrite {
  return {
    partitionId,
    hardState: undefined,
    base: undefined,
    resetLog: false,
    entries: [],
    compactThroughIndex: undefined,
    ...write,
  };
}

/** Decodes data whose checksum was correct. @throws BACKUP_CORRUPT it is malformed */
function decodeChecked<Value>({ file }: { readonly file: string }, decode: () => Value): Value {
  try {
    return decode();
  } catch (error) {
    if (!(error instanceof MalformedBytesError)) throw error;
    throw corruptBackup(`${file} cannot be read: ${error.message}`, { file });
  }
}
