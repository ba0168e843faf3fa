// Diagnosis for named state machines (the option `machines`): reports those that are "unplaced"
// (have no partitions yet), are absent from the node's image or lack an index. It also adds machine
// names to other findings. The names come from the partition map of the asked node, so the reports
// of peers need not carry them.

import { listed } from '../../../base/wording.ts';
import {
  machineField,
  type PartitionMap,
  partitionsOfSpace,
} from '../../../cluster/partition-map.ts';
import { isRetired } from '../../../cluster/roster.ts';
import { isQuorum } from '../../../raft/quorum.ts';
import { machinesAwaitingPartitions } from '../../control/index.ts';
import { absentMachines, machineNameOf } from '../../replica/index.ts';
import type { Finding } from '../../shared/index.ts';
import { messageText, spaceOfName } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';
import type { Facts } from './facts.ts';
import { partitionFields } from './partition-rules.ts';

export function machineFacts({
  settings,
  cluster: { map, roster },
  control,
  replicas,
}: Api): Pick<Facts, 'machines'> {
  const unplaced = machinesAwaitingPartitions(control).filter(
    (name) => spaceOfName(settings, map, name) === undefined,
  );
  const missingIndexes = new Map<string, readonly string[]>();
  for (const partition of replicas.partitions.values()) {
    const names = partition.versionState?.facts._build?.missingIndexes ?? [];
    if (names.length > 0) missingIndexes.set(machineNameOf(replicas, partition), names);
  }
  const withoutQuorum = [...replicas.partitions.values()]
    .filter(({ raft }) => !isQuorum(raft.confState, (id) => !isRetired(roster, id)))
    .flatMap(({ id }) => machineField(map, id).machine ?? []);
  const obstacle = control.partitionWork.machineCreation.lastError?.message;
  return {
    machines: {
      map,
      unplaced,
      obstacle,
      absent: absentMachines(replicas),
      withoutQuorum,
      missingIndexes,
    },
  };
}

/** What a rollback has left behind. */
export function rollbackFindings({ ownReport, machines, stores = new Map() }: Facts): Finding[] {
  if (machines === undefined) return [];
  const { map, absent, withoutQuorum, missingIndexes } = machines;
  return [
    ...absent.map((name): Finding => {
      const emptyIds = [...stores].flatMap(([nodeId, reports]) =>
        reports.some((each) => each.kind === 'noData' && each.service === name) ? nodeId : [],
      );
      const isLost = emptyIds.length > 1 && withoutQuorum.includes(name);
      const advice = isLost
        ? 'Most of its copies are lost, so it cannot continue by itself. Restore a backup, or run `kommander recover plan` on the remaining disks'
        : `Deploy an image that has "${name}", and it continues; until then, its replicas cannot move to other nodes or disks`;
      return {
        cause: 'service-absent',
        severity: isLost ? 'critical' : 'warning',
        ...partitionFields(partitionsOfSpace(map, map.machines.indexOf(name))),
        summary: `the image of node ${ownReport.nodeId} lacks "${name}", so calls of that service fail`,
        evidence: [
          emptyIds.length > 0
            ? `its data is missing on ${listed(emptyIds.sort())}, which cannot become ready; keep the disks of the others, and deploy there first`
            : 'its replicas are stopped, and keep their data',
        ],
        nextStep: `${advice}. To delete its data instead, call node.removeMachine('${name}').`,
      };
    }),
    ...Array.from(
      missingIndexes,
      ([name, indexes]): Finding => ({
        cause: 'index-missing',
        severity: 'warning',
        summary: `the tables of "${name}" lack an index of its running build, so some statements may be slow`,
        evidence: [`a migration of another build has removed or changed ${listed(indexes)}`],
        nextStep:
          'Deploy the build that has that migration, or add a migration that creates the index with IF NOT EXISTS.',
      }),
    ),
  ];
}

/** The stopped replicas and the lost quorum of an absent machine need no findings of their own. */
export function withoutAbsentPartitions(facts: Facts): Facts {
  const { map, absent = [] } = facts.machines ?? {};
  if (map === undefined || absent.length === 0) return facts;
  const kept = [...facts.partitions].filter(
    ([id]) => !absent.includes(machineField(map, id).machine ?? ''),
  );
  return { ...facts, partitions: new Map(kept) };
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
