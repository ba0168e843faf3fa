// Reports the versions of the typed state machines in the whole cluster, for `upgradeStatus`,
// `explain` and `overview`: which versions each member has the code of, which version each
// partition runs, and what blocks its switch (migration) to a later one. A `Survey` holds the
// members' answers (`facts`). A build is the bundled code of a version, and a trial is the dry run
// of a migration that each replica makes before the switch.

import { invalidArgument } from '../../../base/errors.ts';
import { shownJson } from '../../../base/shown-json.ts';
import { listed } from '../../../base/wording.ts';
import { historyOf } from '../../../cluster/builds.ts';
import { partitionBusy } from '../../../cluster/map-commands.ts';
import { machineField, spaceOf } from '../../../cluster/partition-map.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import {
  buildProblemOf,
  comesWithRelease,
  machineNameOf,
  machinesBehind,
  planOtherMachine,
  planSwitch,
  runningMigrations,
  type Survey,
  surveyVersions,
} from '../../replica/index.ts';
import type {
  MachineVersions,
  RunningMigration,
  VersionObstacle,
  WaitLimits,
} from '../../shared/index.ts';
import { nowMs, spaceOfName } from '../../shared/index.ts';
import type { Api } from '../state/context.ts';

/** Obstacles that are listed for one machine. A failed migration gives one for each partition. */
const obstaclesMax = 32;
/** No call needs a later version of a built-in machine, so what blocks one is no trouble. */
const calledVersionMax = 3;

/**
 * Reports the machines that this node has. One that is a plain `apply` function (`isPlain`) is left
 * out if it has no later version, or only one to which a partition switches when a call needs it
 * (`isOnDemand`).
 *
 * @param partitionId undefined: all partitions
 * @param limits the caller's; the members get half of the remaining time
 */
export async function machineVersions(
  api: Api,
  partitionId?: PartitionId,
  limits?: WaitLimits,
): Promise<MachineVersions[]> {
  const { replicas, node } = api;
  const { map } = api.cluster;
  const typedPartitions = [...replicas.partitions.values()].filter(
    ({ id, versionState }) => versionState && map.entries.has(id) && (partitionId ?? id) === id,
  );
  if (typedPartitions.length === 0 || node.state !== 'running') return [];
  const memberFacts = await surveyVersions(
    replicas,
    typedPartitions.map(({ id }) => id),
    limits && { ...limits, deadlineMs: (nowMs(replicas) + limits.deadlineMs) / 2 },
  );
  const byName = Map.groupBy(
    typedPartitions,
    (each) => machineField(map, each.id).machine ?? machineNameOf(replicas, each),
  );
  const running = runningMigrations(replicas);
  const whole = { ...memberFacts, changingIds: [], isOutdated: false };
  const behind = machinesBehind(replicas).map((each) => ({
    ...each,
    ...planOtherMachine(whole, each),
  }));
  return [...byName].flatMap(([machine, partitions]) => {
    const ids = partitions.map(({ id }) => id).sort((a, b) => a - b);
    const progress = progressOf(memberFacts, ids, running);
    const isBuiltIn = partitions.every(({ versionState }) => versionState?.facts.isBuiltIn);
    const ofOthers = behind.flatMap(({ partitionIds, obstacles }) =>
      partitions.some(comesWithRelease) || partitionIds.includes(ids[0] ?? 0) ? [] : obstacles,
    );
    const ofCluster = versionsOf(memberFacts, { machine, ids, ofOthers, isBuiltIn });
    const status = api.continuousBackup?.withNeeds(ofCluster) ?? ofCluster;
    const builds = buildsOf(api, ids[0] ?? 0, status);
    const versions = { ...status, ...(builds && { builds }), ...(progress && { progress }) };
    const isPlain = partitions.every(({ versionState }) => versionState?.facts.isPlain);
    const isOnDemand = partitions.every(({ versionState }) => versionState?.facts.isOnDemand);
    const hasNoSwitchAhead = isOnDemand || versions.nodes.every((each) => each.newestVersion === 1);
    if (isPlain && hasNoSwitchAhead) return [];
    return isBuiltIn ? { ...versions, isBuiltIn } : versions;
  });
}

/**
 * As `machineVersions`, for one service of the application. @throws INVALID_ARGUMENT,
 * PARTITION_BUSY
 */
export async function serviceVersions(
  api: Api,
  machine: string,
  limits: WaitLimits,
): Promise<MachineVersions> {
  const all = await machineVersions(api, undefined, limits);
  const services = all.filter(({ isBuiltIn }) => !isBuiltIn);
  const service = services.find((each) => each.machine === machine);
  if (service !== undefined) return service;
  const { settings, cluster, node } = api;
  const isPlaced = spaceOfName(settings, cluster.map, machine) !== undefined;
  if (settings.machines.has(machine) && (node.state !== 'running' || !isPlaced))
    throw partitionBusy(0, `this node does not serve "${machine}" yet`);
  const names = listed(services.map((each) => each.machine)) || 'none';
  const reason = `this node has no service ${shownJson(machine, 64)}; it has ${names}`;
  throw invalidArgument('service', reason);
}

/** The build of each version that a restart of a replica, or a restore, may still need. */
function buildsOf(
  { cluster: { map } }: Api,
  partitionId: PartitionId,
  { neededVersion = 0, backupNeededVersion = neededVersion }: MachineVersions,
): MachineVersions['builds'] {
  const oldestNeededVersion = Math.min(neededVersion, backupNeededVersion);
  return historyOf(map.builds, spaceOf(map, partitionId) ?? 0)?.versions.flatMap(
    ({ number, build }) => (number >= oldestNeededVersion ? { version: number, build } : []),
  );
}

/** How many replicas must make a dry run, how many have passed it, and which migrations run. */
function progressOf(
  memberFacts: Survey,
  ids: readonly PartitionId[],
  allMigrations: readonly RunningMigration[],
): MachineVersions['progress'] {
  const running = allMigrations.filter(({ partitionId }) => ids.includes(partitionId));
  let [trialCount, passedCount] = [0, 0];
  for (const partitionId of ids) {
    const { version, newestVersion } = planSwitch(memberFacts, partitionId);
    if (version === 0 || version === newestVersion) continue;
    const replicas = memberFacts.members.flatMap(
      ({ facts }) => facts?.get(partitionId)?.replica ?? [],
    );
    trialCount += Math.max(0, ...replicas.map(({ replicaIds }) => replicaIds.length));
    passedCount += replicas.filter(
      (each) => each.triedVersion > version && each.failure === undefined,
    ).length;
  }
  return running.length + passedCount > 0 ? { trialCount, passedCount, running } : undefined;
}

/** @param ofOthers what blocks the machines that are to switch with this one */
function versionsOf(
  memberFacts: Survey,
  {
    machine,
    ids,
    ofOthers,
    isBuiltIn,
  }: {
    readonly machine: string;
    readonly ids: readonly PartitionId[];
    readonly ofOthers: readonly VersionObstacle[];
    readonly isBuiltIn: boolean;
  },
): MachineVersions {
  // `planSwitch` gives a partition's present version, and the obstacles to its switch.
  const plans = ids.map((partitionId) => ({
    partitionId,
    ...planSwitch(memberFacts, partitionId, isBuiltIn ? calledVersionMax : Infinity),
  }));
  const highestVersion = plans.reduce((most, { version }) => Math.max(most, version), 0);
  const isFirstSwitchDue =
    highestVersion > 0 && plans.some(({ nextVersion }) => nextVersion > highestVersion);
  const all = [...plans.flatMap((plan) => plan.obstacles), ...(isFirstSwitchDue ? ofOthers : [])];
  const obstacles = new Map(all.map((each) => [each.message, each]));
  const isFailure = ({ reason }: VersionObstacle): number => Number(reason === 'migration');
  const neededVersions = memberFacts.members.flatMap(({ facts }) =>
    ids.flatMap((id) => facts?.get(id)?.neededVersion || []),
  );
  const isComplete = memberFacts.members.every(({ facts }) => ids.every((id) => facts?.has(id)));
  return {
    machine,
    nodes: memberFacts.members.flatMap(({ nodeId, facts }) => {
      const codeFacts = facts?.get(ids.find((id) => facts.get(id)?.newestVersion) ?? 0);
      if (codeFacts === undefined) return [];
      const { oldestVersion, newestVersion, heldVersion, offer } = codeFacts;
      const problem = buildProblemOf(offer);
      return {
        nodeId,
        oldestVersion,
        newestVersion,
        heldVersion,
        ...(offer && { build: offer.build }),
        ...(problem && { problem }),
      };
    }),
    versions: [...Map.groupBy(plans, ({ version }) => version)]
      .map(([version, all]) => ({ version, partitionIds: all.map((plan) => plan.partitionId) }))
      .sort((one, other) => one.version - other.version),
    heldBackBy: [...obstacles.values()]
      .sort((a, b) => isFailure(b) - isFailure(a))
      .slice(0, obstaclesMax),
    neededVersion:
      isComplete && neededVersions.length > 0
        ? neededVersions.reduce((a, b) => Math.min(a, b))
        : undefined,
  };
}
