// Packs the heartbeats of many partitions into a "run": one item (message) of a frame (the batch
// that is sent to a peer), with a row per heartbeat. A node with
// thousands of idle partitions sends little else, and packed columns take a few bytes per heartbeat
// instead of a whole message. Only consecutive heartbeats are combined, so that the order of
// messages is kept.

import { assert } from '../../base/assert.ts';
import { ByteWriter, MalformedBytesError, writeVarint } from '../../base/bytes.ts';
import type { FrameItem, RaftItem } from '../../ports/transport.ts';
import type { Heartbeat, HeartbeatResponse, ReplicaId } from '../../raft/types.ts';
import { bytesTag, itemField, varintTag } from './wire-fields.ts';
import { checkPartition, checkReplica, type FieldReader, WireReader } from './wire-reader.ts';

/** Heartbeats per run: a damaged run loses no more, and a run fits into the smallest frame. */
export const runRowsMax = 1_024;
/** Fewer heartbeats than this are sent one by one: a run would not be smaller. */
export const runRowsMin = 4;
/** Bytes of a number below 2^53. */
const numberBytesMax = 8;
const rowBytesMax = 4 * numberBytesMax;
const rowBytesUsual = 8;
/**
 * Sender, receiver, the tags and lengths of the columns, and what surrounds the run in its frame.
 */
const headBytesMax = 256;

/** Protobuf field numbers of `HeartbeatRun`. `steps` holds the delta-encoded partition ids. */
const runPart = { from: 1, to: 2, steps: 3, terms: 4, commits: 5, rounds: 6 } as const;

type HeartbeatItem = RaftItem & { readonly message: Heartbeat | HeartbeatResponse };

type HeartbeatType = 'heartbeat' | 'heartbeatResponse';

/** Heartbeats, or answers to them, from one sender to one receiver. */
export interface HeartbeatRun {
  readonly type: HeartbeatType;
  readonly from: ReplicaId;
  readonly to: ReplicaId;
  /** Ascending by partition. Either all or none have a read round. */
  readonly items: readonly HeartbeatItem[];
}

/**
 * The number of heartbeats that always fits into a frame of `frameBytesMax` bytes; 0 if no run
 * fits.
 */
export function runRowsIn(frameBytesMax: number): number {
  const rows = Math.floor((frameBytesMax - headBytesMax) / rowBytesMax);
  return rows < runRowsMin ? 0 : Math.min(runRowsMax, rows);
}

/** The run that begins at `items[start]`; undefined if there are too few heartbeats. */
export function heartbeatRunAt(
  items: readonly FrameItem[],
  start: number,
  rowsMax: number,
): HeartbeatRun | undefined {
  const end = Math.min(items.length, start + rowsMax);
  const first = items[start];
  if (end - start < runRowsMin || first === undefined || !isHeartbeat(first)) return undefined;
  const run = [first];
  let last = first;
  for (let at = start + 1; at < end; at++) {
    const next = items[at] as FrameItem;
    if (!isHeartbeat(next) || !mayFollow(last, next)) break;
    run.push(next);
    last = next;
  }
  const { type, from, to } = first.message;
  return run.length < runRowsMin ? undefined : { type, from, to, items: run };
}

function isHeartbeat(item: FrameItem): item is HeartbeatItem {
  if (item.kind !== 'raft') return false;
  const { type } = item.message;
  return type === 'heartbeat' || type === 'heartbeatResponse';
}

function mayFollow(last: HeartbeatItem, next: HeartbeatItem): boolean {
  const [one, other] = [last.message, next.message];
  return (
    next.partitionId > last.partitionId &&
    one.type === other.type &&
    one.from === other.from &&
    one.to === other.to &&
    (one.readRound === undefined) === (other.readRound === undefined)
  );
}

/** Encodes a run as a `FrameItem`. */
export function encodeHeartbeatRun({ type, from, to, items }: HeartbeatRun): Uint8Array {
  assert(items.length > 0, 'a run has rows');
  assert(items.length <= runRowsMax, 'a run has at most runRowsMax rows');
  // Each column is written to its own part of a buffer, with room for the largest numbers, and then
  // copied.
  const partBytes = items.length * numberBytesMax;
  const columns = new Uint8Array(4 * partBytes);
  let stepsEnd = 0;
  let termsEnd = partBytes;
  let commitsEnd = 2 * partBytes;
  let roundsEnd = 3 * partBytes;
  let lastPartitionId = 0;
  for (const { partitionId, message } of items) {
    stepsEnd = putNumber(columns, stepsEnd, partitionId - lastPartitionId);
    lastPartitionId = partitionId;
    termsEnd = putNumber(columns, termsEnd, message.term);
    if (message.type === 'heartbeat')
      commitsEnd = putNumber(columns, commitsEnd, message.leaderCommit);
    if (message.readRound !== undefined)
      roundsEnd = putNumber(columns, roundsEnd, message.readRound);
  }
  const body = new ByteWriter(headBytesMax + items.length * rowBytesUsual);
  body.varint(varintTag(runPart.from));
  body.varint(from);
  body.varint(varintTag(runPart.to));
  body.varint(to);
  for (const [position, end] of [stepsEnd, termsEnd, commitsEnd, roundsEnd].entries()) {
    const start = position * partBytes;
    if (end === start) continue;
    body.varint(bytesTag(runPart.steps + position));
    body.varint(end - start);
    body.raw(columns.subarray(start, end));
  }
  const item = new ByteWriter(body.length + 8);
  item.varint(bytesTag(type === 'heartbeat' ? itemField.heartbeats : itemField.heartbeatResponses));
  item.varint(body.length);
  item.raw(body.finish());
  return item.finish();
}

function putNumber(bytes: Uint8Array, at: number, value: number): number {
  assert(value >= 0, 'numbers on the wire are not negative');
  assert(value <= Number.MAX_SAFE_INTEGER, 'numbers on the wire are safe integers');
  return writeVarint(bytes, at, value);
}

/**
 * Appends the messages of a run to `items`. If it throws, some of them may have been appended.
 *
 * @returns their number, at least 1
 * @throws MalformedBytesError
 */
export function readHeartbeatRun(
  type: HeartbeatType,
  fields: FieldReader,
  items: FrameItem[],
): number {
  const from = fields.number(runPart.from);
  const to = fields.number(runPart.to);
  checkReplica(from);
  checkReplica(to);
  const steps = columnOf(fields, runPart.steps);
  const terms = columnOf(fields, runPart.terms);
  const commits = columnOf(fields, runPart.commits);
  const rounds = columnOf(fields, runPart.rounds);
  const hasRounds = rounds.end > 0;
  let partitionId = 0;
  let rows = 0;
  for (; steps.at < steps.end; rows++) {
    if (rows === runRowsMax) throw new MalformedBytesError(`a run of more than ${rows} heartbeats`);
    partitionId += steps.varint();
    checkPartition(partitionId);
    const term = terms.varint();
    const message: Heartbeat | HeartbeatResponse =
      type === 'heartbeat'
        ? { type, from, to, term, leaderCommit: commits.varint(), readRound: undefined }
        : { type, from, to, term, readRound: undefined };
    items.push({
      kind: 'raft',
      partitionId,
      message: hasRounds ? { ...message, readRound: rounds.varint() } : message,
    });
  }
  for (const column of [terms, commits, rounds])
    if (column.at < column.end) throw new MalformedBytesError('the columns of a run differ');
  if (rows === 0) throw new MalformedBytesError('a run without heartbeats');
  return rows;
}

function columnOf(fields: FieldReader, field: number): WireReader {
  const column = new WireReader();
  const bytes = fields.bytes(field);
  if (bytes !== undefined) column.reset(bytes, 0, bytes.byteLength);
  return column;
}
