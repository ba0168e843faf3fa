// Refuses a node a replica or a vote if it lacks the partition's code: the machine, or its version.
// That replica would be stopped and never catch up, so the change would stay half made. A node that
// does not answer is not refused, because a change may wait for its return.

import type { Site } from '../../../cluster/hosts.ts';
import {
  type MemberStep,
  membersRefused,
  type PartitionMembers,
} from '../../../cluster/member-plan.ts';
import { logSpace, machineField, spaceOf } from '../../../cluster/partition-map.ts';
import { hasLabels } from '../../../cluster/placement.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { tryCallPeer } from '../../peers/index.ts';
import { checkGainedVersions, type Gain, imagesTopic } from '../../replica/index.ts';
import { nowMs } from '../../shared/index.ts';
import { type Operation, roundTripLimits } from '../operation.ts';
import {
  type GivenMachines,
  namesLackedBy,
  servesUnnamed,
  tryAskMachines,
} from '../partitions/machine-calls.ts';

/** The nodes to which these steps give a replica or a vote. */
export function gainOf(
  { partitionId, voters, learners }: PartitionMembers,
  steps: readonly MemberStep[],
): Gain {
  const nodeIds = steps.flatMap((step) => [
    ...step.voters.filter((nodeId) => !voters.includes(nodeId)),
    ...step.learners.filter((nodeId) => !voters.includes(nodeId) && !learners.includes(nodeId)),
  ]);
  return { partitionId, nodeIds: [...new Set(nodeIds)] };
}

/** The checks of one operation. */
export class CodeCheck {
  readonly #operation: Operation;
  /** An answer serves all partitions, but only for an election timeout: its node may restart. */
  readonly #answers = new Map<
    NodeId,
    { readonly endMs: number; readonly given: Promise<GivenMachines | undefined> }
  >();

  constructor(operation: Operation) {
    this.#operation = operation;
  }

  /** @throws MEMBERSHIP_REFUSED, ABORTED */
  async checkAll(gains: readonly Gain[]): Promise<void> {
    await this.checkMachines(gains);
    await checkGainedVersions(this.#operation.control.replicas, gains);
  }

  /** As `checkAll`, without the versions, for which all members are asked. */
  async checkMachines(gains: readonly Gain[]): Promise<void> {
    const { cluster } = this.#operation.control;
    const needs = gains.filter(
      ({ partitionId }) => partitionId !== 0 && spaceOf(cluster.map, partitionId) !== logSpace,
    );
    const nodeIds = [...new Set(needs.flatMap((each) => each.nodeIds))];
    const answers = await Promise.all(nodeIds.map((nodeId) => this.#ask(nodeId)));
    const { map } = cluster;
    for (const [at, nodeId] of nodeIds.entries()) {
      const given = answers[at];
      if (given === undefined) continue;
      const lackedNames = namesLackedBy(given, map);
      for (const { partitionId } of needs.filter((each) => each.nodeIds.includes(nodeId))) {
        const { machine } = machineField(map, partitionId);
        if (machine === undefined ? !servesUnnamed(given) : lackedNames.includes(machine))
          throw membersRefused(partitionId, lackReason(nodeId, machine));
      }
    }
  }

  /**
   * With a replication factor, a new voter of the cluster gets its replicas only later. It must
   * have the machines of all these partitions that its labels allow it to hold, except those that
   * it is meant to lack (`absentMachines`).
   */
  async checkFutureVoter(
    site: Pick<Site, 'nodeId' | 'labels'>,
    ids: readonly PartitionId[],
  ): Promise<void> {
    const { nodeId } = site;
    const { control } = this.#operation;
    const { map } = control.cluster;
    const given = await this.#ask(nodeId);
    if (given === undefined) return;
    const limits = roundTripLimits(this.#operation);
    const call = { topic: imagesTopic, request: undefined, limits };
    const lacksNames = namesLackedBy(given, map).length > 0;
    const told = lacksNames ? await tryCallPeer(control.peers, nodeId, call) : undefined;
    const isExpected = (id: PartitionId): boolean =>
      hasLabels(site, map.entries.get(id)?.placement.labels ?? []) &&
      !told?.absentNames.includes(machineField(map, id).machine ?? '');
    await this.checkMachines(
      ids.filter(isExpected).map((partitionId) => ({ partitionId, nodeIds: [nodeId] })),
    );
  }

  #ask(nodeId: NodeId): Promise<GivenMachines | undefined> {
    const { control } = this.#operation;
    const last = this.#answers.get(nodeId);
    if (last !== undefined && nowMs(control) < last.endMs) return last.given;
    const given = tryAskMachines(this.#operation, nodeId).then((answer) => {
      this.#answers.set(nodeId, { endMs: nowMs(control) + control.settings.electionMs, given });
      return answer;
    });
    this.#answers.set(nodeId, { endMs: Infinity, given });
    return given;
  }
}

/** @param machine undefined for that of the option `stateMachine` */
export function lackReason(nodeId: NodeId, machine: string | undefined): string {
  return machine === undefined
    ? `"${nodeId}" runs services, and lacks the option stateMachine that this partition needs; start it with the same modules and options as the other nodes`
    : `"${nodeId}" lacks the service "${machine}"; start it with the same modules, or option machines, as the other nodes`;
}
