// Machines that are restored from an older image: the disks give back exactly what they had, and
// the fault leads to a node that is recognised, emptied and readmitted.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { seededRandom } from '../../src/base/random.ts';
import { addCoverage, newCoverage } from '../../src/testing/simulation/plan/coverage.ts';
import { profiles } from '../../src/testing/simulation/plan/profiles.ts';
import { type SimulatedDisk, simulatedDisk } from '../../src/testing/simulation/platform/disk.ts';
import { processClock } from '../../src/testing/simulation/platform/process-clock.ts';
import { segmentDisk } from '../../src/testing/simulation/platform/segment-disk.ts';
import { simulate } from '../../src/testing/simulation/run/simulate.ts';
import { type VirtualClock, virtualClock } from '../../src/testing/virtual-clock.ts';
import { keyValueProof } from './key-value-proof.ts';

const disks: Readonly<Record<string, (time: VirtualClock) => SimulatedDisk>> = {
  RocksDB: (time) =>
    simulatedDisk({ random: seededRandom(1), nowMs: () => time.monotonicMs(), name: 'a' }),
  segment: () => segmentDisk({ random: seededRandom(1), name: 'a' }),
};

for (const [engine, newDisk] of Object.entries(disks)) {
  test(`an image of a disk has what was there when it was taken (${engine} engine)`, async () => {
    const time = virtualClock();
    const disk = newDisk(time);
    /** A process finds a number, and writes another one before it is killed. */
    const live = async (written: number): Promise<number | undefined> => {
      const clock = processClock({ time, onActivity: () => {}, wallOffsetMs: 0, rate: 1 });
      const wal = disk.wal(clock);
      let found: number | undefined;
      const work = wal.open().then(async ({ meta }) => {
        found = meta.get('number')?.[0];
        const next = new Map([['number', Uint8Array.of(written)]]);
        await wal.write({ writes: [], meta: next, sync: true });
      });
      await time.run(1_000);
      await work;
      clock.kill();
      disk.crash('kill');
      return found;
    };
    await live(1);
    const mountImage = disk.image();
    assert.equal(await live(2), 1);
    assert.equal(await live(3), 2);
    mountImage();
    assert.equal(await live(4), 1);
    assert.equal(await live(5), 4);
  });
}

test('a node on an older image of its disk is recognised, emptied and readmitted (slow)', async () => {
  const seedsMax = 8;
  const faults = { ...profiles.images, weights: { rollBack: 1 }, offPercent: 0, gapMs: [1_000] };
  const sum = newCoverage();
  for (let seed = 1; seed <= seedsMax; seed++) {
    const over = { faults, nodes: 3, clients: 4, durationMs: 5_000 };
    const { report, coverage } = await simulate(keyValueProof(seed, 'images', over));
    assert.equal(report, undefined);
    addCoverage(sum, coverage);
    if (sum.outdatedFailed > 0 && sum.readmitted > 0) return;
  }
  assert.fail(`not in ${seedsMax} seeds`);
});
