// Lets a trial (a long simulated fault, see `records/trial.ts`) delay the writes of a log store of
// any engine, to simulate a disk that hangs or is slow.

import { sleep } from '../../../base/sleep.ts';
import type { Wal } from '../../../ports/wal.ts';
import type { NodeProcess, World } from '../world.ts';

/** Wraps the store, if the run has trials. */
export function delayedWal(world: World, { host, clock }: NodeProcess, wal: Wal): Wal {
  if (!world.settings.hasTrials) return wal;
  return {
    ...wal,
    async write(batch) {
      const { trial } = world;
      const delayMs = trial?.delays.get(host.nodeId)?.(batch) ?? 0;
      if (delayMs === Infinity)
        await new Promise<void>(
          (resolve) => void trial?.whenHealed.then(() => clock.defer(resolve)),
        );
      else if (delayMs > 0) await sleep(clock, delayMs);
      await wal.write(batch);
    },
  };
}
