// A second cluster with the id of the simulated one, as a staging cluster has that was formed with
// the same members. Its shipper is the real one. Its one log is long, and compacted.

import { noCalls } from '../../../../src/backup/objects.ts';
import { startShipper } from '../../../../src/backup/shipper.ts';
import type { BackupStore } from '../../../../src/ports/backup-store.ts';
import { newScript, originOf } from '../../../support/scripted-backup.ts';
import type { ModelProcess } from './model.ts';

/** Lets the twin back up to `store` for a time, on the clock of a simulated process. */
export async function runTwin(
  process: ModelProcess,
  store: BackupStore,
  durationMs: number,
): Promise<void> {
  const { clock, node } = process;
  const script = { ...newScript(node.status({ limit: 0 }).clusterId), clock };
  script.timesMs.length = 100_000;
  const origin = { ...originOf(script), isForeignName: () => true, async *entries() {} };
  const limits = { keepMs: 10_000, intervalMs: 1_000, heldBytesMax: 1_024, timeoutMs: 60_000 };
  const calls = noCalls();
  const shipper = startShipper(origin, { store, title: 'the given store', calls, ...limits });
  await process.sleep(durationMs);
  shipper.stop();
}
