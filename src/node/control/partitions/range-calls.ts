// The peer calls with which the leader of partition 0 drives a split or merge. A step is a log
// entry that splits a partition, seals it (freezes the source of a merge), or merges it. The source
// gives up a range, and the target takes it.

import { encode, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { partitionBusy, partitionRefused } from '../../../cluster/map-commands.ts';
import { type RangeStep, rangeStepCodec } from '../../../cluster/map-format.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { Topic } from '../../peers/index.ts';
import { callPeer, poll } from '../../peers/index.ts';
import {
  awaitsSource,
  callLeader,
  hasReplica,
  ledPartition,
  missingForRanges,
  partitionOf,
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
  room: 'upkeep',
  request: rangeStepCodec,
  response: nothing,
  async answer(control, step) {
    const partition = ledPartition(control.replicas, stepPartitionId(step));
    if (partition.ranging.applied.version >= step.version) return;
    const missing = missingForRanges(partition);
    if (missing !== '')
      throw partitionBusy(partition.id, `the state machine of its leader lacks ${missing}`);
    if (step.kind === 'merge') await awaitSource(control, step);
    // A step must wait for a snapshot that is being written. Waiting before the step is appended
    // keeps writes from queueing behind it.
    await control.replicas.partitions.get(step.targetId)?.snapshots.taking;
    await partition.snapshots.taking;
    checkOpen(control);
    if (partition.stopped !== undefined) throw partition.stopped;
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

interface ReplicaFacts {
  readonly storedVersion: number;
  readonly missingMethods: string;
}

export const replicaTopic: Topic<PartitionId, ReplicaFacts | undefined, Control> = {
  name: 'replica',
  room: 'upkeep',
  request: whole,
  response: optional(record<ReplicaFacts>({ storedVersion: whole, missingMethods: text })),
  answer(control, partitionId) {
    const partition = control.replicas.partitions.get(partitionId);
    if (partition === undefined) return undefined;
    // While a split can still be abandoned, report version 0 (nothing stored), which keeps the
    // split in the map.
    const canBeAbandoned = awaitsSource(control.replicas, partition);
    return {
      storedVersion: canBeAbandoned ? 0 : recoverableRangeVersion(control.replicas, partition),
      missingMethods: missingForRanges(partition),
    };
  },
};

/**
 * The machine itself is asked, because the node's copy of what it reports (`agenda`) lags behind
 * the commands.
 */
export const splitObstacleTopic: Topic<PartitionId, string | undefined, Control> = {
  name: 'split-obstacle',
  isReadOnly: true,
  request: whole,
  response: optional(text),
  async answer({ replicas }, partitionId) {
    const { machine, versioning } = replicas.partitions.get(partitionId) ?? {};
    return versioning && (await machine?.agenda?.())?.splitObstacle;
  },
};

/** @throws PARTITION_REFUSED the state of one of these members must not be split */
export async function checkSplittable(
  { peers }: Control,
  nodeIds: readonly NodeId[],
  call: { readonly request: PartitionId; readonly limits: WaitLimits },
): Promise<void> {
  // Only services have obstacles. A member of an earlier release knows of none.
  if (!peers.releases.hasServices) return;
  const ask = (nodeId: NodeId): Promise<string | undefined> =>
    callPeer(peers, nodeId, { ...call, topic: splitObstacleTopic }).catch((error: unknown) => {
      if (isKommanderError(error)) return undefined;
      throw error;
    });
  const obstacle = (await Promise.all(nodeIds.map(ask))).find((each) => each !== undefined);
  if (obstacle !== undefined) throw partitionRefused(call.request, obstacle);
}

/** @returns undefined if the node does not answer, or does not know the partition */
export async function askReplica(
  control: Control,
  nodeId: NodeId,
  call: { readonly request: PartitionId; readonly limits: WaitLimits },
): Promise<ReplicaFacts | undefined> {
  try {
    return await callPeer(control.peers, nodeId, { ...call, topic: replicaTopic });
  } catch (error) {
    if (isKommanderError(error)) return undefined;
    throw error;
  }
}
