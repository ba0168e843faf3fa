// Keeps a split or merge from giving the state of one typed machine to another. The default snapshots fit any of them,
// so nothing else would notice.

import { partitionRefused } from '../../../cluster/map-commands.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Host, partitionOf } from '../../host.ts';
import { instanceOf } from '../../services/typed/machine.ts';

/** Judges by this node's option `stateMachine`, which is asked on trial for a target that is still to be made. @throws PARTITION_REFUSED */
export function checkSameMachine(
  host: Host,
  { sourceId, targetId }: Readonly<Record<'sourceId' | 'targetId', PartitionId>>,
): void {
  const source = instanceOf(partitionOf(host, sourceId).machine);
  const known = host.partitions.get(targetId);
  const target =
    known === undefined ? source && host.settings.stateMachine?.(targetId) : known.machine;
  if (instanceOf(target)?.machine !== source?.machine)
    throw partitionRefused(
      sourceId,
      `the option stateMachine gives partition ${targetId} another machine`,
    );
}
