// The finding about partitions that have several voters on one host.

import { hostProblem } from '../../../cluster/hosts.ts';
import type { Finding } from '../../shared/index.ts';
import { bestReplica, type Facts } from './facts.ts';
import { partitionFields } from './partition-rules.ts';

export function hostFindings({ machines, partitions }: Facts): Finding[] {
  const sites = machines?.map.sites ?? [];
  if (sites.length === 0) return [];
  const byProblem = Map.groupBy(partitions.keys(), (partitionId) => {
    const voters = bestReplica(partitions.get(partitionId) ?? [])?.voters ?? [];
    return hostProblem(sites.filter(({ nodeId }) => voters.includes(nodeId)));
  });
  return [...byProblem].flatMap(([problem, partitionIds]) =>
    problem === undefined
      ? []
      : {
          cause: 'host-shared',
          severity: 'warning',
          ...partitionFields(partitionIds),
          summary: 'voters of one partition share a host, so they would fail together',
          evidence: [problem],
          nextStep:
            'The balancer moves them once there are enough hosts: see `kommander balance --explain`.',
        },
  );
}
