// Waits until a partition's service has reached a version, before the caller writes a command that
// only this version accepts. Some services switch versions only on demand, while a caller waits;
// for them, this call triggers the switch.

import type { PartitionId } from '../../../ports/wal.ts';
import { awaitSwitch, partitionOf } from '../../replica/index.ts';
import type { WaitOptions } from '../../shared/index.ts';
import { badArgument, checkedOptions, limitsOf, nowMs } from '../../shared/index.ts';
import { listTickets } from '../sessions/tickets.ts';
import type { Api } from '../state/context.ts';

/** @throws MACHINE_VERSION, INVALID_ARGUMENT, and as a linearizable read */
export async function requireVersion(
  api: Api,
  { partitionId, version }: { readonly partitionId: PartitionId; readonly version: number },
  options: WaitOptions | undefined,
): Promise<void> {
  const { replicas } = api;
  const limits = limitsOf(replicas, checkedOptions(options));
  const { versionState } = partitionOf(replicas, partitionId);
  const { newestVersion = Infinity } = versionState?.facts ?? {};
  if (!Number.isInteger(version) || version < 1 || version > newestVersion)
    throw badArgument('version', version);
  const isReached = (): boolean => (versionState?.facts.version ?? 0) >= version;
  if (isReached()) return;
  // After a restart, a replica may not have replayed the switch yet. `listTickets` serves only as a
  // read barrier: it is the one linearizable read that every node can make of every partition.
  await listTickets(api, partitionId, limits);
  if (isReached()) return;
  const timeoutMs = Math.max(1, limits.deadlineMs - nowMs(replicas));
  const call = { partitionId, version: version - 1, command: `version ${version}` };
  await awaitSwitch(replicas, call, { ...options, timeoutMs });
}
