// Says which members a node waits for before its cluster has formed. "No leader" would mislead,
// because a majority is not enough to form a cluster.

import { listed } from '../../base/wording.ts';
import type { Shared } from './context.ts';

/** Undefined once the cluster has formed. */
export function formingReason({
  node: { state },
  cluster: { genesis },
}: Shared): string | undefined {
  if (state !== 'forming') return undefined;
  const missing = genesis.record.members.flatMap(({ nodeId, endpoint }) => {
    if (genesis.admissions.has(nodeId)) return [];
    return endpoint === undefined ? `"${nodeId}"` : `"${nodeId}" at ${endpoint}`;
  });
  const awaited = missing.length === 0 ? 'the answer of a member' : listed(missing);
  return `the cluster has not formed yet: this node waits for ${awaited} (all first members must be started once, with the same list)`;
}
