// What the pages compute without a document: addresses, the account of a batch, the scale of a
// timeline, and the times that can be restored.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addressOf, hrefOf } from '../../src/dashboard/address.ts';
import { batchConcurrency, runBatch } from '../../src/dashboard/batch.ts';
import { Refusal } from '../../src/dashboard/requests.ts';
import { restoreCommand, timeRangeAt, timeRangesOf } from '../../src/dashboard/restorable.ts';
import { timeScaleOf } from '../../src/dashboard/time-scale.ts';
import { lacks } from '../support/needs.ts';

test('any text comes out of an address as it went in', () => {
  for (const text of ['a/b', '..', '50%', '%2F', 'a?b=c&d#e', ' ü 🎉+', '<b>"\n']) {
    const { hash } = new URL(
      hrefOf(['queues', text], { step: text, from: '' }),
      'http://a.test/x/',
    );
    assert.deepEqual(addressOf(hash), { path: ['queues', text], query: { step: text } });
  }
  assert.deepEqual(addressOf('#/queues/50%').path, ['queues', '50%']);
});

const items = Array.from({ length: 100 }, (_, at) => at);
const usual = { groups: [items], signal: new AbortController().signal, onProgress() {} };

test('a batch goes on past the refusal of an item', async () => {
  const account = await runBatch({
    ...usual,
    async apply(item) {
      if (item === 3) throw new Refusal({ code: 'COMMAND_REFUSED', message: 'unsafe' });
      return item !== 5;
    },
  });
  const refused = [{ item: 3, reason: 'unsafe' }];
  assert.deepEqual(account, { doneCount: 98, unchanged: [5], refused, indeterminate: [] });
});

test('a batch stops at an outage, and tells whether its last items may have changed', async () => {
  for (const [error, unsureCount] of [
    [new TypeError('failed to fetch'), batchConcurrency],
    [
      new Refusal({ code: 'PROPOSAL_TIMEOUT', message: 'late', mayHaveCommitted: true }),
      batchConcurrency,
    ],
    [new Refusal({ code: 'NO_LEADER', message: 'no leader' }), 0],
  ] as const) {
    const apply = (): Promise<boolean> => Promise.reject(error);
    const { indeterminate, refused, stopReason } = await runBatch({
      ...usual,
      groups: [items, items],
      apply,
    });
    assert.deepEqual(
      [indeterminate.length, refused.length],
      [unsureCount, batchConcurrency - unsureCount],
    );
    assert.ok(stopReason);
  }
});

test('a batch that is stopped counts all that it has begun', async () => {
  const stop = new AbortController();
  let begunCount = 0;
  const { doneCount, stopReason } = await runBatch({
    ...usual,
    signal: stop.signal,
    async apply() {
      if (++begunCount === 10) stop.abort();
      return true;
    },
  });
  assert.deepEqual([begunCount, doneCount, stopReason], [10, 10, 'you have stopped it']);
});

test('a wait of days leaves most of a timeline to the steps around it', () => {
  const dayMs = 86_400_000;
  const times = [0, 300, 500, 500 + dayMs, 1_000 + dayMs];
  const { positionOf, collapsedPeriods } = timeScaleOf(times);
  assert.deepEqual(collapsedPeriods, [{ fromMs: 500, untilMs: 500 + dayMs }]);
  assert.deepEqual(
    times.map((ms) => Math.round(1_200 * positionOf(ms))),
    [0, 300, 500, 700, 1_200],
  );
  assert.deepEqual(timeScaleOf([0, dayMs, 3 * dayMs]).collapsedPeriods, []);
  assert.equal(timeScaleOf([7]).positionOf(7), 0);
});

const periods = [
  { fromMs: 100, untilMs: 200 },
  { fromMs: 300, untilMs: 400 },
];

test('the newest recovery point stands for later times only if the store has it, and the backup is current', () => {
  const texts = (isDamaged: boolean, ageMs: number, newestCutMs: number): string =>
    timeRangesOf({ periods, isDamaged }, { ageMs, newestCutMs }, 1_000)
      .map(({ kind, untilMs }) => `${kind} ${untilMs}`)
      .join(', ');
  const start = 'restorable 200, gap 300, restorable';
  assert.equal(texts(false, 0, 400), `${start} 1000`);
  assert.equal(texts(false, 450, 400), `${start} 550, lacks 1000`);
  assert.equal(texts(false, 0, 900), `${start} 400, lacks 1000`);
  assert.equal(texts(true, 0, 400), `${start} 400, lacks 1000`);
});

test('the ends of a gap can be restored, and nothing before the first recovery point', () => {
  const all = timeRangesOf({ periods, isDamaged: false }, { ageMs: 0, newestCutMs: 400 }, 400);
  assert.deepEqual(
    [99, 200, 201, 300].map((ms) => timeRangeAt(all, ms)?.kind),
    [undefined, 'restorable', 'gap', 'restorable'],
  );
});

test('the place of a backup is one word of its command', { skip: lacks('POSIX') }, () => {
  assert.match(
    restoreCommand("/mnt/ada's $HOME", 0),
    /--from '\/mnt\/ada'\\''s \$HOME' --at 1970-/,
  );
});
