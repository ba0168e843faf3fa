// What the header of a partition keeps about messages, and what splits and merges make of that. For
// each pair of a sender's hash and a receiver's hash there is a mark: the position up to which all
// messages have been received. Marks only grow and never expire. They are stored by ranges of
// hashes, so their number does not grow with the number of messages.

import { assert } from '../../base/assert.ts';
import {
  allHashes,
  evenSpans,
  isRange,
  isSpans,
  isWhole,
  overlay,
  type SpanRange,
  type Spans,
  spanAt,
} from '../../base/hash-spans.ts';
import { isKey } from './formats.ts';
import { isListOf } from './journal-watermarks.ts';

/** What some of the partition's own hashes have received from one service. */
interface Receipt extends SpanRange {
  readonly space: number;
  /** By the sender's hashes. Never changed in place. */
  readonly positions: Spans;
}

export interface MessageMarks {
  /** The commands that have sent a message, ascending. */
  senders: readonly string[];
  /** Ascending by space and hash, without overlaps. */
  receipts: readonly Receipt[];
}

export function isReceived(
  marks: MessageMarks,
  space: number,
  message: Readonly<Record<'position' | 'fromHash' | 'hash', number>>,
): boolean {
  const { position, fromHash, hash } = message;
  const receipt = marks.receipts.find(
    (each) => each.space === space && each.fromHash <= hash && hash < each.endHash,
  );
  return receipt !== undefined && position <= spanAt(receipt.positions, fromHash).value;
}

/** The receipts after each of their marks has been raised to at least the mark in `added`. */
export function raised(receipts: readonly Receipt[], added: Receipt): Receipt[] {
  const { space } = added;
  const own = [...receipts.filter((each) => each.space === space), added];
  const bounds = [...new Set(own.flatMap((each) => [each.fromHash, each.endHash]))];
  bounds.sort((one, other) => one - other);
  const next: Receipt[] = [];
  for (const [at, endHash] of bounds.slice(1).entries()) {
    const fromHash = bounds[at] as number;
    const covering = own.filter((each) => each.fromHash <= fromHash && endHash <= each.endHash);
    if (covering.length === 0) continue;
    const positions = evenSpans(0);
    for (const each of covering) overlay(positions, allHashes, each.positions, Math.max);
    const last = next.at(-1);
    if (last?.endHash === fromHash && JSON.stringify(last.positions) === JSON.stringify(positions))
      next[next.length - 1] = { ...last, endHash };
    else next.push({ space, fromHash, endHash, positions });
  }
  const before = receipts.filter((each) => each.space < space);
  const all = [...before, ...next, ...receipts.filter((each) => each.space > space)];
  assert(areAscending(all), 'a hash has one receipt for each service');
  return all;
}

function areAscending(receipts: readonly Receipt[]): boolean {
  return receipts.every(({ space, fromHash }, at) => {
    const before = receipts[at - 1];
    if (before === undefined) return true;
    return before.space === space ? before.endHash <= fromHash : before.space < space;
  });
}

/** The marks of the hashes in `range`, or with `isRest` of all others. */
export function splitMessageMarks(
  { senders, receipts }: MessageMarks,
  { range, isRest }: { readonly range: SpanRange; readonly isRest: boolean },
): MessageMarks {
  const kept = isRest
    ? [
        { ...allHashes, endHash: range.fromHash },
        { ...allHashes, fromHash: range.endHash },
      ]
    : [range];
  const cut = (receipt: Receipt): Receipt[] =>
    kept.flatMap((part) => {
      const fromHash = Math.max(receipt.fromHash, part.fromHash);
      const endHash = Math.min(receipt.endHash, part.endHash);
      return fromHash < endHash ? { ...receipt, fromHash, endHash } : [];
    });
  return { senders, receipts: receipts.flatMap(cut) };
}

/** The marks after `target` has taken `range` from `source`. A repetition changes nothing. */
export function mergedMessageMarks(
  [target = noMessageMarks(), source = noMessageMarks()]: readonly (MessageMarks | undefined)[],
  range: SpanRange,
): MessageMarks {
  const rest = splitMessageMarks(target, { range, isRest: true });
  const { receipts } = splitMessageMarks(source, { range, isRest: false });
  return {
    senders: [...new Set([...target.senders, ...source.senders])].sort(),
    receipts: receipts.reduce<readonly Receipt[]>(raised, rest.receipts),
  };
}

export function noMessageMarks(): MessageMarks {
  return { senders: [], receipts: [] };
}

export function isMessageMarks(value: unknown): boolean {
  const { senders, receipts } = Object(value) as MessageMarks;
  const isReceipt = (receipt: Receipt): boolean =>
    isRange(receipt) && isWhole(receipt.space) && isSpans(receipt.positions);
  return isListOf(senders, isKey) && isListOf(receipts, isReceipt) && areAscending(receipts);
}
