// During a deployment, a call may need a later version of its service than its partition runs. This
// file lets the caller wait until the partition has switched to that version, and fails the call
// early if something blocks the switch.
//
// The wait polls. Each round surveys the members' versions (`survey.ts`), and `planSwitch` turns
// the answers into a plan: the partition's `version` (0 if it has none yet), the `nextVersion` that
// all members can run, and the `obstacles`, such as a member that is down or a failed dry run of
// the migration.

import { KommanderError } from '../../../../base/errors.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import { poll } from '../../../peers/index.ts';
import type { VersionObstacle, WaitLimits, WaitOptions } from '../../../shared/index.ts';
import { limitsIn, limitsOf, nowMs, waited } from '../../../shared/index.ts';
import { refusedByCopy } from '../../proposals/errors.ts';
import { planSwitch, type SwitchPlan } from '../../service-versions/switch-plan.ts';
import type { Replicas } from '../../state/context.ts';
import { demandVersion, gateRefusal, isGated } from './demands.ts';
import { planFirstSwitch } from './first-switch.ts';
import { isDryRunLong } from './running-migrations.ts';
import { sharedMachineSurvey, sharedSurvey, surveyVersions } from './survey.ts';

/** A call that the version of its partition does not support yet. */
export interface EarlyCall {
  readonly partitionId: PartitionId;
  readonly version: number;
  readonly command: string;
  /** The call can run in that version too, and does so if the switch is blocked. */
  readonly isOptional?: boolean;
}

/**
 * Resolves once the partition has left the version, or the map.
 * @throws MACHINE_VERSION, UPGRADE_NEEDED, READ_ONLY, ABORTED, NODE_CLOSED
 */
export async function awaitSwitch(
  replicas: Replicas,
  call: EarlyCall,
  options: WaitOptions,
): Promise<void> {
  const { partitionId, version } = call;
  if (version > 0 && replicas.cluster.genesis.isReadOnly) {
    if (call.isOptional) return;
    throw refusedByCopy(
      partitionId,
      `stays in version ${version}, which does not take this call of ${call.command}`,
    );
  }
  if (call.isOptional) return awaitUnblocked(replicas, call);
  const limits = limitsOf(replicas, options);
  // A node that has just been restarted may not be connected to this one yet.
  const graceUntilMs = nowMs(replicas) + replicas.settings.electionMs;
  const demand = { partitionId, version: version + 1 };
  let obstacles: readonly VersionObstacle[] = [];
  const isSwitched = await poll(replicas.peers, limits, async () => {
    if (!replicas.cluster.map.entries.has(partitionId)) return true;
    // A built-in machine switches to its later versions only while a caller keeps demanding that.
    if (isGated(replicas, demand)) demandVersion(replicas, demand);
    const surveyResult = await withinLimits(replicas, limits, sharedSurvey(replicas, partitionId));
    // What blocks a still later version of a built-in machine does not concern this call.
    const isBuiltIn = replicas.partitions.get(partitionId)?.versionState?.facts.isBuiltIn;
    const wantedVersion = isBuiltIn ? demand.version : Infinity;
    const plan = surveyResult && planSwitch(surveyResult, partitionId, wantedVersion);
    if (plan === undefined || plan.version > version) return plan !== undefined;
    obstacles =
      plan.nextVersion > version
        ? await obstaclesInDryRun(replicas, { partitionId, plan }, limits)
        : plan.obstacles;
    // Keep waiting for a member that merely has not answered, or is down within the grace period.
    const isBlocked = obstacles.some(
      ({ reason }) =>
        reason !== 'unanswered' && (reason !== 'down' || nowMs(replicas) >= graceUntilMs),
    );
    if (isBlocked)
      throw isGated(replicas, demand)
        ? gateRefusal(demand, obstacles)
        : versionRefusal(call, obstacles);
    return false;
  });
  if (isSwitched === undefined) throw versionRefusal(call, obstacles);
}

/** Election timeouts after which a switch that has not come counts as blocked. */
const optionalElectionsMax = 5;

/**
 * For a call that can also run in the present version: resolves once the partition has left that
 * version, or something blocks the switch. Writes wait for this, so a member that is silent for a
 * quarter of an election timeout already counts as an obstacle, and so does a long dry run.
 *
 * @throws NODE_CLOSED
 */
async function awaitUnblocked(replicas: Replicas, call: EarlyCall): Promise<void> {
  const { partitionId, version } = call;
  const { electionMs, nodeId: ownId } = replicas.settings;
  const limits = limitsIn(replicas, optionalElectionsMax * electionMs);
  let graceUntilMs: number | undefined;
  await poll(replicas.peers, limits, async () => {
    if (!replicas.cluster.map.entries.has(partitionId)) return true;
    const ownFacts = replicas.partitions.get(partitionId)?.versionState?.facts;
    if (ownFacts !== undefined && ownFacts.version > version) return true;
    if (isDryRunLong(replicas)) return true;
    const deadlineMs = nowMs(replicas) + electionMs / 4;
    const surveyResult = await surveyVersions(replicas, [partitionId], { deadlineMs });
    const plan = planSwitch(surveyResult, partitionId);
    if (plan.version > version) return true;
    const canSwitch = plan.version > 0 && plan.nextVersion > plan.version;
    const obstacles = canSwitch
      ? await obstaclesInDryRun(replicas, { partitionId, plan }, { deadlineMs, signal: undefined })
      : plan.obstacles;
    if (obstacles.some(({ reason }) => reason !== 'down' && reason !== 'unanswered')) return true;
    const isSilent = obstacles.some(({ nodeId }) => nodeId !== ownId);
    graceUntilMs = isSilent ? (graceUntilMs ?? deadlineMs) : undefined;
    return nowMs(replicas) >= (graceUntilMs ?? Infinity);
  });
}

/** What blocks a switch that the members can run: a dry run, here or in another partition. */
async function obstaclesInDryRun(
  replicas: Replicas,
  { partitionId, plan }: { readonly partitionId: PartitionId; readonly plan: SwitchPlan },
  limits: WaitLimits,
): Promise<readonly VersionObstacle[]> {
  const ownObstacles = plan.obstacles.filter(({ reason }) => reason === 'migration');
  const partition = replicas.partitions.get(partitionId);
  if (ownObstacles.length > 0 || plan.version === 0 || partition === undefined) return ownObstacles;
  if (partition.versionState?.facts.isBuiltIn) return ownObstacles;
  const surveyResult = await withinLimits(
    replicas,
    limits,
    sharedMachineSurvey(replicas, partition),
  );
  return surveyResult === undefined
    ? []
    : planFirstSwitch(surveyResult, plan.nextVersion).obstacles;
}

/** Resolves with undefined at the deadline. @throws ABORTED */
function withinLimits<Found>(
  replicas: Replicas,
  limits: WaitLimits,
  surveying: Promise<Found>,
): Promise<Found | undefined> {
  return waited(limits, (wait) => {
    const restMs = Math.max(0, limits.deadlineMs - nowMs(replicas));
    const timer = replicas.settings.clock.setTimer(restMs, () => wait.succeed(undefined));
    surveying
      .finally(() => timer.cancel())
      .then(
        (surveyResult) => wait.succeed(surveyResult),
        (error: unknown) => wait.fail(error as Error),
      );
  });
}

/** The obstacles that a message names. */
const namedMax = 3;

export function versionRefusal(
  call: EarlyCall,
  obstacles: readonly VersionObstacle[],
): KommanderError {
  const { partitionId, version, command } = call;
  const reason = obstacles[0]?.reason;
  const why =
    reason === undefined
      ? 'The switch to the next version is under way; try again'
      : `It cannot switch yet: ${obstacles
          .slice(0, namedMax)
          .map(({ message }) => message)
          .join('. ')}`;
  return new KommanderError(
    `partition ${partitionId} runs version ${version} of its machine, which does not take this call of ${command}; nothing was changed. ${why}`,
    {
      code: 'MACHINE_VERSION',
      details: { command, partitionId, version, ...(reason && { reason }) },
    },
  );
}
