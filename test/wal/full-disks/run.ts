// One seeded plan of `steps.ts` on one disk. The seed decides the steps, their sizes and the
// restarts. The node runs in real time, so a seed does not repeat the order of all events.

import { spawnSync } from 'node:child_process';
import { must } from '../../../src/base/assert.ts';
import { seededRandom } from '../../../src/base/random.ts';
import type { SmallDisk } from '../../support/disk-faults.ts';
import { until } from '../../support/until.ts';
import { expectWrite, FilledNode, recoveryMsMax } from './filled-node.ts';
import { steps } from './steps.ts';

export type StepName = keyof typeof steps;
export const stepNames = Object.keys(steps) as readonly StepName[];

const stepsPerPlan = 5;

/**
 * @param given the steps, instead of those that the seed would draw
 * @returns the number of acknowledged counts
 * @throws the first broken rule
 */
export async function runPlan(
  disk: SmallDisk,
  seed: number,
  given?: readonly StepName[],
): Promise<number> {
  const random = seededRandom(seed);
  const drawStep = (): StepName => must(stepNames[random.below(stepNames.length)], 'one of them');
  const plan = given ?? Array.from({ length: stepsPerPlan }, drawStep);
  const filled = new FilledNode(disk);
  try {
    await filled.restart();
    for (const [at, name] of plan.entries()) {
      try {
        await steps[name](filled, random);
        // A command that has waited for space runs now, and leaves the next step an empty table.
        disk.makeRoom();
        await expectWrite('the removal of the rows', () => filled.clear());
        // The next step measures the room that it leaves. A running checkpoint would take that, and
        // the manual says that a disk stays full if another program takes a checkpoint's space.
        const isSettled = (): boolean => filled.hasShortWriteAheadLogs();
        await until('the write-ahead logs are short', isSettled, 10, recoveryMsMax);
        if (random.below(3) === 0) await filled.restart();
      } catch (cause) {
        const where = `seed ${seed} fails in step ${at + 1} of ${plan.join(', ')}`;
        throw new Error(`${where}; the disk has, in KiB:\n${usageOf(disk)}`, { cause });
      }
    }
  } finally {
    await filled.close();
  }
  return filled.acknowledgedCount;
}

function usageOf({ path }: SmallDisk): string {
  return spawnSync('du', ['-ak', '.'], { cwd: path, encoding: 'utf8' }).stdout;
}
