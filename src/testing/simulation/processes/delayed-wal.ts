// Lets a trial (a long simulated fault, see `records/trial.ts`) delay the writes of a log store of
// any engine, to simulate a disk that hangs or is slow.

import { sleep } from '../../../base/sleep.ts';
import type { Wal } from '../../../ports/wal.ts';
import type { NodeProcess, World } from '../world.ts';

export function delayedWal(world: World, { host, clock }: NodeProcess, wal: Wal): Wal {
  return {
    ...wal,
    write(batch) {
      const { trial } = world;
      const delayMs = trial?.delays.get(host.nodeId)?.(batch) ?? 0;
      if (trial === undefined || delayMs === 0) return wal.write(batch);
      const delay =
        delayMs === Infinity
          ? trial.whenHealed.then(() => new Promise<void>((resolve) => clock.defer(resolve)))
          : sleep(clock, delayMs);
      return delay.then(() => wal.write(batch));
    },
  };
}
