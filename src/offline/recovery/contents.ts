// When a cluster has lost its quorum for good, `kommander recover` builds a new one from the stores
// of the surviving nodes (the survivors). This file produces what the new members' stores hold: the
// same logs for all, wholly committed, with the new members as voters.
//
// `layout.ts` has already planned each `NewLog`. Its `parts` are stretches of surviving logs, and
// the first part also gives its base, the snapshot at which it begins. While the entries are
// copied:
//
// - The application's writes and all terms stay.
// - The indexes are raised, so that the last copied entry is at `gapEnd`. The range that is skipped
//   in this way (the index gap) may have been used by lost entries.
// - The library's own entries, such as those about the old members and map, become empty ones,
//   except where the plan has a step for that index. A step is an entry of a split or merge.
//
// After the copied entries, the plan may append further steps, and entries that hand lost messages
// to their receivers.

import { crc32 } from 'node:zlib';
import { assert, must } from '../../base/assert.ts';
import { decode, encode } from '../../base/codec.ts';
import { rangeStepCodec } from '../../cluster/map-format.ts';
import { encodeSystemState, type SystemState } from '../../cluster/system-state.ts';
import {
  type GapTable,
  gapsOf,
  movedEntry,
  noGaps,
  originalIndex,
  withGap,
} from '../../node/shared/formats/gaps.ts';
import {
  type DecodedPayload,
  decodePayload,
  encodePayload,
  OutgoingPayload,
  typeBytes,
} from '../../node/shared/formats/payload.ts';
import { isWrite, sessionEntryCodec } from '../../node/shared/formats/session-entries.ts';
import {
  encodeDescriptor,
  machinePart,
  type SnapshotDescriptor,
  sessionTablePart,
} from '../../node/shared/formats/snapshot-descriptor.ts';
import { isSystemType, systemTypes } from '../../node/shared/formats/system-types.ts';
import type { Timestamp } from '../../ports/clock.ts';
import { messagesType } from '../../ports/service-steps.ts';
import type { SnapshotStore } from '../../ports/snapshot-store.ts';
import type { StoreItem } from '../../ports/store-items.ts';
import type { PartitionId } from '../../ports/wal.ts';
import {
  type Entry,
  EntryKind,
  emptyConfState,
  type LogIndex,
  payloadBytesOf,
  proposedEntry,
} from '../../raft/types.ts';
import type { NewLog } from './layout.ts';
import type { Position } from './replicas.ts';
import type { Prefix } from './stages.ts';
import { type Survivor, snapshotPieces } from './survivors.ts';

export interface Contents {
  readonly logs: readonly NewLog[];
  readonly system: SystemState;
  /** Not below any timestamp that the survivors have stored. */
  readonly clock: Timestamp;
  /** The index that the last kept entry of every partition gets. */
  readonly gapEnd: LogIndex;
}

/** The index gaps of all logs: those of the old cluster, and the new one. */
export function gapTableOf({ logs, gapEnd: throughIndex }: Contents): GapTable {
  return new Map(
    logs.map((log) => {
      const [first] = log.parts;
      const gaps = first ? gapsOf(first.survivor.genesis.gaps, first.replica.partitionId) : noGaps;
      const isShifted = log.sealedFor === undefined;
      return [
        log.partitionId,
        isShifted ? withGap(gaps, { lastIndex: keptIndexOf(log), throughIndex }) : gaps,
      ];
    }),
  );
}

function keptIndexOf({ parts }: NewLog): LogIndex {
  return parts.at(-1)?.throughIndex ?? 0;
}

/** The source of a merge is sealed: it takes no new entries, so its indexes are not raised. */
function shiftOf({ gapEnd }: Contents, log: NewLog): number {
  return log.sealedFor === undefined ? gapEnd - keptIndexOf(log) : 0;
}

/** Copies the snapshots that the bases of `logItems` refer to. */
export async function writeSnapshots(contents: Contents, target: SnapshotStore): Promise<void> {
  for (const log of contents.logs) {
    const state = stateOf(contents, log);
    if (state?.descriptor.stored === undefined) continue;
    const writer = await target.create(state.descriptor.stored.name);
    for await (const piece of state.chunks) await writer.append(piece);
    await writer.finish();
  }
}

/**
 * The Raft state and the runs (blocks of entries) of all logs. The runs of each log are together.
 */
export async function* logItems(contents: Contents): AsyncGenerator<StoreItem> {
  // Reading one partition may cost as much as reading its whole store. So the logs that are plain
  // copies of one surviving log are only collected here, and copied below in one pass per survivor.
  const logsBySurvivor = new Map<Survivor, Map<PartitionId, NewLog>>();
  for (const log of contents.logs) {
    yield* raftStateItems(contents, log);
    const [first] = log.parts;
    if (first === undefined) continue;
    const { survivor, replica, throughIndex } = first;
    if (replica.partitionId === log.partitionId && throughIndex === log.lastIndex) {
      logsBySurvivor.set(
        survivor,
        (logsBySurvivor.get(survivor) ?? new Map<PartitionId, NewLog>()).set(log.partitionId, log),
      );
      continue;
    }
    for (const part of log.parts) {
      for await (const item of part.survivor.store.items(part.replica.partitionId)) {
        if (item.kind === 'run') yield* copiedItems(contents, { log, part }, item.entries);
      }
    }
    yield* appendedItems(contents, log);
  }
  for (const [{ store }, logs] of logsBySurvivor) {
    for await (const item of store.items()) {
      if (item.kind !== 'run') continue;
      const log = logs.get(item.partitionId);
      if (log?.parts[0] !== undefined)
        yield* copiedItems(contents, { log, part: log.parts[0] }, item.entries);
    }
  }
}

/** The items that precede a log's entries: its hard state, base and compaction point. */
function* raftStateItems(contents: Contents, log: NewLog): Generator<StoreItem> {
  const { partitionId, parts, lastIndex } = log;
  const shift = shiftOf(contents, log);
  // Only index 0 has term 0.
  const moved = ({ index, term }: Position = { index: 0, term: 0 }): Position => ({
    index: index + shift,
    term: shift > 0 ? Math.max(1, term) : term,
  });
  const [start, base] = [moved(parts[0]?.replica.start), moved(parts[0]?.replica.base)];
  const commitIndex = lastIndex + shift;
  const voters = contents.system.members.map(({ replicaId }) => replicaId);
  const state = stateOf(contents, log);
  const data = state && encodeDescriptor(state.descriptor);
  yield {
    kind: 'hardState',
    partitionId,
    hardState: { term: lastTermOf(log), votedFor: undefined, commitIndex },
  };
  yield {
    kind: 'base',
    partitionId,
    base: { ...base, confState: { ...emptyConfState, voters }, data },
  };
  if (start.index > 0) yield { kind: 'compaction', partitionId, mark: start };
}

function lastTermOf({ parts }: NewLog): number {
  return parts.at(-1)?.replica.last.term ?? 1;
}

interface State {
  readonly descriptor: SnapshotDescriptor;
  readonly chunks: Iterable<Uint8Array> | AsyncIterable<Uint8Array>;
}

/**
 * The snapshot at which a new log begins: that of its first part, renamed for the log's partition.
 * Partition 0 gets a new one, with the new cluster's members and map.
 */
function stateOf(
  { system }: Contents,
  { partitionId, parts: [firstPart], sealedFor }: NewLog,
): State | undefined {
  const oldDescriptor = firstPart?.replica.descriptor;
  if (firstPart === undefined || oldDescriptor === undefined) return undefined;
  const descriptor =
    oldDescriptor.range?.sealedFor === undefined
      ? oldDescriptor
      : { ...oldDescriptor, range: { ...oldDescriptor.range, sealedFor } };
  if (oldDescriptor.stored === undefined) return { descriptor, chunks: [] };
  const name = oldDescriptor.stored.name.replace(/^p\d+/, `p${partitionId}`);
  const { store, systemSessionTable } = firstPart.survivor;
  if (partitionId !== 0)
    return {
      descriptor: { ...descriptor, stored: { ...oldDescriptor.stored, name } },
      chunks: snapshotPieces(store, oldDescriptor.stored),
    };
  const systemParts = new Map([[machinePart, encodeSystemState(system)]]);
  if (systemSessionTable !== undefined) systemParts.set(sessionTablePart, systemSessionTable);
  const bytes = Buffer.concat([...systemParts.values()]);
  const parts = [...systemParts].map(([part, { byteLength }]) => ({ name: part, byteLength }));
  const stored = { name, byteLength: bytes.byteLength, checksum: crc32(bytes) };
  return { descriptor: { ...descriptor, stored, parts }, chunks: [bytes] };
}

function* copiedItems(
  contents: Contents,
  { log, part }: { readonly log: NewLog; readonly part: Prefix },
  run: readonly Entry[],
): Generator<StoreItem> {
  const entries = run
    .filter(({ index }) => index > part.replica.start.index && index <= part.throughIndex)
    .map((entry) =>
      isWrite(entry) ? withNewTicket(log, entry) : libraryEntry(contents, log, entry),
    );
  if (entries.length > 0) yield runOf(contents, log, entries);
}

/** The entries that the recovery appends after the last copied part. */
function* appendedItems(contents: Contents, log: NewLog): Generator<StoreItem> {
  const { throughIndex } = must(log.parts.at(-1), 'the log is not empty');
  assert(throughIndex <= log.lastIndex, 'a log has all of its parts');
  const term = lastTermOf(log);
  for (let index = throughIndex + 1; index <= log.lastIndex; index++)
    yield runOf(contents, log, [libraryEntry(contents, log, { index, term })]);
}

function runOf(contents: Contents, log: NewLog, old: readonly Entry[]): StoreItem {
  const { partitionId } = log;
  const shift = shiftOf(contents, log);
  const entries = old.map((entry) => movedEntry(entry, entry.index + shift));
  return { kind: 'run', partitionId, entries, byteLength: payloadBytesOf(entries) };
}

/** The library's entry at this index: a step, an entry of messages, or an empty entry. */
function libraryEntry(
  { clock: timestamp }: Contents,
  { steps, messageSteps }: NewLog,
  { index, term }: Position,
): Entry {
  const data = messageSteps?.get(index);
  if (data !== undefined) return entryOf({ index, term }, { type: messagesType, timestamp, data });
  const step = steps.get(index);
  if (step === undefined) return { ...proposedEntry(EntryKind.normal), index, term };
  return entryOf(
    { index, term },
    { type: systemTypes.range, timestamp, data: encode(rangeStepCodec, step) },
  );
}

/**
 * Renames the ticket (a write that awaits commit or rollback) that an entry refers to, if the log
 * gets another partition id. A ticket's name contains the id of the partition that applies it, so
 * after the replay the old name would match nothing, and a decided ticket would stay open.
 */
function withNewTicket({ partitionId, parts }: NewLog, entry: Entry): Entry {
  if (parts[0]?.replica.partitionId === partitionId || !isSystemType(entry)) return entry;
  const payload = decodePayload(entry);
  if (payload.type !== systemTypes.sessionTable) return entry;
  const content = decode(sessionEntryCodec, payload.data);
  if (!('ticket' in content)) return entry;
  // A ticket's name begins with `t<partition id>-<log index>`.
  const [owner, index, ...rest] = content.ticket.split('-');
  const isCreatedByReplay = parts.some(
    ({ survivor, replica: { partitionId: id, base } }) =>
      owner === `t${id}` &&
      Number(index) > originalIndex(gapsOf(survivor.genesis.gaps, id), base.index),
  );
  if (!isCreatedByReplay) return entry;
  const ticket = [`t${partitionId}`, index, ...rest].join('-');
  return entryOf(entry, { ...payload, data: encode(sessionEntryCodec, { ...content, ticket }) });
}

function entryOf({ index, term }: Position, { type, timestamp, data }: DecodedPayload): Entry {
  const payload = new OutgoingPayload(typeBytes(type), data);
  payload.timestamp = timestamp;
  return { ...proposedEntry(EntryKind.normal, encodePayload(payload)), index, term };
}
