// What findings and overviews say about the versions of typed machines.

import type { PartitionId } from '../../../ports/wal.ts';
import type { Finding, MachineVersions, VersionObstacle } from '../../shared/index.ts';
import type { Facts } from './facts.ts';
import { about } from './partition-rules.ts';

/** These obstacles end by themselves in a deployment, or are the operator's choice. */
const expected: ReadonlySet<VersionObstacle['reason']> = new Set([
  'olderCode',
  'holdVersions',
  'holdGeneration',
  'earlierRelease',
  'unanswered',
]);

export function versionFindings({ versions = [] }: Facts): Finding[] {
  return versions.filter(({ heldBackBy }) => heldBackBy.length > 0).map(heldBackFinding);
}

function heldBackFinding({ machine, nodes, versions, heldBackBy }: MachineVersions): Finding {
  const newest = Math.max(...nodes.map(({ newestVersion }) => newestVersion));
  const behind = versions.filter(({ version }) => version < newest);
  return {
    cause: 'version-held-back',
    severity: heldBackBy.every(({ reason }) => expected.has(reason)) ? 'info' : 'warning',
    ...about(behind.flatMap(({ partitionIds }) => partitionIds)),
    summary: `the machine "${machine}" cannot switch to version ${newest} yet, so the calls that need it are refused`,
    evidence: heldBackBy.map(({ message }) => message),
    nextStep: heldBackBy.some(({ reason }) => reason === 'migration')
      ? 'Correct the data with the commands of the present version, or correct `migrate`. The log event migration-failed has the stack. The trial is repeated by itself.'
      : 'The partitions switch by themselves once none of this is left.',
  };
}

/** The version of each partition that is known to have one. */
export function versionsById({ versions: machines = [] }: Facts): Map<PartitionId, number> {
  const groups = machines.flatMap(({ versions }) => versions.filter(({ version }) => version > 0));
  return new Map(
    groups.flatMap(({ version, partitionIds }) => partitionIds.map((id) => [id, version])),
  );
}
