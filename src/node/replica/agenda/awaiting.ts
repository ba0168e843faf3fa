// Lets a caller wait for the switch that its call needs, unless something blocks that switch.

import { KommanderError } from '../../../base/errors.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { poll } from '../../peers/index.ts';
import type { VersionObstacle, WaitLimits, WaitOptions } from '../../shared/index.ts';
import { limitsOf, nowMs, waited } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import { sharedSurvey } from './survey.ts';
import { planSwitch, type Survey } from './switch-plan.ts';

/** A call that the version of its partition does not take. */
export interface EarlyCall {
  readonly partitionId: PartitionId;
  readonly version: number;
  readonly command: string;
}

/**
 * Resolves once the partition has left the version, or the map.
 * @throws MACHINE_VERSION, ABORTED, NODE_CLOSED
 */
export async function awaitSwitch(
  replicas: Replicas,
  call: EarlyCall,
  options: WaitOptions,
): Promise<void> {
  const { partitionId, version } = call;
  const limits = limitsOf(replicas, options);
  // A node that has just been restarted may not be connected to this one yet.
  const patientUntilMs = nowMs(replicas) + replicas.settings.electionMs;
  let obstacles: readonly VersionObstacle[] = [];
  const isSwitched = await poll(replicas.peers, limits, async () => {
    if (!replicas.cluster.map.entries.has(partitionId)) return true;
    const found = await withinLimits(replicas, limits, sharedSurvey(replicas, partitionId));
    const plan = found && planSwitch(found, partitionId);
    if (plan === undefined || plan.version > version) return plan !== undefined;
    const isOpen = plan.nextVersion > version;
    obstacles = plan.obstacles.filter(({ reason }) => !isOpen || reason === 'migration');
    const isBlocked = obstacles.some(
      ({ reason }) =>
        reason !== 'unanswered' && (reason !== 'down' || nowMs(replicas) >= patientUntilMs),
    );
    if (isBlocked) throw versionRefusal(call, obstacles);
    return false;
  });
  if (isSwitched === undefined) throw versionRefusal(call, obstacles);
}

/** Resolves with undefined at the deadline. @throws ABORTED */
function withinLimits(
  replicas: Replicas,
  limits: WaitLimits,
  surveying: Promise<Survey>,
): Promise<Survey | undefined> {
  return waited(limits, (wait) => {
    const restMs = Math.max(0, limits.deadlineMs - nowMs(replicas));
    const timer = replicas.settings.clock.setTimer(restMs, () => wait.succeed(undefined));
    surveying
      .finally(() => timer.cancel())
      .then(
        (found) => wait.succeed(found),
        (error: unknown) => wait.fail(error as Error),
      );
  });
}

/** The obstacles that a message names. */
const namedMax = 3;

function versionRefusal(call: EarlyCall, obstacles: readonly VersionObstacle[]): KommanderError {
  const { partitionId, version, command } = call;
  const why =
    obstacles.length === 0
      ? 'The switch to the next version is under way; try again'
      : `It cannot switch yet: ${obstacles
          .slice(0, namedMax)
          .map(({ message }) => message)
          .join('. ')}`;
  return new KommanderError(
    `partition ${partitionId} runs version ${version} of its machine, which does not take this call of ${command}; nothing was changed. ${why}`,
    { code: 'MACHINE_VERSION', details: { command, partitionId, version } },
  );
}
