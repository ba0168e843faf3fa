// The finding about partitions that get more writes than they can take. Their logs look healthy,
// because the excess waits outside them, on the nodes of its callers.

import { type Codec, choice, flag, list, record, whole } from '../../../base/codec.ts';
import { type Overload, overloadLimits, overloadOf } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';

/** A node reports the partitions in which the most writes wait. */
const partitionsMax = 16;

const remedies: Readonly<Record<Overload['limitedBy'], string>> = {
  apply:
    'Write less, or make the commands cheaper. A split helps if the machine waits for I/O, or if the parts are placed on different nodes.',
  disk: 'Write less or smaller entries, or give the nodes faster disks.',
  replication: 'Write less, or check the CPU load, the network and the disks of the voters.',
};

export const overloadsCodec: Codec<readonly Overload[]> = list(
  record<Overload>({
    partitionId: whole,
    limitedBy: choice(['apply', 'disk', 'replication']),
    heldCount: whole,
    isRefusing: flag,
    perSecond: whole,
  }),
  partitionsMax,
);

export function overloadReports({ replicas }: Api): readonly Overload[] {
  return [...replicas.turns.tickedPartitions]
    .flatMap((partition) => overloadOf(replicas, partition) ?? [])
    .sort((a, b) => b.heldCount - a.heldCount)
    .slice(0, partitionsMax);
}

export function overloadFindings({ overloads }: Facts): Finding[] {
  const reports = [...(overloads ?? [])].flatMap(([nodeId, all]) =>
    all.map((each) => ({ ...each, nodeId })),
  );
  // Nodes may disagree about a partition. `replication` only says that one has seen no other limit.
  const limitOf = ({ partitionId }: Overload): Overload['limitedBy'] =>
    (['apply', 'disk'] as const).find((limit) =>
      reports.some((each) => each.partitionId === partitionId && each.limitedBy === limit),
    ) ?? 'replication';
  return [...Map.groupBy(reports, limitOf)].map(([limitedBy, alike]) => {
    const partitionIds = [...new Set(alike.map((each) => each.partitionId))].sort((a, b) => a - b);
    const subject =
      partitionIds.length > 1
        ? `partitions ${partitionIds.join(', ')} get`
        : `partition ${partitionIds[0]} gets`;
    return {
      cause: 'overloaded',
      severity: 'warning',
      partitionIds,
      summary: `${subject} more writes than ${overloadLimits[limitedBy]} can take`,
      evidence: alike
        .slice(0, partitionsMax)
        .map(
          ({ nodeId, partitionId, perSecond, heldCount, isRefusing }) =>
            `node ${nodeId} answers ${perSecond} writes a second in partition ${partitionId}; ${heldCount} wait${isRefusing ? ', and further ones are refused' : ''}`,
        ),
      nextStep: remedies[limitedBy],
    };
  });
}
