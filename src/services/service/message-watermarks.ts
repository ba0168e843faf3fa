// Deduplicates the messages that a partition receives from commands of services, with high-water
// marks in its replicated metadata. For each pair of a sender's key hash and a receiver's key hash,
// the mark is the sender's position up to which all messages have been received. Marks only grow
// and never expire. They are stored by ranges of hashes, so their number does not grow with the
// number of messages.

import { assert } from '../../base/assert.ts';
import {
  allHashes,
  isRange,
  isSpans,
  isWhole,
  overlay,
  type SpanRange,
  type Spans,
  spanAt,
  uniformSpans,
} from '../../base/hash-spans.ts';
import { isKey } from './formats.ts';
import { isListOf } from './journal-watermarks.ts';

/**
 * The watermarks for one sending service and one range of receiver hashes (`fromHash` to
 * `endHash`).
 */
interface WatermarkRange extends SpanRange {
  /** The sending service, by the number of its hash space. */
  readonly space: number;
  /** The watermark for each range of the sender's hashes. Never changed in place. */
  readonly positions: Spans;
}

export interface MessageMarks {
  /** The names of this service's commands that have ever sent a message, sorted. */
  senders: readonly string[];
  /** The watermarks, ascending by sending service and receiver hash, without overlaps. */
  receipts: readonly WatermarkRange[];
}

/**
 * Whether a message is a duplicate. In a message, `fromHash` is the hash of the sender's key (not
 * the start of a range), and `hash` is that of the receiver's key.
 */
export function isReceived(
  marks: MessageMarks,
  senderSpace: number,
  message: Readonly<Record<'position' | 'fromHash' | 'hash', number>>,
): boolean {
  const { position, fromHash: senderHash, hash: receiverHash } = message;
  const watermarks = marks.receipts.find(
    (each) =>
      each.space === senderSpace && each.fromHash <= receiverHash && receiverHash < each.endHash,
  );
  return watermarks !== undefined && position <= spanAt(watermarks.positions, senderHash).value;
}

/** A copy of `receipts` in which each watermark is at least that in `added`. */
export function raised(
  receipts: readonly WatermarkRange[],
  added: WatermarkRange,
): WatermarkRange[] {
  const { space } = added;
  const ofSender = [...receipts.filter((each) => each.space === space), added];
  // Cut the receiver's hashes at every boundary of a range. Each part gets the highest watermarks
  // of the ranges that cover it, and neighbours with equal watermarks are joined again.
  const bounds = [...new Set(ofSender.flatMap((each) => [each.fromHash, each.endHash]))];
  bounds.sort((one, other) => one - other);
  const mergedRanges: WatermarkRange[] = [];
  for (const [at, endHash] of bounds.slice(1).entries()) {
    const fromHash = bounds[at] as number;
    const covering = ofSender.filter(
      (each) => each.fromHash <= fromHash && endHash <= each.endHash,
    );
    if (covering.length === 0) continue;
    const positions = uniformSpans(0);
    for (const each of covering) overlay(positions, allHashes, each.positions, Math.max);
    const last = mergedRanges.at(-1);
    if (last?.endHash === fromHash && JSON.stringify(last.positions) === JSON.stringify(positions))
      mergedRanges[mergedRanges.length - 1] = { ...last, endHash };
    else mergedRanges.push({ space, fromHash, endHash, positions });
  }
  const before = receipts.filter((each) => each.space < space);
  const all = [...before, ...mergedRanges, ...receipts.filter((each) => each.space > space)];
  assert(areAscending(all), 'a hash has one receipt for each service');
  return all;
}

function areAscending(receipts: readonly WatermarkRange[]): boolean {
  return receipts.every(({ space, fromHash }, at) => {
    const before = receipts[at - 1];
    if (before === undefined) return true;
    return before.space === space ? before.endHash <= fromHash : before.space < space;
  });
}

/** For a split: the marks of the hashes in `range`, or, if `isRest` is set, of those outside it. */
export function splitMessageMarks(
  { senders, receipts }: MessageMarks,
  { range, isRest }: { readonly range: SpanRange; readonly isRest: boolean },
): MessageMarks {
  const keptRanges = isRest
    ? [
        { ...allHashes, endHash: range.fromHash },
        { ...allHashes, fromHash: range.endHash },
      ]
    : [range];
  const clip = (watermarks: WatermarkRange): WatermarkRange[] =>
    keptRanges.flatMap((part) => {
      const fromHash = Math.max(watermarks.fromHash, part.fromHash);
      const endHash = Math.min(watermarks.endHash, part.endHash);
      return fromHash < endHash ? { ...watermarks, fromHash, endHash } : [];
    });
  return { senders, receipts: receipts.flatMap(clip) };
}

/** The marks after `target` has taken `range` from `source`. Idempotent. */
export function mergedMessageMarks(
  [target = noMessageMarks(), source = noMessageMarks()]: readonly (MessageMarks | undefined)[],
  range: SpanRange,
): MessageMarks {
  const rest = splitMessageMarks(target, { range, isRest: true });
  const { receipts } = splitMessageMarks(source, { range, isRest: false });
  return {
    senders: [...new Set([...target.senders, ...source.senders])].sort(),
    receipts: receipts.reduce<readonly WatermarkRange[]>(raised, rest.receipts),
  };
}

export function noMessageMarks(): MessageMarks {
  return { senders: [], receipts: [] };
}

export function isMessageMarks(value: unknown): boolean {
  const { senders, receipts } = Object(value) as MessageMarks;
  const isWatermarkRange = (watermarks: WatermarkRange): boolean =>
    isRange(watermarks) && isWhole(watermarks.space) && isSpans(watermarks.positions);
  return isListOf(senders, isKey) && isListOf(receipts, isWatermarkRange) && areAscending(receipts);
}
