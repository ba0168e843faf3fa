// The steps that the leader puts at the front of the queue when a write or timer needs them. So the
// write waits for no round trip, and an idle partition gets no step.
//
// - The limit says how much memory one SQL statement of a command may hold, so that all replicas
//   fail the same commands (`sqlite/statement-memory.ts`). The leader takes it from its own heap.
//   It ends with the term, because the next leader may have another heap.
// - `transact` makes commands transactions and brings the secret of their random numbers. A new
//   partition begins with it (`version-switch.ts`).
// - `check` takes its place once the cluster's generation allows that.

import { type LeaderStep, statementLimitStep } from '../../../../ports/service-steps.ts';
import { isAtVersion } from '../../range-versions.ts';
import { commandWaitOf, runsCommands } from '../../service-versions/own-version.ts';
import type { Replicas } from '../../state/context.ts';
import type { Partition } from '../../state/partition.ts';
import type { Proposal } from '../../state/proposals.ts';
import { dueKeeping, mayAppendSteps, newSecret, noteStepFailed, submitStep } from './steps.ts';

/** Whether the proposal is a write, before which `submitLimit` must be called. */
export function awaitsLimit(replicas: Replicas, partition: Partition, proposal: Proposal): boolean {
  const isWrite = proposal.systemType === undefined || proposal.request !== undefined;
  return isWrite && dueLimitOf(replicas, partition) !== undefined;
}

/** Puts the limit at the front of the queue. */
export function submitLimit(replicas: Replicas, partition: Partition): void {
  submitFire(replicas, partition).catch((error: unknown) =>
    noteStepFailed(replicas, partition, error),
  );
}

/** Appends the step that fires timers. It has the limit, if that is due. @throws as `submitStep` */
export async function submitFire(replicas: Replicas, partition: Partition): Promise<void> {
  const { versionState, raft } = partition;
  const bytes = dueLimitOf(replicas, partition);
  const step: LeaderStep =
    bytes === undefined ? { kind: 'fire' } : statementLimitStep(bytes, dueKeeping(partition));
  if (versionState && bytes !== undefined)
    versionState.statementLimit = { term: raft.currentTerm, bytes };
  try {
    await submitStep(replicas, partition, step);
  } catch (error) {
    // The step may have been appended or not, so the next write brings another one.
    if (versionState?.statementLimit && bytes !== undefined)
      versionState.statementLimit = { ...versionState.statementLimit, bytes: undefined };
    throw error;
  }
}

/** The limit that the log should get now; undefined if the log has it. */
function dueLimitOf(replicas: Replicas, partition: Partition): number | undefined {
  const { versionState, raft } = partition;
  const ownBytes = versionState?.facts._statementBytesMax;
  if (versionState === undefined || ownBytes === undefined) return undefined;
  // A partition with the earlier format of the journal runs its statements without a limit.
  if (versionState.facts._rules?.journal !== 'applied') return undefined;
  const { statementLimit } = versionState;
  const loggedBytes = statementLimit?.term === raft.currentTerm ? statementLimit.bytes : 0;
  if (ownBytes === loggedBytes || replicas.cluster.genesis.isReadOnly) return undefined;
  return mayAppendSteps(replicas, partition) ? ownBytes : undefined;
}

/**
 * Puts `check` or `transact` at the front of the queue, if the first proposal waits for it. A step
 * that is refused or lost leaves the commands waiting for the next one.
 * @returns whether it has tried
 */
export function trySubmitCommandStep(replicas: Replicas, partition: Partition): boolean {
  const kind = commandWaitOf(replicas, partition);
  if (kind === undefined || kind === 'switch') return false;
  const { versionState, keyRange, proposals } = partition;
  const [first] = proposals.queue;
  if (versionState === undefined || first === undefined || !runsCommands(first)) return false;
  if (!isAtVersion(partition, keyRange.applied.version)) return false;
  const { version } = versionState.facts;
  const secret = newSecret(replicas, partition);
  submitStep(replicas, partition, { kind, version, secret }).catch((error: unknown) =>
    noteStepFailed(replicas, partition, error),
  );
  return true;
}
