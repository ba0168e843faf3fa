// A new cluster of services has partitions for the option `stateMachine`, whose replicas are
// stopped until the first service removes them. With `machinesOnDemand` that takes a call, and no
// call reaches a node that is not ready. So they do not count, unless a member serves them: then
// this node lacks the option by mistake.

import { isKommanderError } from '../../../base/errors.ts';
import { backgroundOperation, unusedPartitionIds } from '../../control/index.ts';
import type { Partition } from '../../replica/index.ts';
import type { Api } from '../state/context.ts';

/** Whether readiness leaves this partition out. While that is not known, it asks the members. */
export function isUnused(api: Api, { id, stopError }: Partition): boolean {
  const { settings, readiness, node } = api;
  if (!settings.machinesOnDemand || stopError?.code !== 'UNKNOWN_PARTITION') return false;
  if (readiness.unusedIds.has(id)) return true;
  if (node.tickCount >= readiness.unusedInquiryTick) void askMembers(api);
  return false;
}

async function askMembers({ control, readiness, node, settings }: Api): Promise<void> {
  readiness.unusedInquiryTick = Infinity;
  try {
    readiness.unusedIds = await unusedPartitionIds(backgroundOperation(control));
  } catch (error) {
    // Without a quorum, the node stays not ready, and a later verdict asks again.
    if (!isKommanderError(error)) throw error;
  } finally {
    readiness.unusedInquiryTick = node.tickCount + settings.electionTicks;
  }
}
