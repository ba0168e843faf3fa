// Schedules the automatic comparisons of replicas' state digests, which detect divergence: at every
// checkpoint, and half a minute after a write while the state is small. The leader begins a
// comparison, and sends each replica the result (the verdict). A follower that was left out, for
// example because it has restarted, asks for one. `comparisons.due` has the partitions that have
// changed since their last comparison, by ascending time.

import { isKommanderError } from '../../../base/errors.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { limitsIn, nowMs } from '../../shared/index.ts';
import { callLeader } from '../leadership/leader-calls.ts';
import { hasRawStore } from '../machine-store/uncertain-store.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import { comparisonsOf, type Due } from '../state/divergence.ts';
import { isRunning, type Partition } from '../state/partition.ts';
import { compareReplicas, compareTopic, verifyMsMax } from './leader-comparison.ts';
import { checkpointComparisonId, sampleOf, smallBytesMax } from './state-sample.ts';

/** The time from a write to its comparison. A follower waits as long again before it asks. */
export const comparisonDelayMs = 25_000;
/**
 * The time limit for a comparison of a small state. Replicas that are further behind are left out,
 * and ask later.
 */
export const smallMsMax = 5_000;
/** Comparisons after writes that a node runs at a time, and begins in one tick. */
const runningMax = 64;

/** Called when a replica has applied entries or restored a snapshot. */
export function noteChanged(replicas: Replicas, { id, machine, applyState }: Partition): void {
  if (machine?.stateDigest === undefined || !replicas.settings.compareReplicas) return;
  const { due } = replicas.comparisons;
  // Thousands of partitions that were never written would otherwise be compared after each
  // election.
  if (applyState.machineIndex === 0) return;
  const index = applyState.lastApplied;
  const existing = due.get(id);
  if (existing !== undefined) existing.lastIndex = index;
  else due.set(id, { lastIndex: index, atMs: nowMs(replicas) + comparisonDelayMs });
}

/** Called when a replica has applied a checkpoint, before it applies another entry. */
export function compareAtCheckpoint(
  replicas: Replicas,
  partition: Partition,
  index: LogIndex,
): void {
  if (partition.machine?.stateDigest === undefined || !replicas.settings.compareReplicas) return;
  // No leader will ask for the digest of a checkpoint that is replayed during a start.
  if (replicas.node.isReplaying || partition.raft.progress.size < 2) return;
  const work = { replicas, partition, deadlineMs: nowMs(replicas) + verifyMsMax };
  const comparisonState = comparisonsOf(replicas.comparisons, partition.id);
  const { digestBytes, digestedAtBytes } = comparisonState;
  const cheapBytesMax = Math.min(smallBytesMax, replicas.settings.checkpointBytes || Infinity);
  // The checkpoints of a machine with its own store do not become rarer as its state grows. So a
  // costly digest waits until as many bytes were written. Each replica counts from its own start,
  // so the leader decides, and asks the others.
  if (hasRawStore(partition) && digestBytes > cheapBytesMax) {
    const { appliedBytes } = partition.retention;
    if (!isLeading(replicas, partition) || appliedBytes - digestedAtBytes < digestBytes) return;
    comparisonState.digestedAtBytes = appliedBytes;
    return trackComparison(replicas, partition, compareReplicas(work, { kind: 'call' }));
  }
  const sampleRequest = {
    partitionId: partition.id,
    index,
    isOnlyIfSmall: false,
    focus: undefined,
  };
  // Every replica computes its digest now, unasked, while its state is still at the checkpoint.
  void sampleOf(replicas, partition, { ...sampleRequest, comparisonId: checkpointComparisonId });
  if (!isLeading(replicas, partition)) return;
  trackComparison(replicas, partition, compareReplicas(work, { kind: 'checkpoint', index }));
}

/** Begins the comparisons that are due. Called at every tick. */
export function tickComparisons(replicas: Replicas): void {
  const { comparisons } = replicas;
  if (comparisons.due.size === 0 || replicas.node.state !== 'running') return;
  const now = nowMs(replicas);
  for (const [id, due] of comparisons.due) {
    // Until `spentUntilMs`, earlier digests have used up their share of the processor.
    if (due.atMs > now || comparisons.spentUntilMs > now) return;
    if (comparisons.runningCount >= runningMax) return;
    comparisons.due.delete(id);
    const partition = replicas.partitions.get(id);
    if (partition !== undefined && isRunning(partition)) beginComparison(replicas, partition, due);
  }
}

/**
 * A leader compares at once. A follower first waits another `comparisonDelayMs` for the leader's
 * verdict to reach `awaitedIndex`, and asks for a comparison only if it has not.
 */
function beginComparison(
  replicas: Replicas,
  partition: Partition,
  { lastIndex, awaitedIndex }: Due,
): void {
  const { comparisons } = replicas;
  const { comparedIndex, isLarge } = comparisonsOf(comparisons, partition.id);
  if (comparedIndex >= lastIndex || isLarge) return;
  const limits = limitsIn(replicas, smallMsMax);
  if (isLeading(replicas, partition)) {
    const work = { replicas, partition, deadlineMs: limits.deadlineMs };
    trackComparison(replicas, partition, compareReplicas(work, { kind: 'write' }));
  } else if (comparedIndex < (awaitedIndex ?? 0)) {
    const request = { partitionId: partition.id, timeoutMs: smallMsMax, isOnlyIfSmall: true };
    const call = { topic: compareTopic, request, limits };
    trackComparison(replicas, partition, callLeader(replicas, partition, call));
  } else {
    const atMs = nowMs(replicas) + comparisonDelayMs;
    comparisons.due.set(partition.id, { lastIndex, atMs, awaitedIndex: lastIndex });
  }
}

function trackComparison(
  replicas: Replicas,
  { id: partitionId }: Partition,
  comparing: Promise<unknown>,
): void {
  replicas.comparisons.runningCount += 1;
  comparing
    .finally(() => replicas.comparisons.runningCount--)
    .catch((error: unknown) => {
      const level = isKommanderError(error) ? 'debug' : 'error';
      replicas.observe({ level, name: 'comparison-failed', fields: { partitionId, error } });
    });
}
