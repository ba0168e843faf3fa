// The time limit of a call tells a slow link from a store that hangs.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { memoryStore } from '../../test/support/memory-store.ts';
import { newScript, objectsOf } from '../../test/support/scripted-backup.ts';
import { block } from '../base/codec.ts';
import { sleep } from '../base/sleep.ts';
import { messageOf } from '../base/thrown.ts';
import type { BackupStore, StoreCall } from '../ports/backup-store.ts';
import {
  getObject,
  listedOnce,
  noCalls,
  putObject,
  silenceOf,
  timeoutFactorMax,
} from './objects.ts';

const minuteMs = 60_000;

/** A store with one small object, where each call for that object takes `link.takenMs`. */
async function slowStore() {
  const script = newScript();
  const link = { takenMs: 0, isHanging: false, callCount: 0 };
  const store = memoryStore((_call, moment, name) => {
    if (link.isHanging) return new Promise(() => {});
    if (moment === 'after' || name !== 'object' || link.takenMs === 0) return;
    link.callCount += 1;
    return sleep(script.clock, link.takenMs);
  });
  const objects = { ...objectsOf(script, store), calls: noCalls() };
  await putObject(objects, 'object', block, Uint8Array.of(7));
  /** What a read has given after this time. */
  const readWithin = async (ms: number): Promise<string> => {
    let outcome = 'open';
    getObject(objects, 'object', block).then(
      (bytes) => (outcome = bytes.join()),
      (error: unknown) => (outcome = messageOf(error)),
    );
    await script.clock.run(ms);
    return outcome;
  };
  return { link, objects, clock: script.clock, readWithin };
}

test('a slow transfer gets more time while the store answers, and is reported meanwhile', async () => {
  const { link, objects, clock, readWithin } = await slowStore();
  link.takenMs = 3 * minuteMs;
  assert.equal(await readWithin(7 * minuteMs), '7');
  assert.deepEqual([link.callCount, silenceOf(objects, clock.monotonicMs())], [3, undefined]);
  assert.equal(await readWithin(minuteMs + 1_000), 'open');
  assert.match(silenceOf(objects, clock.monotonicMs())?.message ?? '', /a transfer is slow/);
});

test('the progress of a call that was given up is no answer of the store', async () => {
  const script = newScript();
  const storeCalls: StoreCall[] = [];
  const list: BackupStore['list'] = (_, call) => new Promise(() => storeCalls.push(call));
  const objects = { ...objectsOf(script, { ...memoryStore(), list }), calls: noCalls() };
  const listing = listedOnce(objects);
  await script.clock.run(minuteMs);
  assert.equal(await listing, undefined);
  const { silentSinceMs } = objects.calls;
  storeCalls[0]?._onProgress?.();
  assert.equal(objects.calls.silentSinceMs, silentSinceMs);
});

test('a store that hangs gets no more time, and no transfer gets time without end', async () => {
  const { link, readWithin } = await slowStore();
  link.takenMs = (timeoutFactorMax + 1) * minuteMs;
  assert.match(await readWithin(2 * timeoutFactorMax * minuteMs), /not answered within 1920000 ms/);
  link.isHanging = true;
  assert.match(await readWithin(1.5 * minuteMs), /not answered within 60000 ms/);
});
