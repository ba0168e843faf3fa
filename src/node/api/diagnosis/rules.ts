// Runs all rules of `kommander explain` on the reports of the nodes (the `Facts`), and returns
// their findings: problems, each with its evidence and the next step. The root causes on the nodes
// come first, then what follows from them for the partitions. `ownReport` is the report of the node
// that was asked.

import { thresholds } from '../../../base/thresholds.ts';
import { durationText } from '../../../base/wording.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Finding, NodeReport } from '../../shared/index.ts';
import { findingCauses } from '../../shared/index.ts';
import { backupFindings } from './backup-rules.ts';
import { certificateFindings } from './certificate-rules.ts';
import { clockFindings } from './clock-rules.ts';
import { contactFindings, unreachedFindings } from './contact-rules.ts';
import { editFindings } from './edit-rules.ts';
import { type Absence, bestReplica, type Facts, votersOf } from './facts.ts';
import { founderFindings } from './founder-rules.ts';
import { smallFrameFindings, unsendableFindings } from './frame-rules.ts';
import { hostFindings } from './host-rules.ts';
import { incidentFindings } from './incident-rules.ts';
import {
  rollbackFindings,
  unplacedFindings,
  withMachines,
  withoutAbsentPartitions,
} from './machine-rules.ts';
import { failureFinding, nodeFindings, removalFinding } from './node-rules.ts';
import { overloadFindings } from './overload-rules.ts';
import { partitionFindings } from './partition-rules.ts';
import { registryFindings } from './registry-rules.ts';
import { withRuntimes } from './runtime-rules.ts';
import { serviceFindings } from './service-rules.ts';
import { differingOptionFindings, withStandbyAdvice } from './standby-rules.ts';
import { stateFindings } from './state-rules.ts';
import { storeFindings } from './store-rules.ts';
import { strandedFindings } from './stranded-rules.ts';
import { versionFindings } from './version-rules.ts';

export const partitionIdsMax = 100;

export function findingsOf(facts: Facts): Finding[] {
  return uncappedFindingsOf(facts).map(withPartitionIdsCapped);
}

/** A finding as callers get it, with at most `partitionIdsMax` partitions. */
export function withPartitionIdsCapped(finding: Finding): Finding {
  const partitionIds = finding.partitionIds?.slice(0, partitionIdsMax);
  return partitionIds === undefined ? finding : { ...finding, partitionIds };
}

/** The findings with all their partitions. */
export function uncappedFindingsOf(facts: Facts): Finding[] {
  const { ownReport, reports } = facts;
  const failure = failureFinding(ownReport);
  // A node that is refused or has failed hears nothing of the cluster, so everything else that it
  // knows is out of date.
  if (failure !== undefined) return [failure];
  const contacts = withStandbyAdvice(facts, contactFindings(facts));
  const roots = ordered([
    ...contacts,
    ...unreachedFindings(facts),
    ...unsendableFindings(facts),
    ...editFindings(facts),
    ...reports.flatMap((report) => nodeFindings(report, facts.stores?.get(report.nodeId))),
    ...certificateFindings(facts),
    ...registryFindings(facts),
    ...clockFindings(facts),
  ]);
  if (ownReport.state !== 'running') return roots;
  // A peer's missing report needs no finding of its own if there is one about the contact with that
  // peer, or with this node.
  const isExplained = (peer: NodeId): boolean =>
    contacts.some(({ nodeId }) => nodeId === peer || nodeId === ownReport.nodeId);
  return ordered([
    ...roots,
    ...[
      ...overloadFindings(facts),
      ...partitionFindings(withoutAbsentPartitions(facts), roots),
      ...stateFindings(facts),
      ...storeFindings(facts),
      ...reports.flatMap(stuckFindings),
    ].map((finding) => withMachines(facts.machines?.map, withRuntimes(facts, finding))),
    ...serviceFindings(facts),
    ...incidentFindings(facts),
    ...strandedFindings(facts),
    ...unplacedFindings(facts),
    ...rollbackFindings(facts),
    ...versionFindings(facts),
    ...hostFindings(facts),
    ...founderFindings(facts),
    ...differingOptionFindings(facts),
    ...smallFrameFindings(facts),
    ...backupFindings(facts),
    ...ownReport.removals.map(({ nodeId, agoMs }) =>
      removalFinding(nodeId, `${ownReport.nodeId} learned of it ${durationText(agoMs)} ago`),
    ),
    ...[...facts.missingReports].flatMap(([peer, absence]) =>
      isExplained(peer) ? [] : absenceFinding(peer, absence),
    ),
  ]);
}

/** Leaves out what concerns other partitions, or nodes that have no part in this one. */
export function findingsAbout(facts: Facts, partitionId: PartitionId): Finding[] {
  const best = bestReplica(facts.partitions.get(partitionId) ?? []);
  const nodeIds = best && [facts.ownReport.nodeId, ...votersOf(best), ...best.learners];
  return findingsOf(facts).filter(
    ({ nodeId, partitionIds }) =>
      partitionIds?.includes(partitionId) ??
      (nodeId === undefined || nodeIds === undefined || nodeIds.includes(nodeId)),
  );
}

function ordered(findings: readonly Finding[]): Finding[] {
  return findings.toSorted(
    (a, b) => findingCauses.indexOf(a.cause) - findingCauses.indexOf(b.cause),
  );
}

function stuckFindings({ nodeId, rangeChanges, electionMs }: NodeReport): Finding[] {
  return rangeChanges
    .filter(
      ({ problem, phaseMs }) =>
        problem !== undefined && phaseMs >= thresholds.stuckElections * electionMs,
    )
    .map(({ kind, sourceId, targetId, phase, phaseMs, problem }) => ({
      cause: 'range-change-stuck',
      // Only in this phase do writes wait.
      severity: phase === 'applying' ? 'critical' : 'warning',
      partitionIds: [sourceId, targetId],
      partitionCount: 2,
      summary: `the ${kind} of partition ${sourceId} into ${targetId} has been in the phase "${phase}" for ${durationText(phaseMs)}`,
      evidence: [`the last attempt of ${nodeId} to finish it failed: ${problem}`],
      nextStep: `It continues by itself once both have a quorum that has stored their state: see \`kommander explain ${sourceId}\` and \`kommander explain ${targetId}\`.`,
    }));
}

const absenceTexts: Readonly<Record<Absence, string>> = {
  'earlier-release': 'its release is too old',
  'not-connected': 'there is no contact with it at the moment',
  'no-answer': 'it is connected, but no report came in time',
};

function absenceFinding(nodeId: NodeId, absence: Absence): Finding {
  return {
    cause: 'no-report',
    severity: 'info',
    nodeId,
    summary: `node ${nodeId} gave no report, so its disk, clock and replicas were not checked`,
    evidence: [absenceTexts[absence]],
    nextStep: 'Ask it directly: `kommander explain --url URL`.',
  };
}
