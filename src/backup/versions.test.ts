// Which versions of a service the cuts of a backup need, and how the newest recovery point stops
// needing old ones.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Drafting, drafting, logsOf } from '../../test/support/drafted-backup.ts';
import { recordName } from './format.ts';
import type { HeldBase } from './origin.ts';
import { reviewVersions } from './versions.ts';

/**
 * Two records of the service "shop".
 * @param versions those of its two partitions, which the test may change
 */
async function shop(versions: number[], more: Partial<HeldBase> = {}): Promise<Drafting> {
  const rig = await drafting();
  const hold = rig.origin.pinCopy.bind(rig.origin);
  rig.origin.pinCopy = async (wanted, signal) => {
    const held = await hold(wanted, signal);
    return held && { ...held, machineVersion: versions[wanted.partitionId - 1] ?? 0, ...more };
  };
  rig.origin.versions = async () =>
    new Map(versions.map((version, at) => [at + 1, { machine: 'shop', version }]));
  for (const index of [1, 3]) {
    rig.cut([index, index]);
    await rig.ship();
  }
  return rig;
}

async function needsOf({ chain, cuts, origin, script }: Drafting): Promise<string | undefined> {
  await reviewVersions(chain, cuts, new Map());
  await script.clock.settle();
  const { needs } = origin.localState.summary();
  return needs?.map((each) => `newest ${each.ofNewestCut}, any ${each.ofAnyCut}`).join();
}

test('after a switch the base is renewed, and only older cuts still need the old version', async () => {
  const versions = [3, 2];
  const rig = await shop(versions);
  assert.deepEqual(
    [await needsOf(rig), rig.chain.uploads.unreferenced.size],
    ['newest 2, any 2', 0],
  );
  versions[1] = 4;
  assert.equal(await needsOf(rig), 'newest 2, any 2');
  assert.notEqual(rig.cuts.newestCut, undefined);
  await needsOf(rig);
  assert.equal(rig.cuts.newestCut, undefined, 'even an idle cluster takes a cut for the new base');
  rig.cut([3, 3]);
  await rig.ship();
  await rig.ship();
  assert.deepEqual([await needsOf(rig), logsOf(rig.chain)], ['newest 3, any 2', '1-3 3']);
  rig.store.objects.set(recordName(1), Buffer.of());
  assert.equal(await needsOf(rig), 'newest 3, any 1', 'a damaged record may need any version');
  rig.store.objects.set(recordName(3), Buffer.of());
  assert.equal(await needsOf(rig), undefined);
});

test('a copy of a log needs the first version, and is not renewed for a switch', async () => {
  const content = { kind: 'log', baseIndex: 0, baseTerm: 0 } as const;
  const rig = await shop([2, 2], { content, machineVersion: 0 });
  assert.deepEqual(
    [await needsOf(rig), rig.chain.uploads.unreferenced.size],
    ['newest 1, any 1', 0],
  );
});

test('the bases of other machines do not count, and without a cut nothing is known', async () => {
  assert.equal(await needsOf(await shop([2])), 'newest 2, any 2');
  assert.equal(await needsOf(await shop([])), '');
  assert.equal(await needsOf(await drafting()), undefined);
});
