// Which cuts form a span, and which span stands for a time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../base/random.ts';
import { type Span, spansMax } from './format.ts';
import {
  listedGapsMax,
  nextCutTimeMs,
  periodsOf,
  spanAt,
  spansFromCut,
  spansWithCut,
} from './spans.ts';

/** The cut of record n is at second n. */
function span(fromSequence: number, throughSequence: number, untilMs?: number): Span {
  const [fromMs, throughMs] = [fromSequence * 1_000, throughSequence * 1_000];
  return { fromSequence, fromMs, throughSequence, throughMs, untilMs: untilMs ?? throughMs };
}

function added(spans: readonly Span[], sequence: number, more: object = {}): readonly Span[] {
  const joining = { changedMs: undefined, isJoined: true, intervalMs: 1_000, ...more };
  return spansWithCut(spans, { sequence, timeMs: sequence * 1_000 }, joining);
}

test('the times of cuts rise, unless the clock has gone back by more than a minute', () => {
  const wallsMs = [100_500, 100_000, 40_000, 39_999];
  assert.deepEqual(
    wallsMs.map((wallMs) => nextCutTimeMs(100_000, wallMs)),
    [100_500, 100_001, 100_001, 39_999],
  );
});

test('a write may wait for a cut four seconds longer than the interval', () => {
  const spans = [span(1, 1), span(2, 3)];
  const [joined, parted] = [[span(2, 20)], [span(2, 3, 14_999), span(20, 20)]];
  assert.deepEqual(added(spans, 20, { changedMs: 15_000 }).slice(1), joined);
  assert.deepEqual(added(spans, 20, { changedMs: 14_999 }).slice(1), parted);
  assert.deepEqual(added(spans, 20, { changedMs: 14_999, intervalMs: 1_001 }).slice(1), joined);
  assert.deepEqual(added(spans, 20).slice(1), joined, 'no write has waited');
});

test('a write never counts as older than the cut that lacks it', () => {
  assert.deepEqual(added([span(1, 9)], 10, { changedMs: 0 }), [span(1, 10)]);
});

test('a cut begins a span if it cannot be replayed from the last one, or is from before it', () => {
  assert.deepEqual(added([span(1, 2)], 3, { isJoined: false }), [span(1, 2), span(3, 3)]);
  assert.deepEqual(added([span(5, 9)], 3), [span(5, 9), span(3, 3)]);
});

test('however many gaps follow, every listed cut stays listed, and so do the longest gaps', () => {
  const random = seededRandom(1);
  let spans: readonly Span[] = [];
  const cuts: { sequence: number; timeMs: number; gapMs: number; isJoined: boolean }[] = [];
  for (let sequence = 1, timeMs = 0; cuts.length < 2 * listedGapsMax;) {
    // The record before a cut that is not joined has cuts without bases.
    const isJoined = random.below(20) > 0;
    const gapMs = 6_000 + 1_000 * random.below(1_000) + cuts.length;
    sequence += isJoined ? random.below(2) : 2;
    timeMs += gapMs;
    cuts.push({ sequence, timeMs, gapMs, isJoined });
    spans = spansWithCut(
      spans,
      { sequence, timeMs },
      { changedMs: 0, isJoined, intervalMs: 1_000 },
    );
  }
  for (const { sequence, timeMs } of cuts) {
    const { fromSequence = Infinity, throughSequence = 0 } = spanAt(spans, timeMs) ?? {};
    assert.ok(fromSequence <= sequence && sequence <= throughSequence, `the cut at ${timeMs}`);
  }
  const [first, ...later] = cuts;
  const joined = later.filter(({ isJoined }) => isJoined).sort((a, b) => b.gapMs - a.gapMs);
  const starts = [
    first,
    ...joined.slice(0, listedGapsMax),
    ...later.filter((cut) => !cut.isJoined),
  ];
  assert.deepEqual(
    new Set(spans.map(({ fromMs }) => fromMs)),
    new Set(starts.map((cut) => cut?.timeMs)),
  );
});

test('at the limit of the format, the first span stays, whatever lies between the spans', () => {
  const parted = Array.from({ length: spansMax }, (_, at) => span(2 * at + 1, 2 * at + 1));
  const spans = added(parted, 10_000, { isJoined: false });
  assert.equal(spans.length, spansMax);
  assert.ok(parted.every(({ fromMs }) => spanAt(spans, fromMs) !== undefined));
  const setBack = parted.map((each) => ({ ...span(9, 9), fromSequence: each.fromSequence }));
  const rest = added(setBack, 1);
  assert.deepEqual([rest.length, rest[0]], [spansMax, setBack[0]]);
});

test('the spans from a cut on have that cut and all later ones', () => {
  const spans = [span(1, 3), span(5, 8), span(20, 21)];
  const from = (sequence: number) =>
    spansFromCut(spans, { sequence, timeMs: sequence * 1_000 + 1 });
  assert.deepEqual(from(5), spans.slice(1));
  assert.deepEqual(from(8), [{ ...span(8, 8), fromMs: 8_001 }, span(20, 21)]);
});

test('a time belongs to a span until five seconds after it, and to the last span for ever', () => {
  const spans = [span(1, 3, 4_000), span(20, 21), span(30, 30)];
  const timesMs = [999, 1_000, 9_000, 9_001, 19_999, 20_000, 99_000];
  assert.deepEqual(
    timesMs.map((timeMs) => spanAt(spans, timeMs)?.fromSequence),
    [undefined, 1, 1, undefined, undefined, 20, 30],
  );
});

test('periods are joined across five seconds, but not across a clock that was set back', () => {
  const periods = [
    { fromMs: 1_000, untilMs: 2_000 },
    { fromMs: 2_000, untilMs: 3_000 },
    { fromMs: 8_000, untilMs: 9_000 },
    { fromMs: 14_001, untilMs: 15_000 },
    { fromMs: 14_999, untilMs: 16_000 },
  ];
  assert.deepEqual(periodsOf(periods), [{ fromMs: 1_000, untilMs: 9_000 }, ...periods.slice(3)]);
});
