// Checks the versions of a service before a membership change or merge, which could otherwise stop
// replicas: a node must have the code of a partition that it gets, and a merge migrates the side
// with the earlier version.
//
// Both checks begin with a survey of all members. Each reports (in its `facts`) the oldest and
// newest version that it has the code of, and about its replica. `planSwitch(…).version` is the
// latest version that a replica of a partition has reached, or 0 for none.

import { isKommanderError } from '../../../../base/errors.ts';
import { partitionBusy, partitionRefused } from '../../../../cluster/map-commands.ts';
import type { RangeStep } from '../../../../cluster/map-format.ts';
import { membersRefused } from '../../../../cluster/member-plan.ts';
import type { NodeId } from '../../../../ports/transport.ts';
import type { PartitionId } from '../../../../ports/wal.ts';
import { callPeer, poll } from '../../../peers/index.ts';
import type { WaitLimits } from '../../../shared/index.ts';
import { findForeignEntries, rangeInMap } from '../../ranges/foreign-entries.ts';
import { lackText, planSwitch, type Survey } from '../../service-versions/switch-plan.ts';
import type { Replicas } from '../../state/context.ts';
import { dryRunTopic } from './dry-runs.ts';
import { submitConfine } from './initial-entries.ts';
import { surveyVersions } from './survey.ts';

/** The nodes that are to get a replica or a vote in a partition. */
export interface Gain {
  readonly partitionId: PartitionId;
  readonly nodeIds: readonly NodeId[];
}

/**
 * @throws MEMBERSHIP_REFUSED one of the nodes reports that it has the partition's service, but not
 *   the code of its version
 */
export async function checkGainedVersions(
  replicas: Replicas,
  gains: readonly Gain[],
): Promise<void> {
  const versioned = gains.filter(
    ({ partitionId, nodeIds }) => nodeIds.length > 0 && hasVersions(replicas, partitionId),
  );
  if (versioned.length === 0) return;
  const versionSurvey = await surveyVersions(
    replicas,
    versioned.map(({ partitionId }) => partitionId),
  );
  for (const gain of versioned) {
    const { version } = planSwitch(versionSurvey, gain.partitionId);
    const reason = missingCodeReason(versionSurvey, { ...gain, from: version, to: version });
    if (reason !== undefined) throw membersRefused(gain.partitionId, reason);
  }
}

function hasVersions({ partitions, peers }: Replicas, partitionId: PartitionId): boolean {
  return peers.releases.hasServices && partitions.get(partitionId)?.versionState !== undefined;
}

interface Need extends Gain {
  /** The versions that are needed, both inclusive. */
  readonly from: number;
  readonly to: number;
}

function missingCodeReason(
  { members }: Survey,
  { partitionId, nodeIds, from, to }: Need,
): string | undefined {
  for (const { nodeId, facts } of members) {
    const memberFacts = facts?.get(partitionId);
    const { oldestVersion = 0, newestVersion = 0 } = memberFacts ?? {};
    if (newestVersion === 0 || from === 0 || !nodeIds.includes(nodeId)) continue;
    // Only a service with builds (bundled code) has an `offer`.
    if (memberFacts?.offer !== undefined && oldestVersion > from)
      return `"${nodeId}" lacks ${lackText(memberFacts, from)}`;
    if (newestVersion < to)
      return `"${nodeId}" lacks version ${to} of the partition's machine; deploy the newer code there`;
    if (oldestVersion > from)
      return `"${nodeId}" lacks version ${from} of the partition's machine; put that definition back as previous`;
  }
  return undefined;
}

/**
 * If two partitions have different versions, checks that their merge can migrate the earlier one:
 * the target's replicas must have the code of both versions, and each replica of the earlier
 * partition must pass a dry run of the migration.
 * @throws PARTITION_REFUSED, PARTITION_BUSY, ABORTED
 */
export async function checkMergeVersions(
  replicas: Replicas,
  { targetId, sourceId }: Readonly<Record<'targetId' | 'sourceId', PartitionId>>,
  limits: WaitLimits,
): Promise<void> {
  if (!hasVersions(replicas, targetId)) return;
  const hasPassed = await poll(replicas.peers, limits, async () => {
    const versionSurvey = await surveyVersions(replicas, [targetId, sourceId]);
    const targetVersion = planSwitch(versionSurvey, targetId).version;
    const sourceVersion = planSwitch(versionSurvey, sourceId).version;
    const [from, to] = [
      Math.min(targetVersion, sourceVersion),
      Math.max(targetVersion, sourceVersion),
    ];
    if (from === to) return true;
    const replicaNodesOf = (id: PartitionId): NodeId[] =>
      versionSurvey.members.flatMap(({ nodeId, facts }) => (facts?.get(id)?.replica ? nodeId : []));
    const need = { partitionId: targetId, nodeIds: replicaNodesOf(targetId), from: from || to, to };
    const lack = missingCodeReason(versionSurvey, need);
    if (lack !== undefined) throw partitionRefused(targetId, lack);
    if (from === 0) return true;
    const partitionId = from === targetVersion ? targetId : sourceId;
    for (const nodeId of replicaNodesOf(partitionId)) {
      const call = { topic: dryRunTopic, request: { partitionId, version: to }, limits };
      if (await callPeer(replicas.peers, nodeId, call).catch(falseIfUnavailable)) continue;
      // The dry run has not passed. Refuse if the survey shows its failure, and else poll again.
      const facts = versionSurvey.members
        .find((each) => each.nodeId === nodeId)
        ?.facts?.get(partitionId);
      const { triedVersion, failure } = facts?.replica ?? {};
      if (triedVersion !== to || failure === undefined) return false;
      const reason = `its migration to version ${to} has failed in a dry run on "${nodeId}": ${failure}`;
      throw partitionRefused(partitionId, reason);
    }
    return true;
  });
  if (!hasPassed)
    throw partitionBusy(targetId, 'the migration for the merge is still in its dry run');
}

/**
 * Called by the leader that is to append a `seal` or `merge`. A target that has applied `confine`
 * keeps its own entries whatever the source has. So a merge that needs this gives its target that
 * step. That covers merges that have begun without a check.
 *
 * @throws PARTITION_BUSY; as `submitStep`
 */
export async function protectFromCopies(replicas: Replicas, step: RangeStep): Promise<void> {
  const [source, target] = [step.sourceId, step.targetId].map((id) => replicas.partitions.get(id));
  if (source?.versionState === undefined || target?.versionState === undefined) return;
  const [from, to] = [source.versionState.facts, target.versionState.facts];
  if (step.kind === 'split' || source === target || to.isPlain) return;
  const isSourceConfined = from._rules?.confine === 'applied';
  if (!from._hasInitialEntries && !to._hasInitialEntries && !isSourceConfined) return;
  // A merge leaves out the state of a partition without a version, and so its initial entries.
  const changed = step.kind === 'seal' ? source : target;
  if (changed.versionState?.facts.version === 0)
    throw partitionBusy(changed.id, 'it has not got its initial state yet');
  if (step.kind === 'seal' || to._rules?.confine === 'applied') return;
  const range = rangeInMap(replicas, target.id);
  const { entries } = await findForeignEntries(replicas, source);
  // The merge migrates the side with the earlier version, which may give it copies.
  const isMigrating = from.version !== to.version && from.version > 0 && to.version > 0;
  if (!isSourceConfined && !isMigrating && !entries.some(({ key }) => range?.has(key))) return;
  await submitConfine(replicas, target, await findForeignEntries(replicas, target), []);
}

function falseIfUnavailable(error: unknown): false {
  if (isKommanderError(error, 'PEER_UNAVAILABLE')) return false;
  throw error;
}
