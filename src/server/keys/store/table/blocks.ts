// A compacting slab allocator for the keys of all partitions, outside V8's heap. Blocks of one
// capacity (a size class, here a shelf) lie side by side without gaps: the last one moves into the
// slot of one that is freed. They lie in resizable buffers, which give memory back to the operating
// system as they shrink. Ordinary buffers would wait for a collection, and then stay with `malloc`
// (docs/internals/state-machines.md#the-servers-keys).

import { setImmediate as nextTurn } from 'node:timers/promises';
import { must } from '../../../../base/assert.ts';

/**
 * The address space that a segment (one resizable buffer) reserves, unless one block needs more.
 */
const segmentBytesMax = 16_777_216;
/** A segment grows and shrinks by this much, so that few blocks cost a system call. */
const stepBytes = 65_536;
/** Bytes that `freeSoon` frees in one turn of the event loop. */
const freedBytesPerTurn = 2_097_152;

/**
 * Both views follow the length of the buffer. A `DataView` of a resizable buffer would be three
 * times as slow.
 */
interface Segment {
  readonly buffer: ArrayBuffer;
  readonly bytes: Uint8Array;
  readonly words: Int32Array;
}

/**
 * `capacity` bytes from `start` on. Resizing or freeing any block may move any other: keep no view
 * or offset across that.
 */
export interface Block {
  segment: Segment;
  start: number;
  /** 0 while it has no memory. */
  capacity: number;
  /** Its position on the shelf of its capacity. */
  slot: number;
}

/** All blocks of one capacity, in the order of their addresses. */
interface Shelf {
  readonly blocksPerSegment: number;
  readonly blocks: Block[];
  readonly segments: Segment[];
}

const shelves = new Map<number, Shelf>();
/** What `freeSoon` has not freed yet. */
const pendingFrees: Block[][] = [];
let freeing: Promise<void> | undefined;

/** The segment of blocks without memory. */
export const noSegment: Segment = newSegment(0);

/**
 * Gives a block room for `byteLength` bytes, and not much more.
 *
 * @param kept how many bytes at its start and at its end stay there; together at most `byteLength`
 */
export function resizeBlock(
  block: Block,
  byteLength: number,
  kept: { readonly headBytes: number; readonly tailBytes: number },
): void {
  const { segment, start, capacity, slot } = block;
  // The margin keeps a block whose length fluctuates from moving back and forth.
  if (byteLength <= capacity && capacity <= capacityFor(byteLength + (byteLength >>> 4))) return;
  shelve(block, capacityFor(byteLength));
  if (capacity === 0) return;
  const { bytes } = block.segment;
  const end = start + capacity;
  bytes.set(segment.bytes.subarray(start, start + kept.headBytes), block.start);
  bytes.set(
    segment.bytes.subarray(end - kept.tailBytes, end),
    block.start + block.capacity - kept.tailBytes,
  );
  vacate(capacity, { segment, start, slot });
}

export function freeBlock(block: Block): void {
  if (block.capacity > 0) vacate(block.capacity, block);
  block.segment = noSegment;
  block.capacity = 0;
}

/**
 * Frees any number of blocks over the next turns of the event loop. The caller must not use the
 * array afterwards.
 */
export function freeSoon(blocks: Block[]): void {
  pendingFrees.push(blocks);
  freeing ??= freePending();
}

/** The memory of all blocks of this thread, once those of `freeSoon` are freed. */
export async function settledBlockBytes(): Promise<number> {
  await freeing;
  const segments = [...shelves.values()].flatMap((shelf) => shelf.segments);
  return segments.reduce((sum, { buffer }) => sum + buffer.byteLength, 0);
}

async function freePending(): Promise<void> {
  while (pendingFrees.length > 0) {
    await nextTurn();
    for (let bytes = 0; bytes < freedBytesPerTurn && pendingFrees.length > 0;) {
      const block = pendingFrees.at(-1)?.pop();
      // Small blocks take time too.
      bytes += 512 + (block?.capacity ?? 0);
      if (block === undefined) pendingFrees.pop();
      else freeBlock(block);
    }
  }
  freeing = undefined;
}

/**
 * There are four capacities between two powers of two, all multiples of 32. More capacities would
 * waste less, but a page that grows would move more often.
 */
function capacityFor(byteLength: number): number {
  const step = Math.max(32, 1 << Math.max(0, 29 - Math.clz32(byteLength)));
  return Math.ceil(byteLength / step) * step;
}

/** Puts a block at the end of a shelf. Its former slot stays occupied until `vacate` is called. */
function shelve(block: Block, capacity: number): void {
  const { blocksPerSegment, blocks, segments } = shelfOf(capacity);
  const slot = blocks.length;
  const position = Math.floor(slot / blocksPerSegment);
  const segment = segments[position] ?? newSegment(blocksPerSegment * capacity);
  segments[position] = segment;
  const start = (slot % blocksPerSegment) * capacity;
  if (segment.buffer.byteLength < start + capacity) fit(segment, start + capacity);
  blocks.push(block);
  block.segment = segment;
  block.start = start;
  block.capacity = capacity;
  block.slot = slot;
}

/** Frees a slot by moving the shelf's last block into it, and shrinks the last segment. */
function vacate(capacity: number, { segment, start, slot }: Omit<Block, 'capacity'>): void {
  const { blocksPerSegment, blocks, segments } = shelfOf(capacity);
  const last = must(blocks.pop(), 'an occupied place is on its shelf');
  if (slot < blocks.length) {
    segment.bytes.set(last.segment.bytes.subarray(last.start, last.start + capacity), start);
    last.segment = segment;
    last.start = start;
    last.slot = slot;
    blocks[slot] = last;
  }
  const position = Math.floor(blocks.length / blocksPerSegment);
  const tail = must(segments[position], 'the last block was in this segment');
  const usedBytes = (blocks.length % blocksPerSegment) * capacity;
  if (tail.buffer.byteLength - usedBytes >= 2 * stepBytes) fit(tail, usedBytes);
  const beyond = segments[position + 1]?.buffer;
  if (beyond !== undefined && beyond.byteLength > 0) beyond.resize(0);
}

function shelfOf(capacity: number): Shelf {
  let shelf = shelves.get(capacity);
  if (shelf === undefined) {
    const blocksPerSegment = Math.max(1, Math.floor(segmentBytesMax / capacity));
    shelf = { blocksPerSegment, blocks: [], segments: [] };
    shelves.set(capacity, shelf);
  }
  return shelf;
}

function newSegment(maxByteLength: number): Segment {
  const buffer = new ArrayBuffer(0, { maxByteLength });
  return { buffer, bytes: new Uint8Array(buffer), words: new Int32Array(buffer) };
}

function fit({ buffer }: Segment, usedBytes: number): void {
  buffer.resize(Math.min(buffer.maxByteLength, Math.ceil(usedBytes / stepBytes) * stepBytes));
}
