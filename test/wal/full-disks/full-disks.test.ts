// Each way of filling a node's disk once. `npm run full-disks` runs seeded plans of them.
// Slow: it mounts file systems, and fills them in real time.

import { test } from 'node:test';
import { smallDisk } from '../../support/disk-faults.ts';
import { seedsOf } from '../../support/test-size.ts';
import { diskMib } from './filled-node.ts';
import { runPlan, stepNames } from './run.ts';

for (const seed of seedsOf(1, 10))
  for (const name of stepNames)
    test(`once what is live fits, writes succeed again: ${name} (seed ${seed}) (slow)`, async (t) => {
      const disk = smallDisk(t, diskMib);
      if (disk !== undefined) await runPlan(disk, seed, [name]);
    });
