// Adds the runtimes of the nodes to the findings about replicas that differ, because the same code
// may compute other results under another runtime (`ports/runtime.ts`).

import { few, listed } from '../../../base/wording.ts';
import type { Finding } from '../../shared/index.ts';
import { type Facts, votersOf } from './facts.ts';

/** Names the runtimes in a finding about replicas that differ, unless they all have the same. */
export function withRuntimes({ runtimes, partitions }: Facts, finding: Finding): Finding {
  if (finding.cause !== 'replicas-differ' && finding.cause !== 'replica-in-doubt') return finding;
  const replicas = (finding.partitionIds ?? []).flatMap((id) => partitions.get(id) ?? []);
  const nodeIds = new Set(replicas.flatMap((each) => [...votersOf(each), ...each.learners]));
  const knownIds = [...nodeIds].filter((nodeId) => runtimes?.has(nodeId)).sort();
  const groups = Map.groupBy(knownIds, (nodeId) => runtimes?.get(nodeId));
  if (groups.size < 2) return finding;
  const lines = [...groups].map(([name, ids]) => `the runtime of ${listed(ids)} is ${name}`);
  return {
    ...finding,
    evidence: [...finding.evidence, ...few(lines)],
    nextStep: `These nodes have different runtimes, under which the same code may compute different results, for example with Math.sin or SQL's pow. Give all nodes the same processor type, C library and Node.js, or compute such values in the caller. ${finding.nextStep}`,
  };
}
