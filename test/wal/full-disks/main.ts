// npm run full-disks -- [MINUTES] [SEED]
//
// Fills the disk of a node (`run.ts`) for so many minutes of CPU time, with one seed after the
// other. The defaults are one minute and a random seed. With 0 minutes, it runs only that seed.
// It needs Linux, and the permission to mount.

import { randomInt } from 'node:crypto';
import { mountDisk } from '../../support/disk-faults.ts';
import { diskMib } from './filled-node.ts';
import { runPlan } from './run.ts';

const [minutes = 1, firstSeed = randomInt(1e9)] = process.argv.slice(2).map(Number);
if (!(minutes >= 0) || !Number.isSafeInteger(firstSeed)) {
  console.error('usage: npm run full-disks -- [MINUTES] [SEED]');
  process.exit(2);
}

function cpuMinutes(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 60e6;
}

for (const signal of ['SIGINT', 'SIGTERM'] as const) process.on(signal, () => process.exit(1));

let [seed, totalCount, failedCount] = [firstSeed, 0, 0];
do {
  const disk = mountDisk(diskMib);
  if ('problem' in disk) {
    console.error(disk.problem);
    process.exit(77);
  }
  process.on('exit', disk.unmount);
  try {
    totalCount += await runPlan(disk, seed);
  } catch (error) {
    failedCount += 1;
    console.error(`Failed: npm run full-disks -- 0 ${seed}`);
    console.error(error);
  }
  process.off('exit', disk.unmount);
  disk.unmount();
  seed += 1;
} while (cpuMinutes() < minutes);
console.log(`Seeds ${firstSeed} to ${seed - 1}: ${totalCount} writes, ${failedCount} failed runs.`);
process.exitCode = failedCount === 0 ? 0 : 1;
