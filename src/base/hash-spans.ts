// An interval map from key hashes to whole numbers, as a list of spans. Positions in a history
// (such as cursors) are stored like this, because they then name no partition, and mean the same
// after any split or merge.

import { must } from './assert.ts';
import { countBefore } from './binary-search.ts';
import { type ByteReader, type ByteWriter, MalformedBytesError } from './bytes.ts';

const hashEnd = 4_294_967_296;

/** The hashes `fromHash … endHash - 1`. */
export interface SpanRange {
  readonly fromHash: number;
  readonly endHash: number;
}

export const allHashes: SpanRange = { fromHash: 0, endHash: hashEnd };

/** A span covers the hashes from the end of the span before it up to `endHash`. */
export interface Span {
  readonly endHash: number;
  readonly value: number;
}

/** Invariant: ascending, and the last one ends after the last hash. */
export type Spans = Span[];

/** A single span that gives every hash the same value. */
export function uniformSpans(value: number): Spans {
  return [{ endHash: hashEnd, value }];
}

export function spanAt(spans: Spans, hash: number): Span {
  return must(spans[countThrough(spans, hash)], 'the spans cover every hash');
}

/** The spans within a range, cut to it. */
export function spansWithin(spans: Spans, range: SpanRange = allHashes): (Span & SpanRange)[] {
  const pieces: (Span & SpanRange)[] = [];
  for (let at = countThrough(spans, range.fromHash), { fromHash } = range; ; at++) {
    if (fromHash >= range.endHash) return pieces;
    const { endHash, value } = must(spans[at], 'the spans cover every hash');
    pieces.push({ fromHash, endHash: Math.min(endHash, range.endHash), value });
    fromHash = endHash;
  }
}

/** Changes the values of a range in place. Neighbours of the same value become one. */
export function update(spans: Spans, range: SpanRange, change: (value: number) => number): void {
  const { fromHash, endHash } = range;
  if (fromHash >= endHash) return;
  const [first, last] = [countThrough(spans, fromHash), countThrough(spans, endHash - 1)];
  const [before, head, tail] = [spans[first - 1], spans[first] as Span, spans[last] as Span];
  // The replacement for the affected spans and one neighbour on each side, which may be merged.
  const next = [
    before,
    fromHash > (before?.endHash ?? 0) ? { endHash: fromHash, value: head.value } : undefined,
    ...spansWithin(spans, range).map((each) => ({
      endHash: each.endHash,
      value: change(each.value),
    })),
    endHash < tail.endHash ? tail : undefined,
    spans[last + 1],
  ].filter((each) => each !== undefined);
  const start = Math.max(0, first - 1);
  spans.splice(
    start,
    last + 2 - start,
    ...next.filter((each, at) => each.value !== next[at + 1]?.value),
  );
}

/** Raises the values of a range that are lower. */
export function advance(spans: Spans, range: SpanRange, value: number): void {
  update(spans, range, (old) => Math.max(old, value));
}

/** Gives a range the values that it has in `source`, or what `join` makes of both. */
export function overlay(
  spans: Spans,
  range: SpanRange,
  source: Spans,
  join: (old: number, value: number) => number = (_old, value) => value,
): void {
  for (const piece of spansWithin(source, range))
    update(spans, piece, (old) => join(old, piece.value));
}

/** A copy that is 0 outside the range. */
export function restrictedTo(spans: Spans, range: SpanRange): Spans {
  const part = uniformSpans(0);
  overlay(part, range, spans);
  return part;
}

export function isRange(value: unknown): value is SpanRange {
  const { fromHash, endHash } = (value ?? {}) as SpanRange;
  return isWhole(fromHash) && isWhole(endHash) && fromHash < endHash && endHash <= hashEnd;
}

export function isSpans(value: unknown): value is Spans {
  if (!Array.isArray(value)) return false;
  let fromHash = 0;
  for (const span of value as (Span | undefined)[]) {
    if (!isWhole(span?.value) || !isRange({ fromHash, endHash: span.endHash })) return false;
    fromHash = span.endHash;
  }
  return fromHash === hashEnd;
}

export function isWhole(value: unknown): value is number {
  return Number.isSafeInteger(value) && (value as number) >= 0;
}

/** For each span: its width less the width before it (zigzag varint), and its value (varint). */
export function writeSpans(writer: ByteWriter, spans: Spans): void {
  let [fromHash, width] = [0, 0];
  for (const { endHash, value } of spans) {
    const growth = endHash - fromHash - width;
    writer.varint(growth < 0 ? -2 * growth - 1 : 2 * growth);
    writer.varint(value);
    [fromHash, width] = [endHash, endHash - fromHash];
  }
}

/** @throws MalformedBytesError */
export function readSpans(reader: ByteReader): Spans {
  const spans: Spans = [];
  for (let [endHash, width] = [0, 0]; endHash !== hashEnd;) {
    const zigzag = reader.varint();
    width += zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2;
    endHash += width;
    if (width <= 0 || endHash > hashEnd) throw new MalformedBytesError('a span is out of range');
    spans.push({ endHash, value: reader.varint() });
  }
  return spans;
}

/** How many spans end at or before `hash`, which is the position of the span that contains it. */
function countThrough(spans: Spans, hash: number): number {
  return countBefore(spans, ({ endHash }) => endHash <= hash);
}
