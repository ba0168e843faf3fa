// Diagnosis for named state machines (the option `machines`): reports those that are "unplaced"
// (have no partitions yet), and adds machine names to other findings. The names come from the
// partition map of the asked node, so the reports of peers need not carry them.

import { listed } from '../../../base/wording.ts';
import { machineField, type PartitionMap } from '../../../cluster/partition-map.ts';
import { machinesAwaitingPartitions } from '../../control/index.ts';
import type { Finding } from '../../shared/index.ts';
import { messageText, spaceOfName } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';

export function machineFacts({
  settings,
  cluster: { map },
  control,
}: Api): Pick<Facts, 'machines'> {
  const unplaced = machinesAwaitingPartitions(control).filter(
    (name) => spaceOfName(settings, map, name) === undefined,
  );
  return {
    machines: { map, unplaced, obstacle: control.partitionWork.machineCreation.lastError?.message },
  };
}

export function unplacedFindings({ ownReport, machines }: Facts): Finding[] {
  if (machines?.obstacle === undefined || machines.unplaced.length === 0) return [];
  return [
    {
      cause: 'machine-not-placed',
      severity: 'critical',
      summary: `calls to ${listed(machines.unplaced)} wait on node ${ownReport.nodeId}, because no partitions exist for them yet`,
      evidence: [messageText(machines.obstacle)],
      nextStep: 'Finish the deployment, so that all nodes run, and have the same option machines.',
    },
  ];
}

/** Adds the machines of the partitions that a finding lists. */
export function withMachines(map: PartitionMap | undefined, finding: Finding): Finding {
  const all = map && finding.partitionIds?.flatMap((id) => machineField(map, id).machine ?? []);
  if (all === undefined || all.length === 0) return finding;
  const line = `machines concerned: ${listed([...new Set(all)])}`;
  return { ...finding, evidence: [...finding.evidence, line] };
}
