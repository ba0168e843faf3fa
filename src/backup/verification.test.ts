// An object is lost if the store gives the newest record but not that object, and only then.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { begun } from '../../test/support/drafted-backup.ts';
import { errorCodeOf } from '../base/thrown.ts';
import { pieceName } from './format.ts';
import { failedReadsMax, getObject } from './objects.ts';
import { wholeContent } from './record-reader.ts';
import { keepProbing, probeLimits } from './verification.ts';

const denial = Object.assign(new Error('no access'), { code: 'EACCES' });

test('an object is damaged after so many failed reads, and never while the store is away', async () => {
  const rig = await begun();
  const { chain, script } = rig;
  const layout = chain.head?.layout ?? '';
  const outcome = async (error: Error, failureCount: number, isAway = false) => {
    rig.hazard = (_call, moment, name) => {
      if (moment === 'before' && (name === layout ? failureCount-- > 0 : isAway)) throw error;
    };
    const reading = getObject(chain.objects, layout, wholeContent).then(() => 'read', errorCodeOf);
    await script.clock.run(20_000);
    return reading;
  };
  for (const [error, countMax] of [
    [denial, failedReadsMax.refused],
    [new Error('reset'), failedReadsMax.other],
  ] as const) {
    assert.equal(await outcome(error, countMax - 1), 'read');
    assert.equal(await outcome(error, countMax), 'BACKUP_CORRUPT');
    assert.equal(await outcome(error, countMax, true), 'BACKUP_STORE_FAILED');
  }
});

test('the probes take turns, so that an archived base of any partition is found', async () => {
  const { chain, script } = await begun();
  const head = chain.head ?? assert.fail();
  const base = head.bases[0] ?? assert.fail();
  const bases = [1, 2, 3, 4, 5].map((id) => ({ ...base, name: `${base.name}-${id}` }));
  const archived = pieceName(bases.at(-1) ?? base, 0);
  const [probed, suspects]: [string[], string[]] = [[], []];
  const probe = async (name: string): Promise<boolean> => {
    if (name === archived) throw denial;
    return probed.push(name) > 0;
  };
  const stopping = new AbortController();
  const objects = { ...chain.objects, probe, signal: stopping.signal };
  const reporting = { onSuspect: (name: string) => void suspects.push(name), onRead() {} };
  void keepProbing({ ...chain, objects, head: { ...head, bases } }, reporting);
  await script.clock.run(probeLimits.intervalMs);
  assert.deepEqual([probed.length, suspects], [probeLimits.objectsMax, []]);
  await script.clock.run(2 * probeLimits.intervalMs);
  stopping.abort();
  assert.deepEqual([probed[5], suspects], [head.layout, [archived]]);
});
