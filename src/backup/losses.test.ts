// An object counts as lost only if the newest recovery point needs it, and the destination is the
// right one.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { begun, type Drafting, drafting } from '../../test/support/drafted-backup.ts';
import { must } from '../base/assert.ts';
import { errorCodeOf } from '../base/thrown.ts';
import { recordName } from './format.ts';
import { confirmedLoss, findLoss, seemsComplete } from './losses.ts';

/** The newest recovery point is in record 3, and needs the entries of record 2. */
async function threeRecords(): Promise<Drafting> {
  const rig = await begun();
  rig.cut([4, 4]);
  await rig.ship();
  return rig;
}

test('a backup seems whole while it lacks nothing and has no later record', async () => {
  const { chain, store } = await threeRecords();
  const listed = { objects: chain.objects, head: must(chain.head, 'it has records') };
  const look = async () => [await seemsComplete(chain, listed), await findLoss(chain)];
  store.objects.delete(recordName(1));
  assert.deepEqual(await look(), [true, undefined]);
  store.objects.set(recordName(4), Buffer.of());
  assert.deepEqual(await look(), [false, undefined]);
  for (const sequence of [2, 4]) store.objects.delete(recordName(sequence));
  assert.deepEqual(await look(), [false, recordName(2)]);
});

test('an empty place has lost nothing', async () => {
  const { chain } = await drafting();
  assert.equal((await findLoss(chain)) ?? (await confirmedLoss(chain, recordName(1))), undefined);
});

test('a damaged object is a loss if the newest recovery point needs it, and a sound one never', async () => {
  const { chain, store } = await threeRecords();
  const oldLayout = [...store.objects.keys()].find((name) => name.includes('layout')) ?? '';
  const needed = [recordName(2), chain.head?.layout ?? '', `${chain.bases.get(2)?.name}/0`];
  for (const name of [...needed, recordName(1), oldLayout]) {
    assert.equal(await confirmedLoss(chain, name), undefined, name);
    store.objects.set(name, Buffer.of());
    assert.equal(await confirmedLoss(chain, name), needed.includes(name) ? name : undefined);
  }
});

test('a volume that goes away at any request has lost nothing', async () => {
  const rig = await threeRecords();
  const { objects } = rig.store;
  const all = [...objects];
  for (let step = 1, count = 1; count >= step - 1; step++) {
    count = 0;
    rig.hazard = (_call, moment) => {
      if (moment === 'before' && ++count === step) objects.clear();
    };
    const loss = await findLoss(rig.chain).catch(errorCodeOf);
    assert.equal(loss, count >= step ? 'BACKUP_STORE_FAILED' : undefined, `request ${step}`);
    for (const [name, bytes] of all) objects.set(name, bytes);
  }
});
