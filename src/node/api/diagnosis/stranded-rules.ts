// The finding about rows that lie in a partition which does not own their keys. No command finds
// them, and they keep their partition from being merged.

import { type Codec, list, record, text, whole } from '../../../base/codec.ts';
import { strandedText } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { currentCount, strandedAdvice, strandedRowsCodec } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts, StrandedReport } from './facts.ts';
import { serviceNameOf } from './service-report.ts';

/** The most partitions that one node reports. The others follow when those are repaired. */
export const strandedReportsMax = 100;

export const strandedReportsCodec: Codec<readonly StrandedReport[]> = list(
  record<StrandedReport>({
    partitionId: whole,
    machine: text,
    index: whole,
    tables: strandedRowsCodec,
  }),
  strandedReportsMax,
);

/** What this node's replicas had when they were last counted. */
export function strandedReports(api: Api): StrandedReport[] {
  const { replicas, cluster } = api;
  const reports = [...replicas.partitions.values()].flatMap((partition) => {
    const { id: partitionId } = partition;
    const { tables = [], index = 0 } = currentCount(partition) ?? {};
    if (tables.length === 0 || !cluster.map.entries.has(partitionId)) return [];
    if (partition.stopError !== undefined || partition.keyRange.applied.isEmptied) return [];
    return { partitionId, machine: serviceNameOf(api, partition), index, tables };
  });
  return reports.slice(0, strandedReportsMax);
}

/** One finding for each service. */
export function strandedFindings({ stranded = [] }: Facts): Finding[] {
  const latest = new Map<PartitionId, StrandedReport>();
  for (const report of stranded)
    if (report.index >= (latest.get(report.partitionId)?.index ?? 0))
      latest.set(report.partitionId, report);
  const reports = [...latest.values()].sort((one, other) => one.partitionId - other.partitionId);
  return Array.from(
    Map.groupBy(reports, ({ machine }) => machine),
    ([machine, all]) => ({
      cause: 'rows-stranded',
      severity: 'warning',
      partitionIds: all.map(({ partitionId }) => partitionId),
      partitionCount: all.length,
      summary: `"${machine}" has rows in partitions that do not own their keys, so no command finds them, and those partitions are not merged`,
      evidence: all
        .slice(0, strandedReportsMax)
        .map(
          ({ partitionId, tables }) =>
            `partition ${partitionId}: ${tables.map(strandedText).join(', ')}`,
        ),
      nextStep: `${strandedAdvice}.`,
    }),
  );
}
