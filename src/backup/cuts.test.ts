// The queue of cuts follows what the cluster remembers, and knows since when writes have waited.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { newScript, originOf } from '../../test/support/scripted-backup.ts';
import { dequeue, newCuts, recallCuts, takeNextCut } from './cuts.ts';
import type { KeptCut } from './memory.ts';

/** A cluster whose memory a test may thin, and a shipper that takes a cut every second. */
function taking() {
  const script = newScript();
  const [origin, cuts, startMs] = [originOf(script), newCuts(), script.clock.wallMs()];
  const memory = { cuts: [] as KeptCut[], count: 0, forgotten: [] as number[] };
  origin.localState.cuts = () => memory.cuts;
  origin.localState.addCut = (cut) => {
    const kept = { ...cut, stamp: { term: 1, count: ++memory.count } };
    memory.cuts = [...memory.cuts, kept].filter((it) => !memory.forgotten.includes(it.stamp.count));
    return kept;
  };
  const take = async (signal = new AbortController().signal) => {
    script.clock.stall(1_000);
    return await takeNextCut(origin, cuts, signal);
  };
  /** Each cut, and the second since which it may have had a write that waits. */
  const shown = (): string[] =>
    cuts.unwritten.map(({ stamp, sinceMs }) =>
      sinceMs === undefined ? `${stamp.count}` : `${stamp.count}@${(sinceMs - startMs) / 1_000}`,
    );
  return { origin, cuts, memory, take, shown };
}

test('an idle cluster adds no cut, but is noted as seen at the last one', async () => {
  const { origin, cuts, take, shown } = taking();
  const takeCut = origin.takeCut.bind(origin);
  const first = await take();
  origin.takeCut = async (known) => known ?? assert.fail('the last cut is known');
  assert.equal(await take(), undefined);
  assert.deepEqual([first?.seenNumber, first?.seenMs], [2, 2_000]);
  origin.takeCut = takeCut;
  assert.equal(await take(), cuts.newestCut);
  assert.deepEqual(shown(), ['1', '2@2']);
});

test('a shipper that has been stopped meanwhile remembers no further cut', async () => {
  const { memory, take } = taking();
  await assert.rejects(take(AbortSignal.abort()), { name: 'AbortError' });
  assert.deepEqual(memory.cuts, []);
});

test('the queue drops forgotten cuts but the first, and the next inherits their wait', async () => {
  const { memory, take, shown } = taking();
  for (let count = 0; count < 4; count++) await take();
  memory.forgotten = [3];
  await take();
  assert.deepEqual(shown(), ['1', '2@1', '4@2', '5@4']);
  memory.forgotten = [1, 2, 6];
  await take();
  assert.deepEqual(shown(), ['1', '4@1', '5@4', '6@5']);
});

test('a recall keeps what is known of own cuts, and adds those of another shipper', async () => {
  const { origin, cuts, take, shown } = taking();
  const first = (await take()) ?? assert.fail('it is the first');
  await take();
  const last = await take();
  dequeue(cuts, first);
  recallCuts(origin, cuts);
  assert.deepEqual(shown(), ['1', '2@1', '3@2']);
  assert.deepEqual([cuts.unwritten[0]?.seenNumber, cuts.newestCut], [0, last]);
  origin.localState.addCut(first);
  recallCuts(origin, cuts);
  assert.equal(cuts.newestCut, undefined, 'the next attempt must give a cut');
});
