// Callers who wait only briefly, or whose limit is a signal, also get the capacity of a spike.
// Slow: thousands of calls in virtual time.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Load, loadedCluster } from '../../support/loaded-cluster.ts';
import { OfferedLoad } from '../../support/offered-load.ts';

/** Each load, and the seconds of its spike that are not judged. */
const loads: readonly [Load, number][] = [
  [{ kind: 'command', at: 'a', costMs: 4, timeoutMs: 250 }, 1],
  [{ kind: 'command', at: 'all', costMs: 4, timeoutMs: 600 }, 1],
  [{ kind: 'raw', at: 'a', costMs: 4, abortMs: 2_000, timeoutMs: 30_000 }, 7],
  [{ kind: 'command', at: 'b', costMs: 4, abortMs: 2_000 }, 5],
];
for (const [load, skippedSeconds] of loads)
  test(`a spike has known outcomes: ${JSON.stringify(load)}`, async (t) => {
    const cluster = await loadedCluster(t, load);
    const offered = new OfferedLoad(cluster);
    await offered.keep({ times: 0.2, seconds: 1 });
    await offered.keep({ times: 3.2, seconds: skippedSeconds });
    const beginMs = cluster.time.monotonicMs();
    await offered.keep({ times: 3.2, seconds: 8 });
    const endMs = cluster.time.monotonicMs();
    const writes = (await offered.end()).writes.filter(({ toMs }) => toMs > beginMs);
    const successes = writes.filter(({ error, toMs }) => !error && toMs <= endMs);
    const goodput = (successes.length * load.costMs) / (endMs - beginMs);
    const unknownShare =
      writes.filter(({ error }) => error?.mayHaveCommitted).length / writes.length;
    t.diagnostic(`${goodput} of the capacity, ${unknownShare} unknown`);
    assert.ok(goodput >= 0.9);
    assert.ok(unknownShare <= 0.01);
  });

test('a burst completes although half of its callers leave', async (t) => {
  const cluster = await loadedCluster(t, { kind: 'raw', at: 'a', costMs: 4 });
  const { loop, write } = cluster.sites[0] ?? assert.fail();
  const leaving = new AbortController();
  loop.setTimer(3_000, () => leaving.abort());
  const optionsOf = (at: number) => ({
    timeoutMs: 30_000,
    ...(at % 2 === 1 && { signal: leaving.signal }),
  });
  const outcomes = await cluster.drive(
    loop.run(() =>
      Promise.allSettled(Array.from({ length: 4_000 }, (_, at) => write(at, optionsOf(at)))),
    ),
  );
  assert.equal(
    outcomes.find(({ status }, at) => at % 2 === 0 && status === 'rejected'),
    undefined,
  );
});
