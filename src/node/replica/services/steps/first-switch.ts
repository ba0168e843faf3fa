// Decides when the first partition of a machine may switch to a later version, which migrates its
// state. That switch rules out a return to the earlier code for the whole machine, so it waits
// until the migration has passed its dry run on all of the machine's partitions. The machines of a
// node are deployed and rolled back together, so it also waits until the others can switch. These
// rules are pure, like those of `service-versions/switch-plan.ts`.
//
// The input is a survey: what each member has reported (its `facts`) about its code and its replica
// of each partition. `planSwitch` sums that up for one partition: `plan.version` is the latest
// version that a replica has reached, or 0 for none, and `plan.newestVersion` is the newest that
// any node has the code of.

import type { NodeId } from '../../../../ports/transport.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import type { VersionObstacle } from '../../../shared/index.ts';
import { failedDryRun, planSwitch, type Survey } from '../../service-versions/switch-plan.ts';

/** What the members report about the versions of all partitions of one machine. */
export interface MachineSurvey extends Survey {
  readonly partitionIds: readonly PartitionId[];
  /** Those that take part in a split or merge. */
  readonly changingIds: readonly PartitionId[];
  /** Whether there may be further partitions by now. */
  readonly isOutdated: boolean;
  /** The other machines that may have a switch ahead. The survey covers their partitions too. */
  readonly others: readonly MachinePartitions[];
}

export interface MachinePartitions {
  readonly name: string;
  readonly partitionIds: readonly PartitionId[];
}

export interface DueDryRun {
  readonly partitionId: PartitionId;
  readonly nodeId: NodeId;
  readonly version: number;
  /** Whether the last dry run there has failed. */
  readonly hasFailed: boolean;
}

export interface FirstSwitch {
  readonly isAllowed: boolean;
  readonly dueDryRuns: readonly DueDryRun[];
  /** The failed dry runs, and the members without which a partition cannot be tried. */
  readonly obstacles: readonly VersionObstacle[];
}

const allowed: FirstSwitch = { isAllowed: true, dueDryRuns: [], obstacles: [] };

/** What must happen before any partition of a machine may have `version`. */
export function planFirstSwitch(survey: MachineSurvey, version: number): FirstSwitch {
  // If some partition has the version already, this switch is not the first.
  if (survey.partitionIds.some((id) => planSwitch(survey, id).version >= version)) return allowed;
  const plans = [
    planDryRuns(survey, version),
    ...survey.others.map((other) => planOtherMachine(survey, other)),
  ];
  return {
    isAllowed: plans.every(({ isAllowed }) => isAllowed),
    dueDryRuns: plans.flatMap(({ dueDryRuns }) => dueDryRuns),
    obstacles: plans.flatMap(({ obstacles }) => obstacles),
  };
}

/**
 * What another machine needs before its own first switch. It holds nothing up once it has begun to
 * switch, or if `holdVersions` says that it is to stay behind.
 */
export function planOtherMachine(
  survey: Omit<MachineSurvey, 'partitionIds' | 'others'>,
  { name, partitionIds }: MachinePartitions,
): FirstSwitch {
  const plans = partitionIds.map((id) => planSwitch(survey, id));
  const highest = (field: 'version' | 'nextVersion' | 'newestVersion'): number =>
    plans.reduce((most, plan) => Math.max(most, plan[field]), 0);
  const [version, newestVersion] = [highest('version'), highest('newestVersion')];
  const isHeld = survey.members.some(({ facts }) =>
    partitionIds.some((id) => (facts?.get(id)?.heldVersion ?? Infinity) < newestVersion),
  );
  if (isHeld || version === newestVersion) return allowed;
  const blocking = plans.flatMap(({ obstacles }) => obstacles);
  const plan =
    version > 0 && highest('nextVersion') > version
      ? planDryRuns({ ...survey, partitionIds }, highest('nextVersion'))
      : { isAllowed: blocking.length === 0, dueDryRuns: [], obstacles: blocking };
  const obstacles = plan.obstacles.map(({ nodeId, reason, message }) => ({
    nodeId,
    reason: reason === 'migration' ? ('otherService' as const) : reason,
    message: `it switches only together with "${name}", where ${message}`,
  }));
  return { ...plan, obstacles };
}

/**
 * The dry runs that a machine needs before its first switch to `version`. A replica that is down
 * holds back only the switch of its own partition, provided that another replica can make the dry
 * run.
 */
function planDryRuns(survey: Omit<MachineSurvey, 'others'>, version: number): FirstSwitch {
  const dueDryRuns: DueDryRun[] = [];
  const obstacles: VersionObstacle[] = [];
  let isSurveyComplete = !survey.isOutdated;
  const plans = survey.partitionIds.map((id) => [id, planSwitch(survey, id)] as const);
  const highestVersion = plans.reduce((most, [, plan]) => Math.max(most, plan.version), 0);
  for (const [partitionId, plan] of plans) {
    // With builds (bundled code), a rollback is a switch to a new version too. A partition that has
    // missed the last switch is left out, so that it does not keep the others from a rollback. Only
    // a service with builds has an `offer`.
    const hasBuilds = survey.members.some(({ facts }) => facts?.get(partitionId)?.offer);
    if (hasBuilds && plan.version > 0 && plan.version < highestVersion) continue;
    // The option `stateMachine` may give each partition another definition, so this one may not
    // have `version` at all.
    if (plan.newestVersion > 0 && plan.newestVersion < version) continue;
    const replicasWithCode = survey.members.flatMap(({ nodeId, facts }) => {
      const { replica, newestVersion = 0 } = facts?.get(partitionId) ?? {};
      return replica !== undefined && newestVersion >= version ? { nodeId, ...replica } : [];
    });
    if (replicasWithCode.length === 0) {
      if (plan.newestVersion === 0) continue;
      isSurveyComplete = false;
      obstacles.push(...plan.obstacles);
    } else if (plan.version === 0) {
      // A partition without a version is empty, unless a split is about to fill it.
      isSurveyComplete &&= !survey.changingIds.includes(partitionId);
      continue;
    }
    for (const { nodeId, triedVersion, failure } of replicasWithCode) {
      if (triedVersion === version && failure === undefined) continue;
      const hasFailed = triedVersion === version && failure !== undefined;
      dueDryRuns.push({ partitionId, nodeId, version, hasFailed });
      if (hasFailed) obstacles.push(failedDryRun({ partitionId, nodeId, version }, failure));
    }
  }
  return { isAllowed: isSurveyComplete && dueDryRuns.length === 0, dueDryRuns, obstacles };
}

/**
 * The latest version that a new partition may begin with. While the other partitions wait for their
 * first switch to `version`, it is their version, or the oldest whose code every member still has
 * if that is later.
 */
export function versionToBegin(survey: MachineSurvey, version: number): number {
  const highestVersion = survey.partitionIds
    .map((partitionId) => planSwitch(survey, partitionId))
    .reduce((most, plan) => Math.max(most, plan.newestVersion < version ? 0 : plan.version), 0);
  const oldest = survey.members.flatMap(({ facts }) =>
    survey.partitionIds.map((partitionId) => facts?.get(partitionId)?.oldestVersion ?? 0),
  );
  const earliest = oldest.reduce((most, each) => Math.max(most, each), highestVersion);
  return highestVersion === 0 ? version : Math.min(version, earliest);
}
