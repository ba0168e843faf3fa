// npm run client-faults -- [MINUTES] [SEED]
//
// Runs the client under faults (`run.ts`) for so many minutes of CPU time, with one seed after the
// other. The defaults are one minute and a random seed. With 0 minutes, it runs only that seed.

import { randomInt } from 'node:crypto';
import { runFaults } from './run.ts';

const [minutes = 1, firstSeed = randomInt(1e9)] = process.argv.slice(2).map(Number);
if (!(minutes >= 0) || !Number.isSafeInteger(firstSeed)) {
  console.error('usage: npm run client-faults -- [MINUTES] [SEED]');
  process.exit(2);
}

function cpuMinutes(): number {
  const { user, system } = process.cpuUsage();
  return (user + system) / 60e6;
}

let [seed, totalCount, failedCount] = [firstSeed, 0, 0];
do {
  const { violations, writeCount } = await runFaults(seed).catch((error: unknown) => ({
    violations: [error],
    writeCount: 0,
  }));
  totalCount += writeCount;
  if (violations.length > 0) {
    failedCount += 1;
    console.error(`Failed: npm run client-faults -- 0 ${seed}`);
    for (const violation of violations) console.error(violation);
  }
  seed += 1;
} while (cpuMinutes() < minutes);
console.log(`Seeds ${firstSeed} to ${seed - 1}: ${totalCount} writes, ${failedCount} failed runs.`);
process.exitCode = failedCount === 0 ? 0 : 1;
