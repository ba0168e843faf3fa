// The marks by which a journal tells valid cursors from those of another history.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { allHashes, uniformSpans } from '../../base/hash-spans.ts';
import { Failure } from '../commands/outcome.ts';
import {
  noOutcomes,
  noteOutcome,
  refusedCountMin,
  wasRefused,
} from '../commands/recent-outcomes.ts';
import { defineMachine } from '../machine.ts';
import { consumerCall } from './consumers.ts';
import { callType, encodeCall } from './formats.ts';
import {
  firstMarks,
  forgetGaps,
  gapCountMax,
  type Marks,
  mergedMarks,
  noteDropped,
  splitMarks,
} from './journal-watermarks.ts';
import { resumePositionsOf } from './pages.ts';

const range = { fromHash: 0, endHash: 100 };
const merge = { range, sourceIndex: 5 };

/** The range leaves, stays idle while the rest has ten records, and comes back. */
function awayAndBack(marks: Marks): Marks {
  const rest = splitMarks(marks, { range, isRest: true });
  rest.lastPosition += 10;
  return mergedMarks(rest, splitMarks(marks, { range, isRest: false }), merge);
}

function startAt(marks: Marks, position: number): number | string {
  const start = resumePositionsOf(marks, {
    range,
    positions: uniformSpans(position),
    from: 'first',
    refusals: false,
  });
  return typeof start === 'string' ? start : start.lowest;
}

test('a merge that is repeated gives the same marks', () => {
  const source = { ...firstMarks(), lastPosition: 7 };
  for (const sourceIndex of [5, 2 ** 41]) {
    const once = mergedMarks(awayAndBack(firstMarks()), source, { range, sourceIndex });
    assert.deepEqual(mergedMarks(once, source, { range, sourceIndex }), once);
  }
});

test('the cursor of an idle range stays valid through merges while other records are dropped', () => {
  const marks = awayAndBack(awayAndBack(firstMarks()));
  noteDropped(marks.droppedEvents, allHashes, 15);
  forgetGaps(marks, 15);
  assert.deepEqual(
    [1, 5, 11, 22].map((at) => startAt(marks, at)),
    [21, 'lost', 21, 'lost'],
  );
  forgetGaps(marks, 22);
  assert.deepEqual(marks.leaps, []);
});

test('the cursors of more gaps than are kept count as dropped', () => {
  let marks = firstMarks();
  for (let count = 0; count <= gapCountMax; count++) marks = awayAndBack(marks);
  assert.equal(marks.leaps.length, gapCountMax);
  assert.deepEqual(
    [1, 11].map((at) => startAt(marks, at)),
    ['dropped', marks.lastPosition],
  );
});

test('a step of a consumer that is not valid fails, and stops no replica', () => {
  const machine = defineMachine({ initial: () => ({}), commands: {}, onError: 'stop' })(1);
  const steps = [undefined, { name: 'x' }, { name: 'x', kind: 'open', range, positions: [{}] }];
  const entries = steps.map((step, at) => ({
    ...{ partitionId: 1, index: at + 1, term: 1, timestamp: 0, restored: false, type: callType },
    data: encodeCall({
      name: consumerCall,
      key: '',
      firstVersion: 1,
      lastVersion: 1,
      inputs: [step],
    }),
  }));
  const codes = (machine.apply(entries) as Failure[]).map(({ error }) => error.code);
  assert.deepEqual(codes, new Array(3).fill('INVALID_ARGUMENT'));
});

test('a replica forgets its oldest refusals, and then does not call them applied', () => {
  const outcomes = noOutcomes();
  const failure = new Failure({ code: 'COMMAND_FAILED', message: '', details: {} });
  const lastIndex = 4 * refusedCountMin;
  for (let index = 1; index <= lastIndex; index++)
    noteOutcome(outcomes, index, index % 2 === 0 ? failure : undefined);
  assert.equal(outcomes.refused.length, refusedCountMin);
  assert.deepEqual(
    [0, 1, 2, lastIndex].map((more) => wasRefused(outcomes, lastIndex / 2 + more)),
    [undefined, false, true, undefined],
  );
});
