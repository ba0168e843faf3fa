// What the driver of a split or merge asks of the nodes that hold its partitions.

import { encode, nothing, optional, record, text, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { partitionBusy } from '../../../cluster/map-commands.ts';
import { type RangeStep, rangeStepCodec } from '../../../cluster/map-format.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import { type Host, nowMs } from '../../host.ts';
import { callPeer, ledPartition, type Topic } from '../../peers/calls.ts';
import { checkOpen, limitsOf } from '../../replica/calls/arguments.ts';
import { submitProposal } from '../../replica/proposals/proposals.ts';
import { securedVersion } from '../../replica/ranges/fence.ts';
import { missingMethods } from '../../replica/ranges/range-machine.ts';
import { hasReplica } from '../../replica/state/partition.ts';
import { LocalOrigin, systemProposal } from '../../replica/state/proposals.ts';
import type { CommitResult } from '../../shared/api/node.ts';
import { systemTypes } from '../../shared/formats/system-types.ts';
import { type WaitLimits, waited } from '../../shared/wait.ts';
import { backOff } from './adoption.ts';

/** The partition in whose log the step stands. */
export function stepPartitionId(step: RangeStep): PartitionId {
  return step.kind === 'merge' ? step.targetId : step.sourceId;
}

/** The leader answers when the step is committed and it has begun to apply it, now or earlier. */
export const stepTopic: Topic<RangeStep, void> = {
  name: 'range-step',
  isUpkeep: true,
  request: rangeStepCodec,
  response: nothing,
  async answer(host, step) {
    const partition = ledPartition(host, stepPartitionId(step));
    if (partition.ranging.applied.version >= step.version) return;
    const missing = missingMethods(partition.machine);
    if (missing !== '')
      throw partitionBusy(partition.id, `the state machine of its leader lacks ${missing}`);
    if (step.kind === 'merge') await awaitSource(host, step);
    // A step waits for a snapshot that is being written. Here, writes do not wait with it.
    await host.partitions.get(step.targetId)?.snapshots.taking;
    await partition.snapshots.taking;
    checkOpen(host);
    if (partition.stopped !== undefined) throw partition.stopped;
    await waited<CommitResult>(limitsOf(host, {}), (wait) => {
      const data = encode(rangeStepCodec, step);
      submitProposal(
        host,
        partition,
        systemProposal(systemTypes.range, data, new LocalOrigin(wait), false),
      );
    });
  },
};

/** The leader may not be among the first to store the sealed source. A refusal would make the driver begin again. */
async function awaitSource(host: Host, step: RangeStep): Promise<void> {
  const source = host.partitions.get(step.sourceId);
  if (source === undefined || !hasReplica(source)) return;
  const { tickMs, electionTicks } = host.settings;
  const limits = { deadlineMs: nowMs(host) + tickMs * electionTicks, signal: undefined };
  while (securedVersion(host, source) < step.version && nowMs(host) < limits.deadlineMs) {
    checkOpen(host);
    await backOff(host, limits, Number.POSITIVE_INFINITY);
  }
}

interface ReplicaFacts {
  readonly storedVersion: number;
  readonly missingMethods: string;
}

export const replicaTopic: Topic<PartitionId, ReplicaFacts | undefined> = {
  name: 'replica',
  isUpkeep: true,
  request: whole,
  response: optional(record<ReplicaFacts>({ storedVersion: whole, missingMethods: text })),
  answer(host, partitionId) {
    const partition = host.partitions.get(partitionId);
    if (partition === undefined) return undefined;
    return {
      storedVersion: securedVersion(host, partition),
      missingMethods: missingMethods(partition.machine),
    };
  },
};

/** @returns undefined if the node does not answer, or does not know the partition */
export async function askReplica(
  host: Host,
  nodeId: NodeId,
  question: { readonly request: PartitionId; readonly limits: WaitLimits },
): Promise<ReplicaFacts | undefined> {
  try {
    return await callPeer(host, nodeId, { ...question, topic: replicaTopic });
  } catch (error) {
    if (isKommanderError(error)) return undefined;
    throw error;
  }
}
