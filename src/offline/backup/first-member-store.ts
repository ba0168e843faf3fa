// Restores a backup into the empty log store of one first member of a new cluster. Each member is
// restored by itself, and all get the same logs (start positions, terms and entries), with the new
// members as voters. The backup (`source`) has a `copy` of each partition: a state and the entries
// after it, or only entries.
//
// The old cluster may have written entries after the backup, and their indexes must not be used
// again. So the new cluster skips a range of indexes, the index gap: each restored log is
// renumbered so that it ends at `gapEnd`. The gaps are recorded, so that the application still sees
// the old entries under their old indexes.
//
// The bootstrap record (`genesis`: the first members and partitions) contains the source's
// `cutId`, which identifies its recovery point. So the new cluster gets its own id, and only nodes
// restored from the same recovery point can form it. The record is written last, so a node refuses
// to start from an interrupted restore.

import { assert } from '../../base/assert.ts';
import { utf8Bytes } from '../../base/bytes.ts';
import { encode } from '../../base/codec.ts';
import { invalidOption } from '../../base/errors.ts';
import { indexEntries, type PartitionMap } from '../../cluster/partition-map.ts';
import { encodeSystemState, genesisState } from '../../cluster/system-state.ts';
import type { BackupState } from '../../node/shared/formats/backup.ts';
import { checkpointOf } from '../../node/shared/formats/checkpoint.ts';
import { codeRecordCodec, noCodeRecord } from '../../node/shared/formats/code-record.ts';
import {
  type Gaps,
  gapEndAfter,
  movedEntry,
  originalIndex,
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
  decodePayload,
  encodePayload,
  OutgoingPayload,
  payloadType,
  typeBytes,
} from '../../node/shared/formats/payload.ts';
import { hasPayload } from '../../node/shared/formats/session-entries.ts';
import {
  decodeDescriptor,
  encodeDescriptor,
  localSnapshotName,
  machinePart,
  type NamedSnapshot,
} from '../../node/shared/formats/snapshot-descriptor.ts';
import { isSystemType, systemTypes } from '../../node/shared/formats/system-types.ts';
import type { FirstMembers } from '../../node/shared/options.ts';
import { messagesType } from '../../ports/service-steps.ts';
import type { NodeId } from '../../ports/transport.ts';
import { type PartitionWrite, partitionWrite, type Wal } from '../../ports/wal.ts';
import {
  type ConfState,
  type Entry,
  EntryKind,
  emptyConfState,
  type LogIndex,
  proposedEntry,
} from '../../raft/types.ts';
import { encodeMessageStep } from '../../services/service/message-formats.ts';
import { drawNonce } from '../../time/seed.ts';
import { systemClock } from '../../time/system-clock.ts';
import { notingRuns } from '../service-signs.ts';
import {
  bytesIn,
  checkedContents,
  decodeOrCorrupt,
  type RestoreSource,
  type SourceCopy,
} from './source.ts';

/** The most empty entries that follow a restored state: see `fillState`. */
const emptyEntriesMax = 4_096;

export interface NewMember {
  readonly wal: Wal;
  readonly nodeId: NodeId;
  readonly members: FirstMembers;
  readonly attempt: number;
  readonly isReadOnly?: boolean;
}

interface Target {
  readonly wal: Wal;
  readonly confState: ConfState;
  /**
   * The end of the index gap, and so the index of the last entry of every restored log.
   */
  readonly gapEnd: LogIndex;
  readonly isReadOnly: boolean;
}

type State = Pick<BackupState, 'machineIndex' | 'parts'>;

/**
 * @returns the id of the new cluster
 * @throws INVALID_OPTION, BACKUP_CORRUPT, WAL_VERSION, errors of the store
 */
export async function fillStore(source: RestoreSource, member: NewMember): Promise<string> {
  const { wal, nodeId, members, attempt, isReadOnly = false } = member;
  const { cutId: origin, copies } = source;
  for (const copy of copies) checkParts(copy);
  const system = { ...genesisState(members, 1), map: withoutHistory(source.map) };
  // The length of the index gap varies with a seed. Members are restored independently, and must
  // all arrive at the same length. So their seed is made of what they have in common, and only a
  // cluster of one member may use the clock.
  const seed =
    members.size === 1 ? systemClock.wallMs() : JSON.stringify([origin, system.members, attempt]);
  const gapEnd = gapEndAfter(copies.map(lastIndexOf), seed);
  const gapsAfter = (copy: SourceCopy): Gaps =>
    withGap(copy.gaps, { lastIndex: lastIndexOf(copy), throughIndex: gapEnd });
  const gaps = new Map(copies.map((copy) => [copy.partitionId, gapsAfter(copy)]));
  const genesis = restoredGenesis({
    record: system,
    nodeId,
    nonce: drawNonce(),
    origin,
    gaps,
    ...(isReadOnly && { isReadOnly }),
  });
  const contents = await wal.open();
  try {
    if (contents.partitions.length > 0 || contents.meta.size > 0)
      throw invalidOption('wal', 'already contains data of a node; restore into an empty store');
    const meta = new Map<string, Uint8Array>([[metaKeys.restoring, utf8Bytes(origin)]]);
    if (source.runtime !== undefined) meta.set(metaKeys.fullRuntime, utf8Bytes(source.runtime));
    const restored = copies.flatMap(({ partitionId, codeTag: tag }) =>
      tag ? { partitionId, tag } : [],
    );
    if (restored.length > 0)
      meta.set(metaKeys.code, encode(codeRecordCodec, { ...noCodeRecord, restored }));
    await wal.write({ writes: [], meta, sync: true });
    const voters = system.members.map(({ replicaId }) => replicaId);
    const target = { wal, confState: { ...emptyConfState, voters }, gapEnd, isReadOnly };
    await wal.write({
      writes: await fillLogs(target, source, encodeSystemState(system)),
      meta: new Map([
        [metaKeys.restoring, undefined],
        [metaKeys.genesis, encodeGenesis(genesis)],
        [metaKeys.nodeId, utf8Bytes(nodeId)],
        [metaKeys.clockFloor, encodeNumber(source.timestamp)],
      ]),
      sync: true,
    });
  } finally {
    await wal.close();
  }
  return clusterIdOf(genesis);
}

/**
 * Turns a map into the first map of a new cluster, with the same partitions, ranges and placement.
 * Partition ids that were used stay used.
 */
function withoutHistory(map: PartitionMap): PartitionMap {
  const origin = { kind: 'genesis' } as const;
  const entries = [...map.entries.values()].map((entry) => ({ ...entry, rangeVersion: 0, origin }));
  return { ...map, ...indexEntries(entries), version: 0, changes: [], mergedIds: [], sites: [] };
}

/** The highest index in use. A state machine with its own store may be ahead of the log. */
function lastIndexOf({ index, state }: SourceCopy): LogIndex {
  return Math.max(index, state?.machineIndex ?? 0);
}

/** @returns the last writes, which must be in one batch with the bootstrap record */
async function fillLogs(
  target: Target,
  source: RestoreSource,
  systemBytes: Uint8Array,
): Promise<PartitionWrite[]> {
  const { gapEnd } = target;
  const terms = new Map(source.copies.map((copy) => [copy, copy.baseTerm]));
  const [system] = source.copies;
  assert(system?.partitionId === 0, 'partition 0 comes first');
  // Partition 0 keeps only the partition map: the rest of its state is the old membership.
  const parts = [{ name: machinePart, byteLength: systemBytes.byteLength }];
  await fillState(target, system, { machineIndex: 0, parts }, [systemBytes]);
  const withRuns = new Set<SourceCopy>();
  for await (const content of checkedContents(
    target.isReadOnly ? source : notingRuns(source, withRuns),
  )) {
    const { copy } = content;
    const shift = gapEnd - copy.index;
    if ('entries' in content) {
      const entries = content.entries.map((entry) =>
        movedEntry(isNeeded(copy, entry) ? entry : emptyEntry(entry), entry.index + shift),
      );
      terms.set(copy, entries.at(-1)?.term ?? 0);
      await write(target, copy, { entries }, checkpointMeta(copy, content.entries));
    } else if (copy.state !== undefined) {
      await fillState(target, copy, copy.state, content.pieces ?? []);
    } else {
      // Only index 0 has term 0.
      const position = { index: copy.baseIndex + shift, term: Math.max(1, copy.baseTerm) };
      const base = { ...position, confState: target.confState, data: undefined };
      await write(target, copy, { base });
    }
  }
  return [...terms].map(([copy, term]) =>
    partitionWrite(copy.partitionId, {
      // The first leader commits this entry. It does not count as committed yet, because a member
      // may have been restored in the format without it.
      ...(withRuns.has(copy) && { entries: [restoreNotice(source, { index: gapEnd + 1, term })] }),
      hardState: { term, votedFor: undefined, commitIndex: gapEnd },
    }),
  );
}

/** The entry at which the workflows flag the runs that are under way, before any timer fires. */
function restoreNotice(
  { timestamp }: RestoreSource,
  position: Pick<Entry, 'index' | 'term'>,
): Entry {
  const data = encodeMessageStep({
    kind: 'recovery',
    messages: [],
    hasLostWrites: true,
    isRestore: true,
  });
  const payload = new OutgoingPayload(typeBytes(messagesType), data);
  payload.timestamp = timestamp;
  return { ...proposedEntry(EntryKind.normal, encodePayload(payload)), ...position };
}

/**
 * Whether an entry is copied. If not, an empty one replaces it. Changes of the configuration are
 * not needed, because the new cluster has its own members. Nor are checkpoints that follow a
 * restored state: the first start would take a snapshot at each, and a continuous backup may have
 * many.
 */
function isNeeded({ state }: SourceCopy, entry: Entry): boolean {
  if (entry.kind === EntryKind.confChange) return false;
  return state === undefined || !isCheckpoint(entry);
}

function isCheckpoint(entry: Entry): boolean {
  return hasPayload(entry) && isSystemType(entry) && payloadType(entry) === systemTypes.checkpoint;
}

/**
 * Notes the last of these entries at which a program without a state machine has made a checkpoint.
 * The log's base cannot move there, because the session table is rebuilt from the earlier entries.
 */
function checkpointMeta(copy: SourceCopy, entries: readonly Entry[]): Map<string, Uint8Array> {
  const isOfProgram = (entry: Entry): boolean =>
    isCheckpoint(entry) && checkpointOf(decodePayload(entry).data).maker === 'program';
  const last = decodeOrCorrupt(copy.file, () => entries.findLast(isOfProgram));
  const key = metaKeys.restoredCheckpoint + copy.partitionId;
  return new Map(last && [[key, encodeNumber(originalIndex(copy.gaps, last.index))]]);
}

/** Stores a copy's state as a snapshot, and begins the partition's log at that snapshot. */
async function fillState(
  target: Target,
  copy: SourceCopy,
  state: State,
  pieces: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
): Promise<void> {
  const { partitionId, gaps, baseIndex, baseTerm: term } = copy;
  const endIndex = target.gapEnd - (copy.index - baseIndex);
  // The log could begin right at the snapshot. But the snapshot may cover entries of the library
  // that came after the last command. A change feed that has read all commands resumes before those
  // entries, and would find them compacted. So the log begins earlier, with empty entries in their
  // place.
  const libraryEntryCount =
    partitionId === 0 ? 0 : baseIndex - (storedIndex(gaps, state.machineIndex) ?? baseIndex);
  const index = endIndex - Math.max(0, Math.min(libraryEntryCount, emptyEntriesMax));
  const name = localSnapshotName(partitionId, { index, term });
  const writer = await target.wal.snapshots.create(name);
  for await (const piece of pieces) await writer.append(piece);
  const data = descriptorOf(copy, state, { name, ...(await writer.finish()) });
  const entries = Array.from({ length: endIndex - index }, (_, at) =>
    emptyEntry({ index: index + 1 + at, term }),
  );
  await write(target, copy, { base: { index, term, confState: target.confState, data }, entries });
}

/** @throws BACKUP_CORRUPT, WAL_VERSION the state has unknown parts */
function checkParts(copy: SourceCopy): void {
  if (copy.state === undefined) return;
  const byteLength = bytesIn(copy.state.parts);
  descriptorOf(copy, copy.state, { name: 'checked', byteLength, checksum: 0 });
}

function descriptorOf(copy: SourceCopy, state: State, stored: NamedSnapshot): Uint8Array {
  const data = encodeDescriptor({ ...state, stored, clock: copy.timestamp });
  decodeOrCorrupt(copy.file, () => decodeDescriptor(data));
  return data;
}

function emptyEntry({ index, term }: Pick<Entry, 'index' | 'term'>): Entry {
  return { ...proposedEntry(EntryKind.normal), index, term };
}

type Written = Partial<Pick<PartitionWrite, 'hardState' | 'base' | 'entries'>>;

async function write(
  { wal }: Target,
  copy: SourceCopy,
  written: Written,
  meta = new Map<string, Uint8Array>(),
): Promise<void> {
  const writes = [partitionWrite(copy.partitionId, written)];
  await wal.write({ writes, meta, sync: false });
}
