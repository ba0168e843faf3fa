// Takes from a simulated node what `kommander recover` would find on its disk.

import { baseDescriptor } from '../../../../src/node/replica/snapshots/stored.ts';
import { type OldStore, snapshotPieces } from '../../../../src/offline/recovery/survivors.ts';
import type { NodeId } from '../../../../src/ports/transport.ts';
import { processClock } from '../../../../src/testing/simulation/platform/process-clock.ts';
import {
  endProcess,
  startProcess,
} from '../../../../src/testing/simulation/processes/node-processes.ts';
import { hostOf, type World } from '../../../../src/testing/simulation/world.ts';
import { memoryWal } from '../../../../src/wal/memory.ts';
import { storeIn } from '../../../support/recovered-cluster.ts';

/** Cuts the node's power, copies its disk into memory, and starts it again. */
export async function diskOf(world: World, nodeId: NodeId): Promise<OldStore> {
  const host = hostOf(world, nodeId);
  if (host.nodeProcess !== undefined) endProcess(world, host.nodeProcess, 'power');
  // No process may begin on the disk meanwhile.
  host.isLost = true;
  host.disk.heal();
  const clock = processClock({ time: world.time, onActivity() {}, wallOffsetMs: 0, rate: 1 });
  const wal = host.disk.wal(clock);
  const store = await storeIn({ ...wal, close: async () => {} }, nodeId);
  const copy = memoryWal();
  await copy.open();
  for await (const item of store.items()) {
    const stored = item.kind === 'base' && baseDescriptor(item.partitionId, item.base)?.stored;
    if (!stored) continue;
    const writer = await copy.snapshots.create(stored.name);
    for await (const piece of snapshotPieces(store, stored)) await writer.append(piece);
    await writer.finish();
  }
  await wal.close();
  clock.kill();
  host.disk.crash('kill');
  host.isLost = false;
  startProcess(world, host);
  return { ...store, snapshots: copy.snapshots };
}
