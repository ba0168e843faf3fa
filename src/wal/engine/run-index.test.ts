// The index of runs against a plain list, over long sequences of appends, truncations, compactions
// and moves.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../base/random.ts';
import {
  addRun,
  emptyRunIndex,
  lastRun,
  positionsOf,
  removeFrom,
  removeThrough,
  replaceRun,
  runOf,
} from './run-index.ts';

test('an index of runs answers like a plain list of them', () => {
  for (const seed of [1, 2, 3]) {
    const random = seededRandom(seed);
    const runs = emptyRunIndex('file', 'offset');
    let plain: { firstIndex: number; last: number; file: number; offset: number }[] = [];
    const indexed = (some: typeof plain) => some.map(({ last: _last, ...run }) => run);
    let lastIndex = 0;
    for (let step = 0; step < 3_000; step++) {
      const choice = random.below(20);
      if (choice === 0) {
        const cut = lastIndex - random.below(40);
        const removed = plain.filter(({ firstIndex }) => firstIndex >= cut);
        assert.deepEqual(removeFrom(runs, cut), indexed(removed));
        plain = plain.filter(({ firstIndex }) => firstIndex < cut);
        lastIndex = Math.min(lastIndex, plain.at(-1)?.last ?? Math.max(0, cut - 1));
      } else if (choice === 1) {
        const throughIndex = lastIndex - random.below(200);
        const removed = plain.filter(({ last }) => last <= throughIndex);
        assert.deepEqual(removeThrough(runs, { throughIndex, lastIndex }), indexed(removed));
        plain = plain.filter(({ last }) => last > throughIndex);
      } else if (choice === 2 && plain.length > 0) {
        const position = random.below(plain.length);
        const moved = { ...(plain[position] as (typeof plain)[number]), file: step, offset: 0 };
        const [run] = indexed([moved]);
        assert.deepEqual(
          [replaceRun(runs, run as never)],
          indexed(plain.slice(position, position + 1)),
        );
        plain[position] = moved;
      } else {
        const run = { firstIndex: lastIndex + 1, file: step, offset: random.below(1_000) };
        lastIndex += 1 + random.below(6);
        plain.push({ ...run, last: lastIndex });
        addRun(runs, run);
      }
      const index = lastIndex - random.below(60);
      assert.equal(lastRun(runs), plain.at(-1)?.firstIndex);
      const holding = plain.findLast(({ firstIndex }) => firstIndex <= index);
      assert.deepEqual(runOf(runs, index), holding && indexed([holding])[0]);
      const { from, end } = positionsOf(runs, { fromIndex: index, endIndex: index + 20 });
      const inRange = plain.filter(
        ({ firstIndex }) =>
          firstIndex >= (holding?.firstIndex ?? Infinity) && firstIndex < index + 20,
      );
      assert.deepEqual(
        runs.columns.offset.slice(from, end),
        inRange.map(({ offset }) => offset),
      );
    }
    const { firstIndex } = runs.columns;
    assert.ok(firstIndex.length < plain.length * 2 + 2_100, 'what is removed is forgotten');
    assert.deepEqual(removeFrom(runs, 0), indexed(plain));
    assert.equal(lastRun(runs), undefined);
  }
});

test('an index that only knows where runs begin has one number for each', () => {
  const runs = emptyRunIndex();
  for (let firstIndex = 1; firstIndex <= 5; firstIndex += 2) addRun(runs, { firstIndex });
  assert.deepEqual(runs.columns, { firstIndex: [1, 3, 5] });
  assert.deepEqual(removeFrom(runs, 3), [{ firstIndex: 3 }, { firstIndex: 5 }]);
});

test('runs are added in the order of the log, and only a run that is there is replaced', () => {
  const runs = emptyRunIndex('rowId');
  addRun(runs, { firstIndex: 4, rowId: 1 });
  assert.throws(() => addRun(runs, { firstIndex: 4, rowId: 2 }), /runs ascend/);
  assert.throws(() => replaceRun(runs, { firstIndex: 3, rowId: 2 }), /the run is there/);
  assert.throws(() => replaceRun(runs, { firstIndex: 5, rowId: 2 }), /the run is there/);
});
