// Simulates the operator of a service with an entry that stops all replicas. The operator skips the
// entry that a node has named, or only restarts that node, which may then learn the skip from its
// peers. `skipEntry` runs on the node's disk, so a crash or a failed write can strike it too.

import { isKommanderError } from '../../../base/errors.ts';
import { skipEntry } from '../../../offline/skip-entry.ts';
import { randomStreamOf } from '../plan/options.ts';
import { watchedWal } from '../records/durable-view.ts';
import type { NodeProcess, World } from '../world.ts';

/** At one in this many stops, the operator only restarts the node. */
const restartOneIn = 3;

/** @returns whether the simulation expects this stop */
export function tryOrderSkip(world: World, { host, number }: NodeProcess, error: unknown): boolean {
  const isExpected = (world.activeModel?.stopsAll ?? world.activeModel?.failsAt) !== undefined;
  if (!isExpected || !isKommanderError(error, 'APPLY_FAILED')) return false;
  const { entry } = error.details;
  const random = randomStreamOf(world.settings.seed, `skip ${host.nodeId} ${number}`);
  if (random.below(restartOneIn) > 0) host.entryToSkip = entry;
  return entry !== undefined;
}

export async function skipIfOrdered({ host, clock }: NodeProcess): Promise<void> {
  const { entryToSkip: entry } = host;
  if (entry === undefined) return;
  host.entryToSkip = undefined;
  await skipEntry({ wal: watchedWal(host.disk.wal(clock), host.durableView), entry }).catch(
    (error: unknown) => {
      // The node was killed before it had stored its stop, and will name the entry again.
      if (!isKommanderError(error, 'INVALID_OPTION')) throw error;
    },
  );
}
