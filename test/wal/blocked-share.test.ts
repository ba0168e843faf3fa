// For how long the syncs of a log store block the event loop, on a clock that the test controls.

import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { newPace, noteShortSync, shortCall } from '../../src/wal/files/disk-pace.ts';

/** What the way through the thread pool adds to a call. */
const poolMs = 0.15;

/** @param callCount for each batch: the segment engine writes and syncs, RocksDB makes one call */
function diskOf(t: TestContext, callCount: number) {
  let nowMs = 0;
  // A mock would record every call.
  performance.now = () => nowMs;
  t.after(() => Reflect.deleteProperty(performance, 'now'));
  const pace = newPace();
  return async function writeForASecond(syncMs: number, pauseMs = 0) {
    const seen = { blockedMs: 0, pooledCount: 0 };
    const call = {
      runInline() {
        nowMs += syncMs / callCount;
        seen.blockedMs += syncMs / callCount;
      },
      async runInPool() {
        nowMs += syncMs / callCount + poolMs;
        seen.pooledCount += 1;
      },
    };
    for (const endMs = nowMs + 1_000; nowMs < endMs; nowMs += pauseMs) {
      const startMs = nowMs;
      pace.isUrgent = true;
      for (let at = 0; at < callCount; at++) await shortCall(pace, call, at === 0);
      noteShortSync(pace, nowMs - startMs);
    }
    return seen;
  };
}

for (const callCount of [1, 2]) {
  test(`a disk that is not local blocks for at most 100 ms of a second, also after a rest (calls: ${callCount})`, async (t) => {
    for (const syncMs of [0.45, 0.6, 0.95, 2]) {
      const write = diskOf(t, callCount);
      await write(syncMs, 60_000);
      const { blockedMs } = await write(syncMs);
      assert.ok(blockedMs <= 100, `syncs of ${syncMs} ms block for ${blockedMs} ms`);
    }
  });

  test(`a local disk needs no pool, nor do occasional writes to a slower one (calls: ${callCount})`, async (t) => {
    const write = diskOf(t, callCount);
    assert.equal((await write(0.35)).pooledCount, 0);
    assert.equal((await write(0.9, 20)).pooledCount, 0);
  });

  test(`a local disk leaves the pool after a slow second and after a stall (calls: ${callCount})`, async (t) => {
    const write = diskOf(t, callCount);
    await write(0.6);
    await write(0.3);
    assert.equal((await write(0.3)).pooledCount, 0);
    await write(0.6, 20);
    await write(5_000);
    await write(0.3);
    assert.equal((await write(0.3)).pooledCount, 0);
  });
}
