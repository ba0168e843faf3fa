// The rules of `kommander explain` for partitions: no leader, a lost quorum, and replicas that have
// stopped or lag. They work on the reports of the nodes (`Facts`), in which `ownReport` is that of
// the node that was asked. The rules for nodes have run before, and the `faults` that they have
// found, such as a node that is down, explain why a voter is missing.
//
// Each rule gives the symptoms of one partition. Symptoms with the
// same cause and node become one finding, with the evidence of the first few.

import { durationText, entriesText, listed } from '../../../base/wording.ts';
import { machineField } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isMajority } from '../../../raft/quorum.ts';
import type { Finding, FindingCause, ReplicaReport } from '../../shared/index.ts';
import { logAnswer, longLogAdvice, missingVoters } from './answers.ts';
import { bestReplica, type Facts, isLasting, lagOf, leaderAmong, votersOf } from './facts.ts';

const examplesMax = 3;

interface Symptom extends Pick<Finding, 'cause' | 'severity' | 'nodeId' | 'nextStep'> {
  readonly partitionId: PartitionId;
  /** The beginning of a sentence, which the list of partitions completes. */
  readonly summary: string;
  readonly evidence: () => string;
}

/** The facts, and the first root cause that was found on each node. */
interface FactsAndFaults extends Facts {
  readonly faults: ReadonlyMap<NodeId, FindingCause>;
}

/** A node with one of these causes cannot vote at all. */
const causesOfLoss: readonly FindingCause[] = [
  'node-down',
  'directory-emptied',
  'directory-refused',
  'disk-full',
];
/** Nodes with these causes are out of reach, but may have a quorum among themselves. */
const causesOfIsolation: readonly FindingCause[] = [
  'node-unreachable',
  'upgrade-needed',
  'wrong-secret',
  'connection-dropped',
  'node-mismatched',
  'certificate-expired',
  'certificate-refused',
];
const causesOfDelay: readonly FindingCause[] = [
  'entry-unsendable',
  'disk-slow',
  'event-loop-blocked',
];

/** @param roots the root causes that were found on the nodes, in the order of the causes */
export function partitionFindings(facts: Facts, roots: readonly Finding[]): Finding[] {
  const faults = new Map<NodeId, FindingCause>();
  const faultCauses = [...causesOfLoss, ...causesOfIsolation, ...causesOfDelay];
  for (const { nodeId, cause } of roots.toReversed())
    if (nodeId !== undefined && faultCauses.includes(cause)) faults.set(nodeId, cause);
  const context = { ...facts, faults };
  const suspects = [...facts.partitions].filter(([, replicas]) => !isObviouslyHealthy(replicas));
  const symptoms = suspects.flatMap(([partitionId, replicas]) => [
    ...(replicas.length === 0
      ? unreportedSymptoms(context, partitionId)
      : leaderlessSymptoms(context, replicas)),
    ...replicas.flatMap((replica) =>
      [stoppedSymptom, slowApplySymptom, uncommittedSymptom, laggingSymptoms].flatMap((rule) =>
        rule(context, replica),
      ),
    ),
    ...longLogSymptoms(replicas),
  ]);
  return [...Map.groupBy(symptoms, ({ summary }) => summary).values()].flatMap(findingOf);
}

/**
 * A fast path that skips the rules for the thousands of partitions of which only a sleeping leader
 * has reported.
 */
function isObviouslyHealthy([only, other]: readonly ReplicaReport[]): boolean {
  if (only === undefined || other !== undefined || only.leader !== only.nodeId) return false;
  return only.isAsleep && only.applyDelayMs === 0 && !only.log.isLong;
}

function findingOf(symptoms: readonly Symptom[]): Finding | [] {
  const [first] = symptoms;
  if (first === undefined) return [];
  const { partitionId: _, ...shared } = first;
  const ids = [...new Set(symptoms.map((each) => each.partitionId))];
  const lead = symptoms.length > examplesMax ? 'for example in' : 'in';
  const examples = Map.groupBy(symptoms.slice(0, examplesMax), (each) => each.evidence());
  return {
    ...shared,
    summary: `${first.summary} ${partitionsText(ids)}`,
    evidence: [...examples].map(([line, alike]) =>
      ids.length === 1 ? line : `${lead} ${listed(alike.map((each) => each.partitionId))}: ${line}`,
    ),
    ...partitionFields(ids),
  };
}

/** `b (node-down) and c` */
function withFaults({ faults }: FactsAndFaults, nodeIds: readonly NodeId[]): string {
  return listed(nodeIds.map((id) => (faults.has(id) ? `${id} (${faults.get(id)})` : id)));
}

function hasFault(
  { faults }: FactsAndFaults,
  nodeId: NodeId,
  causes: readonly FindingCause[],
): boolean {
  return causes.some((cause) => faults.get(nodeId) === cause);
}

/**
 * Whether the asked node has no contact with `nodeId`, and a finding on one of the two says why.
 */
function isIsolated(context: FactsAndFaults, nodeId: NodeId): boolean {
  const { ownReport } = context;
  if (!ownReport.connections.some(({ peer, silentMs }) => peer === nodeId && silentMs > 0))
    return false;
  return (
    hasFault(context, nodeId, causesOfIsolation) ||
    hasFault(context, ownReport.nodeId, causesOfIsolation)
  );
}

function leaderlessSymptoms(
  context: FactsAndFaults,
  replicas: readonly ReplicaReport[],
): Symptom[] {
  const best = bestReplica(replicas);
  if (best === undefined || best.leader === best.nodeId) return [];
  const leader = leaderAmong(replicas);
  if (leader !== undefined && !hasFault(context, leader, ['node-down'])) return [];
  const { partitionId } = best;
  const voters = votersOf(best);
  const running = replicas.filter((each) => each.stopped === undefined);
  const isStopped = (id: NodeId): boolean =>
    replicas.some((each) => each.nodeId === id && each.stopped !== undefined);
  const lostVoters = voters.filter((id) => hasFault(context, id, causesOfLoss) || isStopped(id));
  const unavailableVoters = voters.filter(
    (id) => lostVoters.includes(id) || isIsolated(context, id),
  );
  const evidence = (): string =>
    `a majority of ${listed(voters)} is needed; missing: ${withFaults(context, unavailableVoters)}`;
  if (blocksQuorum(best, lostVoters)) return [{ ...quorumLost, partitionId, evidence }];
  if (blocksQuorum(best, unavailableVoters))
    return [{ ...quorumUnreachable(context), partitionId, evidence }];
  const forMs = Math.min(...running.map(({ leaderlessMs }) => leaderlessMs));
  if (running.length === 0 || !isLasting(context, forMs)) return [];
  const stateOf = ({ nodeId, role, term }: ReplicaReport): string =>
    `${withFaults(context, [nodeId])} is ${role} in term ${term}`;
  return [
    {
      cause: 'no-leader',
      severity: 'critical',
      partitionId,
      summary: 'no leader is known in',
      evidence: () => `none for ${durationText(forMs)}; ${listed(running.map(stateOf))}`,
      nextStep: `Compare \`kommander explain ${partitionId}\` at each voter. The election timeout grows while nodes stall or requests for votes are unanswered. If disks or network stay this slow, raise the option electionTicks (--election-ticks) on all nodes.`,
    },
  ];
}

function blocksQuorum(replica: ReplicaReport, missing: readonly NodeId[]): boolean {
  return [replica.voters, replica.votersOutgoing].some(
    (voters) =>
      voters.length > 0 && !isMajority(voters.filter((id) => !missing.includes(id)).length, voters),
  );
}

/** From one node, a firewall can look like lost hosts, and the reverse. */
const lastResort =
  'Only if you have made sure that they do not run, and their data is gone permanently: `kommander recover plan`.';

const quorumLost = {
  cause: 'quorum-lost',
  severity: 'critical',
  summary: 'the quorum is lost: nothing can be written in',
  nextStep: `Bring the missing voters back with their data directories; then nothing is lost. ${lastResort}`,
} as const;

function quorumUnreachable({
  ownReport,
}: FactsAndFaults): Omit<Symptom, 'partitionId' | 'evidence'> {
  return {
    cause: 'quorum-unreachable',
    severity: 'critical',
    summary: `node ${ownReport.nodeId} reaches neither a leader nor a majority of`,
    nextStep: `Restore the contact. The missing voters may have a leader among themselves: ask one with \`kommander explain --url URL\`. ${lastResort}`,
  };
}

/**
 * If no node has reported a partition, all its replicas must be on the nodes that did not answer.
 */
function unreportedSymptoms(context: FactsAndFaults, partitionId: PartitionId): Symptom[] {
  const absent = [...context.missingReports.keys()];
  const isUnavailable = (id: NodeId): boolean =>
    hasFault(context, id, causesOfLoss) || isIsolated(context, id);
  const isNew = context.ownReport.rangeChanges.some(({ targetId }) => targetId === partitionId);
  if (absent.length === 0) return copylessSymptoms(context, partitionId);
  if (!absent.every(isUnavailable) || isNew) return [];
  const evidence = (): string =>
    `no node that answers has a replica; missing: ${withFaults(context, absent)}`;
  const isLost = absent.every((id) => hasFault(context, id, causesOfLoss));
  return [{ ...(isLost ? quorumLost : quorumUnreachable(context)), partitionId, evidence }];
}

/** A named machine loses all copies if every disk is replaced while the nodes lack its code. */
function copylessSymptoms({ machines, reports }: Facts, partitionId: PartitionId): Symptom[] {
  const name = machines && machineField(machines.map, partitionId).machine;
  const isSettled = reports.every(
    ({ state, rangeChanges }) => state === 'running' && rangeChanges.length === 0,
  );
  if (name === undefined || !isSettled) return [];
  const evidence = (): string => 'all members have answered, and none has a replica';
  const nextStep =
    'If the service was added or removed a moment ago, ask again. Otherwise all disks with its data were replaced: restore a backup.';
  return [{ ...quorumLost, partitionId, evidence, nextStep }];
}

function stoppedSymptom(
  _: FactsAndFaults,
  { partitionId, nodeId, stopped: error }: ReplicaReport,
): Symptom | [] {
  if (error === undefined) return [];
  const isOfMachine = error.code === 'APPLY_FAILED';
  return {
    cause: 'replica-stopped',
    severity: 'critical',
    nodeId,
    partitionId,
    summary: `${isOfMachine ? 'the state machine' : 'an error'} has stopped node ${nodeId} in`,
    evidence: () => `${error.code}: ${error.message}`,
    nextStep: stoppedAdvice(error.code, partitionId),
  };
}

function stoppedAdvice(code: string, partitionId: PartitionId): string {
  if (code === 'APPLY_FAILED')
    return `Remove the cause that the error names, in the state machine or its database, and restart the node, which applies the entry again. If the error names an entry to skip, you can skip it instead. \`kommander explain ${partitionId}\` shows the other replicas.`;
  if (code === 'ENTRIES_COMPACTED')
    return 'Give its program the saved state that the error names, and restart the node. Keep the other nodes until this one is ready.';
  if (code === 'MEMORY_FULL') return 'Restart the node with the memory that the error names.';
  return 'Stop the node and run `kommander wal verify DIR`. If the store is intact, start the node again and report the bug with its crash report.';
}

function slowApplySymptom(context: FactsAndFaults, replica: ReplicaReport): Symptom | [] {
  const { partitionId, nodeId, applyDelayMs, commitIndex, lastApplied } = replica;
  // Entries are applied only once they are stored, so a full or slow disk already explains the
  // delay.
  if (!isLasting(context, applyDelayMs) || hasFault(context, nodeId, ['disk-full', 'disk-slow']))
    return [];
  const isMigrating = context.versions?.some(({ progress }) =>
    progress?.running.some((each) => each.partitionId === partitionId && each.stage === 'switch'),
  );
  return {
    cause: 'apply-slow',
    severity: 'warning',
    nodeId,
    partitionId,
    summary: `writes through node ${nodeId} wait for its state machine in`,
    evidence: () =>
      `committed but not applied: ${entriesText(commitIndex - lastApplied)}, with a delay of ${durationText(applyDelayMs)}`,
    nextStep: isMigrating
      ? 'Wait for the migration to the next version. `kommander upgrade status` shows how far it is.'
      : `Find out what the state machine waits for. \`kommander explain ${partitionId}\` shows whether it advances.`,
  };
}

function uncommittedSymptom(context: FactsAndFaults, replica: ReplicaReport): Symptom | [] {
  const { partitionId, nodeId, commitDelayMs, commitIndex, lastIndex } = replica;
  if (!isLasting(context, commitDelayMs)) return [];
  return {
    cause: 'writes-waiting',
    severity: 'critical',
    partitionId,
    summary: 'writes wait for a quorum to store them in',
    evidence: () =>
      `leader ${nodeId} has waited ${durationText(commitDelayMs)} for ${withFaults(context, missingVoters(replica))}; not committed: ${entriesText(lastIndex - commitIndex)}`,
    nextStep: `Check the disks and the network of those nodes, or write less. \`kommander explain ${partitionId}\` shows how far each is.`,
  };
}

function laggingSymptoms(context: FactsAndFaults, leader: ReplicaReport): Symptom[] {
  const { partitionId, commitIndex, learners } = leader;
  return leader.behind
    .filter(
      ({ nodeId, delayMs }) =>
        isLasting(context, delayMs) && !hasFault(context, nodeId, causesOfLoss),
    )
    .filter(
      ({ nodeId }) =>
        !context.partitions
          .get(partitionId)
          ?.some((each) => each.nodeId === nodeId && each.stopped),
    )
    .map(({ nodeId, matchIndex, delayMs, needsSnapshot }) => ({
      cause: 'replica-lagging',
      // Every new replica begins as a learner that is behind.
      severity: learners.includes(nodeId) ? 'info' : 'warning',
      nodeId,
      partitionId,
      summary: `${learners.includes(nodeId) ? 'learner' : 'node'} ${nodeId} is behind the leader in`,
      evidence: () =>
        `${withFaults(context, [nodeId])} ${unconfirmedText(lagOf(commitIndex, matchIndex))}, with a delay of ${durationText(delayMs)}${needsSnapshot ? '; it is being sent a snapshot' : ''}`,
      nextStep: `Wait if \`kommander explain ${partitionId}\` shows that it advances. Otherwise check its disk and network.`,
    }));
}

function unconfirmedText(lagEntries: number | undefined): string {
  return lagEntries === undefined
    ? 'has confirmed nothing to this leader'
    : `has not confirmed ${entriesText(lagEntries)}`;
}

function longLogSymptoms(replicas: readonly ReplicaReport[]): Symptom[] {
  const replica = bestReplica(replicas.filter(({ log }) => log.isLong));
  if (replica === undefined) return [];
  const { partitionId, log } = replica;
  return [
    {
      cause: 'log-long',
      severity: 'warning',
      partitionId,
      summary: `the log is not being compacted (${log.keptBy}) in`,
      evidence: () => logAnswer(replica),
      nextStep: longLogAdvice(replica),
    },
  ];
}

export function partitionFields(
  ids: readonly PartitionId[],
): Pick<Finding, 'partitionIds' | 'partitionCount'> {
  return { partitionIds: ids, partitionCount: ids.length };
}

export function partitionsText(ids: readonly PartitionId[]): string {
  return `${ids.length === 1 ? 'partition' : 'partitions'} ${listed(ids)}`;
}
