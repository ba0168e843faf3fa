// The checks at the end of a simulated run. Once all faults have ended, the cluster must converge
// within a bound to one leader per partition and equal replicas. And what callers were told must
// match what took effect.
//
// The reference for both is a partition's `order`: the simulator's record of the entries that its
// state machines were given. An entry's `content` is its type and data as one string, which
// identifies a write. A position in that sequence (`place`) is an index with `chain`, the hash of
// all entries up to it.

import { lostAfterTimeouts } from '../../../cluster/placement.ts';
import { crashReportOf } from '../../../node/replica/crash-reports/crash-report.ts';
import { isApplierBusy } from '../../../node/replica/state/apply.ts';
import { decodePayload, payloadType } from '../../../node/shared/formats/payload.ts';
import {
  applicationEntries,
  hasPayload,
  sessionEntryIn,
} from '../../../node/shared/formats/session-entries.ts';
import { replayCrashReport } from '../../../offline/replay.ts';
import { serviceStepType } from '../../../ports/service-steps.ts';
import type { StateMachine } from '../../../ports/state-machine.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { isJoint, isMember } from '../../../raft/membership.ts';
import type { RaftState } from '../../../raft/state.ts';
import { type Entry, type LogIndex, type ReplicaId, Role } from '../../../raft/types.ts';
import { instanceOf } from '../../../services/machine.ts';
import { bytesOfSnapshot } from '../../snapshot-bytes.ts';
import { type Clients, checkAcknowledged, writeName } from '../clients/clients.ts';
import {
  type AppliedOrder,
  type AppliedPosition,
  contentOf,
  lastAppliedPosition,
} from '../records/applied-order.ts';
import { partitionRecord } from '../records/safety.ts';
import { ViolationError } from '../records/violation.ts';
import {
  type Host,
  type NodeProcess,
  openProcesses,
  partitionIds,
  raftOf,
  type Unsettled,
  type World,
} from '../world.ts';
import { unsettledFleet } from './fleet-at-rest.ts';
import { unsettledNamedLogs } from './named-logs-at-rest.ts';
import { unsettledRanges } from './ranges-at-rest.ts';
import { awaitsExpiry } from './sessions.ts';
import { hasYetToSleep } from './sleep.ts';

/** The election timeouts that a healed cluster may take to elect leaders and catch up. */
const recoveryElections = 60;
/** The balancer moves one replica at a time, and pauses after a move that has failed. */
const balanceElections = 300;
/** Further milliseconds in which dead connections are noticed and made again. */
const recoveryMs = 20_000;

/** Waits until the healed cluster is at rest. */
export async function waitUntilSettled(world: World): Promise<void> {
  const { time, settings } = world;
  const elections =
    recoveryElections +
    (world.ranges?.hasPlacements ? balanceElections : 0) +
    // A machine that is ended last is removed only after this time.
    (settings.keepsVoters ? lostAfterTimeouts + recoveryElections : 0);
  const baseDeadlineMs = time.monotonicMs() + elections * settings.electionMs + recoveryMs;
  let endMs = baseDeadlineMs;
  for (;;) {
    if (world.violation !== undefined) return;
    const unsettled = firstUnsettled(world);
    if (unsettled === undefined) break;
    endMs = Math.max(endMs, baseDeadlineMs + backlogMs(world));
    if (time.monotonicMs() >= endMs) {
      throw new ViolationError(
        'Liveness: a healed cluster has one leader per partition and equal replicas within a bound',
        `after ${Math.round(endMs)} ms ${unsettled.what}`,
        unsettled.partitionId,
      );
    }
    await time.run(settings.electionMs / 4);
  }
}

/**
 * The time that the plan's slow state machines need, on average, for the longest backlog. That of a
 * node which is still starting may be the whole log, which it replays.
 */
function backlogMs(world: World): number {
  const isReplaying = [...world.hosts.values()].some(
    ({ nodeProcess }) => nodeProcess !== undefined && nodeProcess.layers === undefined,
  );
  let entryCount = 0;
  for (const nodeProcess of openProcesses(world)) {
    for (const { raft, applyState } of nodeProcess.layers?.replicas.partitions.values() ?? []) {
      const appliedIndex = isReplaying ? 0 : applyState.lastApplied;
      entryCount = Math.max(entryCount, raft.log.commitIndex - appliedIndex);
    }
  }
  return (entryCount * world.settings.applyMsMax) / 2;
}

/** Describes the first thing that has not settled yet; undefined if all is at rest. */
function firstUnsettled(world: World): Unsettled | undefined {
  for (const host of world.hosts.values()) {
    const what = unsettledHost(host);
    if (what !== undefined) return { partitionId: undefined, what: `node ${host.nodeId} ${what}` };
  }
  for (const partitionId of [0, ...partitionIds(world)]) {
    const what = unsettledPartition(world, partitionId);
    if (what !== undefined) return { partitionId, what };
  }
  const what = world.fleet === undefined ? undefined : unsettledFleet(world);
  if (what !== undefined) return { partitionId: undefined, what };
  return (world.ranges && unsettledRanges(world)) ?? unsettledNamedLogs(world);
}

function unsettledHost({ isLost, nodeProcess, expectedLoss }: Host): string | undefined {
  if (!isLost && nodeProcess?.layers?.node.state !== 'running') return 'does not run';
  if (expectedLoss === 'outdated') return 'runs on an older image';
  return expectedLoss === 'readmission' ? 'is not readmitted' : undefined;
}

function unsettledPartition(world: World, partitionId: PartitionId): string | undefined {
  const replicas = replicasOf(world, partitionId);
  const leaders = replicas.filter(({ raft }) => raft.role === Role.leader);
  const [leader] = leaders;
  if (leader === undefined || leaders.length > 1) return `${leaders.length} replicas lead`;
  const { confState, log } = leader.raft;
  if (isJoint(confState)) return 'the configuration is joint';
  for (const { nodeProcess, raft } of replicas) {
    if (!isMember(confState, raft.id)) continue;
    const { nodeId } = nodeProcess.host;
    const position = `${nodeId} is at ${raft.log.appliedIndex} of ${log.lastIndex}`;
    if (raft.leader !== leader.raft.id) return `${nodeId} does not know the leader`;
    if (raft.log.lastIndex !== log.lastIndex) return position;
    if (raft.log.appliedIndex !== log.lastIndex) return position;
    const applying = nodeProcess.layers?.replicas.partitions.get(partitionId)?.applyState;
    if (applying?.lastApplied !== log.lastIndex || isApplierBusy(applying)) return position;
    if (awaitsExpiry(world, nodeProcess.layers?.replicas.partitions.get(partitionId)))
      return `${nodeId} keeps old sessions`;
    if (hasYetToSleep(world, nodeProcess, partitionId)) return `${nodeId} does not fall asleep`;
  }
  return undefined;
}

function replicasOf(
  world: World,
  partitionId: PartitionId,
): { readonly nodeProcess: NodeProcess; readonly raft: RaftState }[] {
  return openProcesses(world).flatMap((nodeProcess) => {
    const raft = raftOf(nodeProcess, partitionId);
    return raft === undefined ? [] : [{ nodeProcess, raft }];
  });
}

/** The running members of a partition, according to its leader's configuration. */
export function membersOfPartition(world: World, partitionId: PartitionId): NodeProcess[] {
  const replicas = replicasOf(world, partitionId);
  const leader = replicas.find(({ raft }) => raft.role === Role.leader)?.raft;
  if (leader === undefined) return [];
  return replicas
    .filter(({ raft }) => isMember(leader.confState, raft.id))
    .map(({ nodeProcess }) => nodeProcess);
}

/** Checks that all members of each partition have the same state. */
export async function checkEqualStates(world: World): Promise<void> {
  for (const partitionId of partitionIds(world)) {
    // Beside state machines, no listener follows a named log.
    if (world.settings.machines !== 'none' && world.namedLogs?.records.has(partitionId)) continue;
    let first: { readonly nodeId: string; readonly state: string } | undefined;
    const end = lastAppliedPosition(partitionRecord(world.safety, partitionId).order);
    for (const nodeProcess of membersOfPartition(world, partitionId)) {
      const watched = nodeProcess.machines.get(partitionId);
      checkDestination(nodeProcess, (watched ?? nodeProcess.logs.get(partitionId))?.lastApplied, {
        partitionId,
        end,
      });
      const state = await stateText(watched?.inner);
      const { nodeId } = nodeProcess.host;
      if (state === undefined) break;
      first ??= { nodeId, state };
      if (first.state === state) continue;
      throw new ViolationError(
        'All replicas that have applied the same have the same state',
        `the snapshots of ${first.nodeId} and ${nodeId} differ:\n  ${first.state.slice(0, 400)}\n  ${state.slice(0, 400)}`,
        partitionId,
      );
    }
  }
}

/** Checks that a state machine was really given every entry, whatever its replica reports. */
function checkDestination(
  nodeProcess: NodeProcess,
  place: AppliedPosition | undefined,
  expected: { readonly partitionId: PartitionId; readonly end: AppliedPosition },
): void {
  const { partitionId, end } = expected;
  if (place?.index === end.index && place.chain === end.chain) return;
  throw new ViolationError(
    'A replica that says it has applied everything has given its state machine everything',
    `${nodeProcess.host.nodeId} ends with entry ${place?.index}, others with ${end.index}`,
    partitionId,
  );
}

/** Payload bytes that are read from a log in one piece. */
const logChunkBytes = 1_048_576;

/** Checks that a member's stored log has the entries that were applied. */
export async function checkStoredLog(
  world: World,
  nodeProcess: NodeProcess,
  partitionId: PartitionId,
): Promise<void> {
  const log = raftOf(nodeProcess, partitionId)?.log;
  // Reading would hit damage that the node has not noticed yet.
  if (
    nodeProcess.layers === undefined ||
    log === undefined ||
    nodeProcess.host.expectedLoss === 'damaged'
  )
    return;
  const { order } = partitionRecord(world.safety, partitionId);
  const endIndex = log.lastIndex + 1;
  for (let fromIndex = log.compactedIndex + 1; fromIndex < endIndex;) {
    const range = { partitionId, fromIndex, endIndex, bytesMax: logChunkBytes };
    const stored = await nodeProcess.layers.replicas.wal.read(range);
    for (const entry of stored) checkStoredEntry(world, nodeProcess, order, entry);
    fromIndex += stored.length;
  }
}

function checkStoredEntry(
  { activeModel }: World,
  { host }: NodeProcess,
  order: AppliedOrder,
  entry: Entry,
): void {
  // One entry may hold several commands. It is then preceded by placeholders, so that each command
  // gets an index of its own. Those indexes are checked with that later entry.
  if (sessionEntryIn(entry)?.kind === 'placeholder') return;
  // What the state machines must have been given at each index; undefined means nothing.
  const contents = new Map<LogIndex, string | undefined>([[entry.index, undefined]]);
  const isStep = hasPayload(entry) && payloadType(entry) === serviceStepType;
  for (const { index, type, data } of isStep
    ? [{ ...entry, ...decodePayload(entry) }]
    : applicationEntries(entry))
    contents.set(
      index,
      activeModel?.stopsAll?.({ type, data }) ? undefined : contentOf(type, data),
    );
  for (const [index, content] of contents) {
    const appliedEntry = order.entries.get(index);
    if (appliedEntry?.content === content && (appliedEntry?.term ?? entry.term) === entry.term)
      continue;
    throw new ViolationError(
      'The stored logs of all members are equal',
      `entry ${index} of ${host.nodeId} is of term ${entry.term}, ${JSON.stringify(content)}; given was one of term ${appliedEntry?.term}, ${JSON.stringify(appliedEntry?.content)}`,
      order.partitionId,
    );
  }
}

async function stateText(machine: StateMachine | undefined): Promise<string | undefined> {
  // Equal databases may have different files, so they are compared by digest.
  const isDatabase = instanceOf(machine)?.store !== undefined;
  const source = await (isDatabase ? machine?.stateDigest?.() : machine?.snapshot?.());
  if (source === undefined) return undefined;
  return Buffer.from(await bytesOfSnapshot(source)).toString('latin1');
}

/** Checks that the recorded inputs of one replica lead a fresh Raft core to the same state. */
export function checkRecording(world: World): void {
  const processes = openProcesses(world);
  const nodeProcess = processes[world.settings.seed % Math.max(1, processes.length)];
  const partitions = [...(nodeProcess?.layers?.replicas.partitions.values() ?? [])];
  const partition = partitions[world.settings.seed % Math.max(1, partitions.length)];
  if (nodeProcess?.layers === undefined || partition === undefined) return;
  const { kind, differences } = replayCrashReport(
    crashReportOf(nodeProcess.layers.replicas, partition),
    () => {},
  );
  if (kind === 'clean' && differences.length === 0) return;
  throw new ViolationError(
    'The recorded inputs of a replica lead a fresh core to the same state',
    `those of ${nodeProcess.host.nodeId} do not: ${kind}, ${differences.join(', ')}`,
    partition.id,
  );
}

/**
 * Compares what callers were told with what took effect.
 * @param isUnique no two writes have the same content, so a repeated or failed one is recognisable
 */
export function checkOutcomes(world: World, clients: Clients, isUnique: boolean): void {
  for (const write of clients.acknowledged) checkAcknowledged(world, write);
  if (!isUnique) return;
  const counts = new Map<string, number>();
  for (const { partitionId, order } of world.safety.partitions.values()) {
    for (const [index, { content }] of order.entries) {
      const key = writeName(world, partitionId, content);
      const count = (counts.get(key) ?? 0) + 1;
      counts.set(key, count);
      if (count === 1) continue;
      throw new ViolationError(
        'A write takes effect at most once',
        `${JSON.stringify(content)} was applied again at entry ${index}`,
        partitionId,
      );
    }
  }
  for (const { partitionId, content, code } of clients.failedWrites) {
    if (!counts.has(writeName(world, partitionId, content))) continue;
    throw new ViolationError(
      'A write that was reported as without effect has none',
      `${JSON.stringify(content)} failed with ${code} and was applied`,
      partitionId,
    );
  }
  for (const { partitionId, content } of clients.unknownWrites) {
    if (counts.has(writeName(world, partitionId, content))) world.coverage.unknownTookEffect += 1;
  }
}

/** Where the replicas of a partition stand, as text for reports. */
export function partitionSummary(world: World, partitionId: PartitionId): string {
  const record = partitionRecord(world.safety, partitionId);
  const nameOf = (id: ReplicaId): string => world.safety.nodeIdOf(id) ?? String(id);
  const replicas = replicasOf(world, partitionId).map(({ nodeProcess, raft }) => {
    const { lastIndex, commitIndex, appliedIndex, compactedIndex } = raft.log;
    const { voters, votersOutgoing, learners } = raft.confState;
    const parts = [
      `${nodeProcess.host.nodeId} (life ${nodeProcess.number})`,
      raft.role,
      `term ${raft.currentTerm}`,
      `leader ${raft.leader === undefined ? '-' : nameOf(raft.leader)}`,
      `log ${compactedIndex + 1}..${lastIndex}`,
      `committed ${commitIndex}`,
      `applied ${appliedIndex}`,
      `voters ${voters.map(nameOf).join(' ')}`,
      ...(votersOutgoing.length === 0 ? [] : [`and ${votersOutgoing.map(nameOf).join(' ')}`]),
      ...(learners.length === 0 ? [] : [`learners ${learners.map(nameOf).join(' ')}`]),
    ];
    return `  ${parts.join('  ')}`;
  });
  const heading = `partition ${partitionId}: committed up to ${record.highestCommit}`;
  return [heading, ...replicas].join('\n');
}
