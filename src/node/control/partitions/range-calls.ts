// The remote calls with which the leader of partition 0 drives a split or merge
// (`split-merge-phases.ts`). Each `Topic` declares one call, and the function that answers it on
// the called node.
//
// The source partition gives up a range of keys, and the target takes it. That happens through log
// entries, called steps, which the leader of partition 0 asks their leaders to commit. A split is
// one step, `split`, in the source. A merge is two: `seal` freezes the source's state, and `merge`
// makes the target take that state over.
//
// A step carries the version of the partition map in which its split or merge began, and a replica
// that applies the step adopts that number as the version of its range. So comparing versions tells
// whether a replica has applied a step, or has stored its result.

import { encode, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import { partitionBusy, partitionRefused } from '../../../cluster/map-commands.ts';
import { type RangeStep, rangeStepCodec } from '../../../cluster/map-format.ts';
import { partitionsOfSpace, spaceOf } from '../../../cluster/partition-map.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { askPeers, poll, tryCallPeer } from '../../peers/index.ts';
import {
  awaitsSource,
  callLeader,
  hasReplica,
  ledPartition,
  missingForRanges,
  partitionOf,
  protectFromCopies,
  recoverableRangeVersion,
} from '../../replica/index.ts';
import type { WaitLimits } from '../../shared/index.ts';
import { checkOpen, nowMs, systemTypes } from '../../shared/index.ts';
import { commitAsLeader, type Operation, roundTripLimits } from '../operation.ts';
import type { Control } from '../state/context.ts';

export function commitRangeStep(operation: Operation, request: RangeStep): Promise<void> {
  const { replicas } = operation.control;
  const call = { topic: stepTopic, request, limits: roundTripLimits(operation) };
  return callLeader(replicas, partitionOf(replicas, stepPartitionId(request)), call);
}

/** The partition whose log gets the step. */
function stepPartitionId(step: RangeStep): PartitionId {
  return step.kind === 'merge' ? step.targetId : step.sourceId;
}

/**
 * The leader answers once it has begun to apply the committed step. A repeated step has no effect.
 */
export const stepTopic: Topic<RangeStep, void, Control> = {
  name: 'range-step',
  callLimit: 'upkeep',
  request: rangeStepCodec,
  response: nothing,
  async answer(control, step) {
    const partition = ledPartition(control.replicas, stepPartitionId(step));
    if (partition.keyRange.applied.version >= step.version) return;
    const missing = missingForRanges(partition);
    if (missing !== '')
      throw partitionBusy(partition.id, `the state machine of its leader lacks ${missing}`);
    if (step.kind === 'merge') await awaitSource(control, step);
    await protectFromCopies(control.replicas, step);
    // A step must wait for a snapshot that is being written. Waiting before the step is appended
    // keeps writes from queueing behind it.
    await control.replicas.partitions.get(step.targetId)?.snapshots.pendingSnapshot;
    await partition.snapshots.pendingSnapshot;
    checkOpen(control);
    if (partition.stopError !== undefined) throw partition.stopError;
    const data = encode(rangeStepCodec, step);
    await commitAsLeader(control, partition, { type: systemTypes.range, data });
  },
};

/**
 * Waits briefly until this node, the target's leader, has stored the frozen source. It may lag
 * behind the majority, and refusing at once would make the leader of partition 0 start over.
 */
async function awaitSource(control: Control, step: RangeStep): Promise<void> {
  const source = control.replicas.partitions.get(step.sourceId);
  if (source === undefined || !hasReplica(source)) return;
  const limits = { deadlineMs: nowMs(control) + control.settings.electionMs, signal: undefined };
  await poll(
    control.peers,
    limits,
    () => recoverableRangeVersion(control.replicas, source) >= step.version,
  );
}

/** What a node reports about its replica of a partition. */
interface ReplicaFacts {
  /** The version of the range that the replica would have after a restart. */
  readonly storedVersion: number;
  /** What its state machine lacks for splits and merges, as text; empty if nothing. */
  readonly missingMethods: string;
}

export const replicaTopic: Topic<PartitionId, ReplicaFacts | undefined, Control> = {
  name: 'replica',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: optional(record<ReplicaFacts>({ storedVersion: whole, missingMethods: text })),
  answer(control, partitionId) {
    const partition = control.replicas.partitions.get(partitionId);
    if (partition === undefined) return undefined;
    // A split ends once a majority of its target's voters report the new version. It must not end
    // while it can still be abandoned, which is until the source on this node has deleted the
    // range. Until then, report version 0 (nothing stored).
    const canBeAbandoned = awaitsSource(control.replicas, partition);
    return {
      storedVersion: canBeAbandoned ? 0 : recoverableRangeVersion(control.replicas, partition),
      missingMethods: missingForRanges(partition),
    };
  },
};

/**
 * Asks a node what its factory lacks for the first split of a machine; undefined if nothing. The
 * caller may run other code, and a replica whose target cannot be created would stop at the split.
 * The node calls its factory, so it is asked only when nothing else is in the way of the split.
 */
export const nextMachineTopic: Topic<PartitionId, string | undefined, Control> = {
  name: 'next-machine',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: optional(text),
  async answer(control, partitionId) {
    const { map } = control.cluster;
    const space = spaceOf(map, partitionId);
    if (space === undefined || !control.replicas.partitions.has(partitionId)) return undefined;
    if (map.changes.length > 0 || partitionsOfSpace(map, space).length > 1) return undefined;
    return await control.checkNextMachine(partitionId).then(
      () => undefined,
      () => 'a valid new object for each partition',
    );
  },
};

/**
 * Asks a node why its state of a partition must not be split; undefined if it may be. The node asks
 * the state machine itself, because its cached copy of the machine's `agenda()` lags behind the
 * applied commands.
 */
export const splitObstacleTopic: Topic<PartitionId, string | undefined, Control> = {
  name: 'split-obstacle',
  callLimit: 'upkeep',
  isReadOnly: true,
  request: whole,
  response: optional(text),
  async answer({ replicas }, partitionId) {
    const { machine, versionState } = replicas.partitions.get(partitionId) ?? {};
    return versionState && (await machine?.agenda?.())?.splitObstacle;
  },
};

/** @throws PARTITION_REFUSED the state of one of these members must not be split */
export async function checkSplittable(
  { peers }: Control,
  nodeIds: readonly NodeId[],
  call: { readonly request: PartitionId; readonly limits: WaitLimits },
): Promise<void> {
  // Only services have obstacles.
  if (!peers.releases.hasServices) return;
  const obstacles = await askPeers(peers, nodeIds, { ...call, topic: splitObstacleTopic });
  const [obstacle] = obstacles.values();
  if (obstacle !== undefined) throw partitionRefused(call.request, obstacle);
}

/** @returns undefined if the node does not answer, or does not know the partition */
export async function askReplica(
  control: Control,
  nodeId: NodeId,
  call: { readonly request: PartitionId; readonly limits: WaitLimits },
): Promise<ReplicaFacts | undefined> {
  return await tryCallPeer(control.peers, nodeId, { ...call, topic: replicaTopic });
}
