// Overviews of a cluster whose states are in trouble. The findings come from the node's own rules,
// so the page is tested with their real words.

import type { ClusterOverview, MemoryStatus, NodeReport } from '../../src/index.ts';
import type { Facts } from '../../src/node/api/diagnosis/facts.ts';
import { memoryFinding, stateFindings } from '../../src/node/api/diagnosis/state-rules.ts';

export const mib = 1_048_576;

/** The heap is the nearest limit, and refuses writes from 800 MiB on. */
export function memoryWith(heapMib: number): MemoryStatus {
  return {
    process: {
      heapBytes: heapMib * mib,
      heapLimitBytes: 1_000 * mib,
      residentBytes: 900 * mib,
      residentLimitBytes: 8_192 * mib,
    },
    spareHeapBytes: 0,
    stateBytes: 300 * mib,
    quotaBytes: undefined,
    nearestLimit: 'heap',
    fullness: heapMib / 800,
    isRefusing: heapMib >= 800,
  };
}

/** @param changes to the reports of the nodes, in their order */
export function withStates(cluster: ClusterOverview, changes: readonly object[]): ClusterOverview {
  const nodes = cluster.nodes.map((node, at) => ({
    ...node,
    report: { ...node.report, nodeId: node.nodeId, ...changes[at] } as NodeReport,
  }));
  const reports = nodes.map(({ report }) => report);
  const facts: Partial<Facts> = { reports, partitions: new Map() };
  const findings = [
    ...reports.flatMap((report) => memoryFinding(report) ?? []),
    ...stateFindings(facts as Facts),
  ];
  const partitions = cluster.partitions.map((each) => ({
    ...each,
    findingIndexes: [...findings.keys()].filter((at) =>
      findings[at]?.partitionIds?.includes(each.partitionId),
    ),
  }));
  return { ...cluster, nodes, partitions, findings };
}
