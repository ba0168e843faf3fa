// The leader appends a step when a timer of its service is due. The step names no timer: each
// replica fires those that are due at the entry's time and removes them. So a step that is lost or
// repeated does no harm, and a new leader needs nothing but its state.

import { encode } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { type Agenda, type ServiceStep, serviceStepCodec } from '../../../ports/service-steps.ts';
import { Role } from '../../../raft/types.ts';
import { timestampWallMs } from '../../../time/timestamp.ts';
import type { CommitResult } from '../../shared/index.ts';
import { limitsIn, OutgoingPayload, systemTypes, typeBytes, waited } from '../../shared/index.ts';
import { submitProposal } from '../proposals/proposals.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { LocalOrigin, Proposal } from '../state/proposals.ts';

/** Called when a replica has applied entries, among them the first entry of each leader. */
export function noteAgendaChanged({ agendas }: Replicas, partition: Partition): void {
  if (partition.raft.role === Role.leader && partition.machine?.agenda !== undefined)
    agendas.changed.add(partition);
}

/** Called at every tick. It wakes a sleeping partition only to append a step. */
export function tickAgendas(replicas: Replicas): void {
  const { changed, pending, busy } = replicas.agendas;
  if (replicas.node.state !== 'running' || changed.size + pending.size === 0) return;
  const timeMs = timeMsOf(replicas);
  for (const [partition, agenda] of pending) {
    if (!isLed(replicas, partition)) pending.delete(partition);
    else if (isDue(agenda, timeMs)) changed.add(partition);
  }
  for (const partition of changed) {
    if (!isLed(replicas, partition)) changed.delete(partition);
    else if (!busy.has(partition)) void attend(replicas, partition);
  }
}

/**
 * Fires timers until none is due. One step is under way at a time, so other writes come between
 * the steps. It never rejects: the next tick tries again.
 */
async function attend(replicas: Replicas, partition: Partition): Promise<void> {
  const { changed, pending, busy } = replicas.agendas;
  busy.add(partition);
  try {
    while (isLed(replicas, partition) && replicas.node.state === 'running') {
      changed.delete(partition);
      const agenda = await partition.machine?.agenda?.();
      if (agenda?.dueMs === undefined) pending.delete(partition);
      else pending.set(partition, agenda);
      if (agenda === undefined || !isDue(agenda, timeMsOf(replicas))) return;
      await submitStep(replicas, partition, { kind: 'fire' });
    }
  } catch (error) {
    changed.add(partition);
    const level = isKommanderError(error) ? 'debug' : 'error';
    replicas.observe({
      level,
      name: 'service-step-failed',
      fields: { partitionId: partition.id, error },
    });
  } finally {
    busy.delete(partition);
  }
}

/** Resolves when this node has applied the step. @throws as `replicate` */
function submitStep(
  replicas: Replicas,
  partition: Partition,
  step: ServiceStep,
): Promise<CommitResult> {
  const payload = new OutgoingPayload(
    typeBytes(systemTypes.service),
    encode(serviceStepCodec, step),
  );
  const rangeVersion = partition.ranging.applied.version;
  return waited<CommitResult>(limitsIn(replicas), (wait) => {
    const handling = {
      isBatch: false,
      mayForward: false,
      origin: new LocalOrigin(wait),
      rangeVersion,
    };
    submitProposal(replicas, partition, new Proposal([payload], handling));
  });
}

/** The timers of a sealed partition fire in the target of its merge. */
function isLed({ partitions }: Replicas, partition: Partition): boolean {
  const { id, raft, stopped, ranging } = partition;
  if (partitions.get(id) !== partition || ranging.applied.sealedFor !== undefined) return false;
  return raft.role === Role.leader && stopped === undefined;
}

function isDue({ dueMs }: Agenda, timeMs: number): boolean {
  return dueMs !== undefined && dueMs <= timeMs;
}

/** No later entry of this leader has an earlier time. */
function timeMsOf({ time }: Replicas): number {
  return timestampWallMs(time.hybrid.now());
}
