// Makes the findings (the problems that `kommander explain` shows) about upgrades of services: a
// node cannot serve with its build (its bundle of the service's code), or obstacles keep partitions
// from switching (migrating) to the newest version.

import type { PartitionId } from '../../../ports/wal.ts';
import type { Finding, MachineVersions, VersionObstacle } from '../../shared/index.ts';
import type { Facts } from './facts.ts';
import { partitionFields } from './partition-rules.ts';

/** These obstacles end by themselves in a deployment, or are the administrator's choice. */
const expectedObstacles: ReadonlySet<VersionObstacle['reason']> = new Set([
  'olderCode',
  'holdVersions',
  'unanswered',
]);

export function versionFindings({ versions = [] }: Facts): Finding[] {
  return [
    ...versions.flatMap(refusedFindings),
    ...versions.filter(({ heldBackBy }) => heldBackBy.length > 0).map(heldBackFinding),
  ];
}

function refusedFindings({ machine, nodes, versions }: MachineVersions): Finding[] {
  return nodes
    .filter(({ problem }) => problem !== undefined)
    .map(({ nodeId, build, problem }) => ({
      cause: 'build-refused',
      severity: 'critical',
      nodeId,
      ...partitionFields(versions.flatMap(({ partitionIds }) => partitionIds)),
      summary: `node ${nodeId} is not ready, because it cannot serve "${machine}" with its build ${build}`,
      evidence: [`it ${problem}`],
      nextStep: `Stop the deployment. Correct what the evidence names, or start ${nodeId} with the build that the cluster runs, which \`kommander upgrade status\` shows.`,
    }));
}

function heldBackFinding(status: MachineVersions): Finding {
  const { machine, nodes, versions, heldBackBy } = status;
  const newest = Math.max(...nodes.map(({ newestVersion }) => newestVersion));
  const behind = versions.filter(({ version }) => version < newest);
  const { build } = nodes.find((each) => each.newestVersion === newest && each.build) ?? {};
  const target = build === undefined ? `version ${newest}` : `build ${build}`;
  return {
    cause: 'version-held-back',
    severity: heldBackBy.every(({ reason }) => expectedObstacles.has(reason)) ? 'info' : 'warning',
    ...partitionFields(behind.flatMap(({ partitionIds }) => partitionIds)),
    summary: `the machine "${machine}" cannot switch to ${target} yet, so the calls that need it are refused`,
    evidence: heldBackBy.map(({ message }) => message),
    nextStep: build === undefined ? adviceForManualVersions(heldBackBy) : adviceForBuilds(status),
  };
}

const automaticSwitchText = 'The partitions switch by themselves once none of this is left.';

const otherServiceAdvice =
  'See the finding about the other service. To switch without it, name that service in the option holdVersions.';

function adviceForManualVersions(obstacles: readonly VersionObstacle[]): string {
  if (obstacles.every(({ reason }) => reason === 'otherService')) return otherServiceAdvice;
  return obstacles.some(({ reason }) => reason === 'migration')
    ? 'Correct the data with the commands of the present version, or correct `migrate`. The log event migration-failed has the stack. The dry run is repeated automatically.'
    : automaticSwitchText;
}

function adviceForBuilds({ machine, nodes, heldBackBy }: MachineVersions): string {
  const steps = heldBackBy.flatMap((obstacle) => {
    const { problem } = nodes.find(({ nodeId }) => nodeId === obstacle.nodeId) ?? {};
    return problem === undefined
      ? (adviceFor(machine, obstacle) ?? [])
      : 'See the finding build-refused.';
  });
  return [...new Set(steps), automaticSwitchText].join(' ');
}

/** Undefined where the obstacle's own message says all. */
function adviceFor(machine: string, { nodeId, reason }: VersionObstacle): string | undefined {
  if (reason === 'olderCode' || reason === 'otherCode')
    return 'Deploy one build on all nodes: the new one, or the running one again.';
  if (reason === 'noPrevious')
    return 'Add the lacking build to the image with `kommander freeze FILE --keep BUILD`.';
  if (reason === 'down')
    return `Start ${nodeId}, or remove it with \`kommander members remove ${nodeId}\`.`;
  if (reason === 'otherService') return otherServiceAdvice;
  if (reason !== 'migration') return undefined;
  return [
    `If a migration fails, correct the data, in SQLite with \`kommander sql ${machine}\` and \`--write\`; the dry run is repeated by itself, and the log event migration-failed has the stack.`,
    'If the migration is wrong, or its switch was skipped, correct it, and deploy it after `kommander freeze FILE --replace MIGRATION`.',
    `If a timer is in the way, deploy a build that can fire it, or run \`kommander upgrade cancel-timers ${machine} COMMAND\`.`,
  ].join(' ');
}

/** The version of each partition that is known to have one. */
export function versionsById({ versions: machines = [] }: Facts): Map<PartitionId, number> {
  const groups = machines.flatMap(({ versions }) => versions.filter(({ version }) => version > 0));
  return new Map(
    groups.flatMap(({ version, partitionIds }) => partitionIds.map((id) => [id, version])),
  );
}
