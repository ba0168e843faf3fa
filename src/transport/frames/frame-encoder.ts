// Writes frames in the format of `proto/kommander/v1/raft.proto`, canonically: fields ascending,
// zeros left out. The result is a list of chunks for a gather write, so that runs of entries go to
// the socket without being copied. Small things are carved out of a slab that is never written
// again. Large frames are split between items. Appends, heartbeats, votes, forwarded proposals,
// requests for a read index and the responses to all of them are written by hand, since every
// write, read, tick or election may need one. The generated code writes other items and refusals of
// proposals (generated-items.ts).

import { assert, unreachable } from '../../base/assert.ts';
import { varintBytes, writeVarint } from '../../base/bytes.ts';
import { encodeRuns } from '../../ports/run.ts';
import type {
  Frame,
  FrameItem,
  ProposeItem,
  ProposeResponseItem,
  RaftItem,
} from '../../ports/transport.ts';
import type { PartitionId } from '../../ports/wal.ts';
import type {
  AppendEntries,
  AppendEntriesResponse,
  Heartbeat,
  HeartbeatResponse,
  PeerMessage,
  ReadIndex,
  ReadIndexResponse,
  RequestVote,
  RequestVoteResponse,
} from '../../raft/types.ts';
import { encodeItem } from './generated-items.ts';
import { encodeHeartbeatRun, heartbeatRunAt, runRowsIn } from './heartbeat-runs.ts';
import { bytesTag, frameField, itemField, varintTag } from './wire-fields.ts';

const slabBytes = 65_536;
/**
 * Parts up to this size are copied into the slab: one more buffer in a gather write costs more than
 * the copy.
 */
const copyBytesMax = 4_096;
/** Room for an item that holds a few numbers: its lengths then take one byte each. */
const shortItemBytesMax = 128;

export interface FrameEncoderOptions {
  /** Bytes of one encoded frame; a single item that does not fit is left out. */
  readonly frameBytesMax: number;
  /** A frame that has reached this many bytes is ended and the rest goes into another one. */
  readonly frameBytesTarget: number;
  /** Bytes left free at the beginning of a frame's first chunk, for the caller to fill in. */
  readonly headroomBytes: number;
}

/** A frame as it goes over the wire. The chunks must not be changed, except for the headroom. */
export interface EncodedFrame {
  readonly chunks: readonly Uint8Array[];
  /** Bytes of all chunks, headroom included. */
  readonly byteLength: number;
}

export interface EncodeResult {
  readonly frames: readonly EncodedFrame[];
  /** Items that were left out because they are larger than `frameBytesMax`. */
  readonly oversizedCount: number;
}

/** Encodes frames; keeps the slab that small parts are carved out of. */
export class FrameEncoder {
  readonly #options: FrameEncoderOptions;
  #slab: Uint8Array = new Uint8Array(0);
  #at = 0;
  /** Where the open segment of the slab begins: what is written but not yet a chunk. */
  #segmentStart = 0;
  #chunks: Uint8Array[] = [];
  #chunkBytes = 0;
  #timestamp = 0;
  #isFrameOpen = false;
  readonly #scratch: Uint8Array = new Uint8Array(shortItemBytesMax);
  readonly #runRowsMax: number;

  constructor(options: FrameEncoderOptions) {
    assert(options.frameBytesTarget <= options.frameBytesMax, 'the target is at most the maximum');
    this.#options = options;
    this.#runRowsMax = runRowsIn(options.frameBytesMax);
  }

  /**
   * @param version the protocol that the receiver speaks: with version 1, heartbeats are not
   *   combined into runs
   */
  encode(frame: Frame, version: number): EncodeResult {
    const frames: EncodedFrame[] = [];
    let oversizedCount = 0;
    this.#timestamp = frame.timestamp;
    this.#abandon();
    this.#openFrame();
    const { items } = frame;
    const runRowsMax = version < 2 ? 0 : this.#runRowsMax;
    for (let at = 0; at < items.length; ) {
      const run = heartbeatRunAt(items, at, runRowsMax);
      if (run === undefined) {
        if (!this.#tryItem(items[at] as FrameItem, frames)) oversizedCount += 1;
        at += 1;
      } else {
        const isWritten = this.#tryEncoded(encodeHeartbeatRun(run), frames);
        assert(isWritten, 'a run of heartbeats fits into a frame');
        at += run.items.length;
      }
    }
    if (this.#isFrameOpen) frames.push(this.#closeFrame());
    return { frames, oversizedCount };
  }

  /** Forgets what a call that threw has left behind. */
  #abandon(): void {
    this.#chunks = [];
    this.#chunkBytes = 0;
    this.#segmentStart = this.#at;
    this.#isFrameOpen = false;
  }

  #openFrame(): void {
    assert(!this.#isFrameOpen, 'one frame is written at a time');
    const { headroomBytes } = this.#options;
    this.#reserve(headroomBytes + shortItemBytesMax);
    this.#segmentStart = this.#at;
    this.#at = putNumber(
      this.#slab,
      this.#at + headroomBytes,
      frameField.timestamp,
      this.#timestamp,
    );
    this.#isFrameOpen = true;
  }

  #closeFrame(): EncodedFrame {
    this.#cut();
    const encoded = { chunks: this.#chunks, byteLength: this.#chunkBytes };
    this.#chunks = [];
    this.#chunkBytes = 0;
    this.#isFrameOpen = false;
    return encoded;
  }

  get #frameBytes(): number {
    return this.#chunkBytes + this.#at - this.#segmentStart - this.#options.headroomBytes;
  }

  /** Makes the open segment of the slab a chunk. */
  #cut(): void {
    if (this.#at === this.#segmentStart) return;
    this.#push(this.#slab.subarray(this.#segmentStart, this.#at));
    this.#segmentStart = this.#at;
  }

  #push(chunk: Uint8Array): void {
    this.#chunks.push(chunk);
    this.#chunkBytes += chunk.byteLength;
  }

  #reserve(length: number): void {
    if (this.#at + length <= this.#slab.byteLength) return;
    this.#cut();
    this.#slab = Buffer.allocUnsafeSlow(Math.max(slabBytes, length));
    this.#at = 0;
    this.#segmentStart = 0;
  }

  /**
   * Ends the open frame when `itemBytes` more would be too many, or when it has reached its target.
   */
  #makeRoom(itemBytes: number, frames: EncodedFrame[]): void {
    if (this.#isFrameOpen) {
      const { frameBytesTarget, frameBytesMax } = this.#options;
      const bytes = this.#frameBytes;
      if (bytes < frameBytesTarget && bytes + itemBytes <= frameBytesMax) return;
      frames.push(this.#closeFrame());
    }
    this.#openFrame();
  }

  #tryItem(item: FrameItem, frames: EncodedFrame[]): boolean {
    if (item.kind === 'propose') return this.#tryLong(proposeParts(item, this.#scratch), frames);
    if (item.kind === 'raft' && item.message.type === 'appendEntries') {
      const { partitionId, message } = item;
      return this.#tryLong(appendParts(partitionId, message, this.#scratch), frames);
    }
    if (!isShort(item)) return this.#tryEncoded(encodeItem(item), frames);
    this.#addShort(item, frames);
    return true;
  }

  #addShort(item: ShortItem, frames: EncodedFrame[]): void {
    this.#makeRoom(shortItemBytesMax, frames);
    this.#reserve(shortItemBytesMax);
    const bytes = this.#slab;
    const start = this.#at;
    bytes[start] = bytesTag(frameField.items);
    let at = putNumber(bytes, start + 2, itemField.partitionId, item.partitionId);
    bytes[at++] = bytesTag(itemField[item.kind === 'raft' ? item.message.type : item.kind]);
    const bodyStart = at + 1;
    const end =
      item.kind === 'raft'
        ? putMessage(bytes, bodyStart, item.message)
        : putProposeResponse(bytes, bodyStart, item);
    bytes[at] = end - bodyStart;
    bytes[start + 1] = end - start - 2;
    assert(end - start <= shortItemBytesMax, 'the lengths of a short item take one byte each');
    this.#at = end;
  }

  #tryLong(item: LongItem, frames: EncodedFrame[]): boolean {
    const { partitionId, head, parts, tail } = item;
    let bodyBytes = head.byteLength + (tail?.byteLength ?? 0);
    for (const part of parts) bodyBytes += 1 + varintBytes(part.byteLength) + part.byteLength;
    const partitionBytes = partitionId === 0 ? 0 : 1 + varintBytes(partitionId);
    const itemBytes = partitionBytes + 1 + varintBytes(bodyBytes) + bodyBytes;
    if (!this.#tryBegin(itemBytes, frames)) return false;
    this.#at = putNumber(this.#slab, this.#at, itemField.partitionId, partitionId);
    this.#putLength(bytesTag(item.field), bodyBytes);
    this.#write(head);
    for (const part of parts) {
      this.#reserve(shortItemBytesMax);
      this.#putLength(bytesTag(item.partField), part.byteLength);
      this.#write(part);
    }
    if (tail !== undefined) this.#write(tail);
    return true;
  }

  /** @param encoded a `FrameItem` */
  #tryEncoded(encoded: Uint8Array, frames: EncodedFrame[]): boolean {
    if (!this.#tryBegin(encoded.byteLength, frames)) return false;
    this.#write(encoded);
    return true;
  }

  /**
   * Begins an item whose size is known, in this frame or in another one. There is room for its
   * first fields.
   */
  #tryBegin(itemBytes: number, frames: EncodedFrame[]): boolean {
    const totalBytes = 1 + varintBytes(itemBytes) + itemBytes;
    if (totalBytes + shortItemBytesMax > this.#options.frameBytesMax) return false;
    this.#makeRoom(totalBytes, frames);
    this.#reserve(shortItemBytesMax);
    this.#putLength(bytesTag(frameField.items), itemBytes);
    return true;
  }

  #putLength(tag: number, byteLength: number): void {
    this.#slab[this.#at] = tag;
    this.#at = writeVarint(this.#slab, this.#at + 1, byteLength);
  }

  #write(bytes: Uint8Array): void {
    if (bytes.byteLength > copyBytesMax) {
      this.#cut();
      this.#push(bytes);
      return;
    }
    this.#reserve(bytes.byteLength);
    this.#slab.set(bytes, this.#at);
    this.#at += bytes.byteLength;
  }
}

/**
 * A message with a repeated field of bytes, which are written without copying if they are large.
 */
interface LongItem {
  readonly partitionId: PartitionId;
  readonly field: number;
  /** The encoded fields before the repeated one. */
  readonly head: Uint8Array;
  readonly partField: number;
  readonly parts: readonly Uint8Array[];
  /** The encoded fields after it. */
  readonly tail: Uint8Array | undefined;
}

function appendParts(
  partitionId: PartitionId,
  message: AppendEntries,
  scratch: Uint8Array,
): LongItem {
  let at = putEnvelope(scratch, 0, message);
  at = putNumber(scratch, at, 4, message.prevLogIndex);
  at = putNumber(scratch, at, 5, message.prevLogTerm);
  const head = scratch.subarray(0, putNumber(scratch, at, 6, message.leaderCommit));
  const parts = encodeRuns(message.entries);
  return {
    partitionId,
    field: itemField.appendEntries,
    head,
    partField: 7,
    parts,
    tail: undefined,
  };
}

function proposeParts(item: ProposeItem, scratch: Uint8Array): LongItem {
  const { partitionId, requestId, payloads: parts, rangeVersion = 0 } = item;
  const end = putNumber(scratch, 0, 1, requestId);
  const head = scratch.subarray(0, end);
  const tail =
    rangeVersion === 0
      ? undefined
      : scratch.subarray(end, putNumber(scratch, end, 3, rangeVersion));
  return { partitionId, field: itemField.propose, head, partField: 2, parts, tail };
}

type ShortMessage =
  | AppendEntriesResponse
  | Heartbeat
  | HeartbeatResponse
  | ReadIndex
  | ReadIndexResponse
  | RequestVote
  | RequestVoteResponse;

/** Items written by hand whose encoded size has a small bound. */
type ShortItem = (RaftItem & { readonly message: ShortMessage }) | ProposeResponseItem;

function isShort(item: FrameItem): item is ShortItem {
  // A refusal has texts.
  if (item.kind !== 'raft') return item.kind === 'proposeResponse' && item.refused === undefined;
  switch (item.message.type) {
    case 'appendEntriesResponse':
    case 'heartbeat':
    case 'heartbeatResponse':
    case 'readIndex':
    case 'readIndexResponse':
    case 'requestVote':
    case 'requestVoteResponse':
      return true;
    default:
      return false;
  }
}

function putMessage(bytes: Uint8Array, offset: number, message: ShortMessage): number {
  let at = putEnvelope(bytes, offset, message);
  switch (message.type) {
    case 'appendEntriesResponse':
      at = putNumber(bytes, at, 4, message.index);
      at = putNumber(bytes, at, 5, Number(message.rejected));
      at = putNumber(bytes, at, 6, message.hintIndex);
      return putNumber(bytes, at, 7, message.hintTerm);
    case 'heartbeat':
      at = putNumber(bytes, at, 4, message.leaderCommit);
      return putOptional(bytes, at, 5, message.readRound);
    case 'heartbeatResponse':
      return putOptional(bytes, at, 4, message.readRound);
    case 'readIndex':
      return putNumber(bytes, at, 4, message.context);
    case 'readIndexResponse':
      at = putNumber(bytes, at, 4, message.context);
      return putNumber(bytes, at, 5, message.index);
    case 'requestVote':
      at = putNumber(bytes, at, 4, Number(message.preVote));
      at = putNumber(bytes, at, 5, message.lastLogIndex);
      at = putNumber(bytes, at, 6, message.lastLogTerm);
      return putNumber(bytes, at, 7, Number(message.leadershipTransfer));
    case 'requestVoteResponse':
      at = putNumber(bytes, at, 4, Number(message.preVote));
      at = putNumber(bytes, at, 5, Number(message.rejected));
      at = putNumber(bytes, at, 6, message.lastLogIndex);
      at = putNumber(bytes, at, 7, message.lastLogTerm);
      at = putNumber(bytes, at, 8, message.commitIndex);
      return putNumber(bytes, at, 9, message.commitTerm);
    default:
      return unreachable(message);
  }
}

function putProposeResponse(bytes: Uint8Array, offset: number, item: ProposeResponseItem): number {
  const at = putNumber(bytes, offset, 1, item.requestId);
  if (item.appended === undefined) return at;
  const start = at + 2;
  let end = putNumber(bytes, start, 1, item.appended.firstIndex);
  end = putNumber(bytes, end, 2, item.appended.term);
  bytes[at] = bytesTag(2);
  bytes[at + 1] = end - start;
  return end;
}

function putEnvelope(bytes: Uint8Array, offset: number, message: PeerMessage): number {
  let at = putNumber(bytes, offset, 1, message.from);
  at = putNumber(bytes, at, 2, message.to);
  return putNumber(bytes, at, 3, message.term);
}

/** Fields 1 … 15, whose tags take one byte. */
function putNumber(bytes: Uint8Array, at: number, field: number, value: number): number {
  return value === 0 ? at : putOptional(bytes, at, field, value);
}

function putOptional(
  bytes: Uint8Array,
  at: number,
  field: number,
  value: number | undefined,
): number {
  if (value === undefined) return at;
  assert(value >= 0, 'numbers on the wire are not negative');
  assert(value <= Number.MAX_SAFE_INTEGER, 'numbers on the wire are safe integers');
  bytes[at] = varintTag(field);
  return writeVarint(bytes, at + 1, value);
}
