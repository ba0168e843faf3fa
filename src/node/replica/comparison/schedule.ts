// When replicas are compared without being asked: at every checkpoint, and half a minute after a write while the state is small.
// The leader begins a comparison. A follower that was left out, for example because it has restarted, asks for one.

import { isKommanderError } from '../../../base/errors.ts';
import type { LogIndex } from '../../../raft/types.ts';
import { type Host, isLeading, nowMs } from '../../host.ts';
import { callLeader } from '../../peers/calls.ts';
import { compareTopic, verifyMsMax } from '../../services/comparison/verifying.ts';
import { comparisonsOf, type Due } from '../state/comparison.ts';
import { hasReplica, type Partition } from '../state/partition.ts';
import { compareReplicas } from './comparing.ts';
import { checkpointComparisonId, sampleOf } from './sampling.ts';

/** From a write to its comparison. A follower waits as long again before it asks. */
export const comparisonDelayMs = 25_000;
/** For a comparison of a small state. Replicas that are further behind are left out, and ask later. */
const smallMsMax = 5_000;
/** Comparisons after writes that a node runs at a time, and begins in one tick. */
const runningMax = 64;

/** Called when a replica has applied entries or restored a snapshot. */
export function noteChanged(host: Host, { id, machine, applying }: Partition): void {
  if (machine?.stateDigest === undefined || !host.settings.compareReplicas) return;
  const { due } = host.comparisons;
  // Thousands of partitions that were never written would otherwise be compared after each election.
  if (applying.machineIndex === 0) return;
  const index = applying.lastApplied;
  const known = due.get(id);
  if (known !== undefined) known.lastIndex = index;
  else due.set(id, { lastIndex: index, atMs: nowMs(host) + comparisonDelayMs });
}

/** Called when a replica has applied a checkpoint, before it applies another entry. */
export function compareAtCheckpoint(host: Host, partition: Partition, index: LogIndex): void {
  if (partition.machine?.stateDigest === undefined || !host.settings.compareReplicas) return;
  // Nobody asks for the checkpoints that a start applies again.
  if (host.isReplaying || partition.raft.progress.size < 2) return;
  const wanted = { partitionId: partition.id, index, isOnlyIfSmall: false, focus: undefined };
  void sampleOf(host, partition, { ...wanted, comparisonId: checkpointComparisonId });
  if (!isLeading(host, partition)) return;
  const work = { host, partition, deadlineMs: nowMs(host) + verifyMsMax };
  run(host, partition, compareReplicas(work, { kind: 'checkpoint', index }));
}

/** Begins the comparisons that are due. Called at every tick. */
export function tickComparisons(host: Host): void {
  const { comparisons } = host;
  if (comparisons.due.size === 0 || host.state !== 'running') return;
  const now = nowMs(host);
  for (const [id, due] of comparisons.due) {
    if (due.atMs > now || comparisons.spentUntilMs > now) return;
    if (comparisons.runningCount >= runningMax) return;
    comparisons.due.delete(id);
    const partition = host.partitions.get(id);
    if (partition !== undefined && hasReplica(partition) && partition.stopped === undefined)
      begin(host, partition, due);
  }
}

function begin(host: Host, partition: Partition, { lastIndex, awaitedIndex }: Due): void {
  const { comparisons } = host;
  const { comparedIndex, isLarge } = comparisonsOf(comparisons, partition.id);
  if (comparedIndex >= lastIndex || isLarge) return;
  const deadlineMs = nowMs(host) + smallMsMax;
  if (isLeading(host, partition)) {
    run(host, partition, compareReplicas({ host, partition, deadlineMs }, { kind: 'write' }));
  } else if (comparedIndex < (awaitedIndex ?? 0)) {
    const request = { partitionId: partition.id, timeoutMs: smallMsMax, isOnlyIfSmall: true };
    const limits = { deadlineMs, signal: undefined };
    run(host, partition, callLeader(host, partition, { topic: compareTopic, request, limits }));
  } else {
    const atMs = nowMs(host) + comparisonDelayMs;
    comparisons.due.set(partition.id, { lastIndex, atMs, awaitedIndex: lastIndex });
  }
}

function run(host: Host, { id: partitionId }: Partition, comparing: Promise<unknown>): void {
  host.comparisons.runningCount += 1;
  comparing
    .finally(() => host.comparisons.runningCount--)
    .catch((error: unknown) => {
      const level = isKommanderError(error) ? 'debug' : 'error';
      host.observe({ level, name: 'comparison-failed', fields: { partitionId, error } });
    });
}
