// Lengthens the election timeout while the configured one is too short for this cluster, and
// shortens it again. It grows for all partitions when this node's disk or event loop stalls, and
// for one partition when its elections fail. To Raft, a longer timeout is a slower clock, so safety
// does not depend on anything here. docs/internals/raft.md#slow-nodes-and-links has the reasons.

import { assert } from '../../../base/assert.ts';
import { termAt } from '../../../raft/log.ts';
import { scaleElectionTimeout } from '../../../raft/raft.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { guard } from '../turns.ts';

export const timeoutLimits = {
  /** The largest multiple of the configured timeout. */
  scaleMax: 32,
  /**
   * A stall is remembered for this multiple of its length. That spans several slow writes, whose
   * times vary widely, and pauses that hit one node after another.
   */
  stallMemory: 8,
  /** After this many (lengthened) timeouts with a working leader, the backoff is halved. */
  calmTimeouts: 4,
} as const;

/** One split vote is no sign of trouble, so the timeout doubles from the second failure on. */
const failureCountMax = Math.log2(timeoutLimits.scaleMax) + 1;

/**
 * Called at every tick. A write is measured in ticks, so that a pause of the process does not count
 * as a slow disk.
 * @param latenessMs by which the timer has missed this tick
 */
export function measureStalls(replicas: Replicas, latenessMs: number): void {
  const { ownStalls: stalls, settings, node } = replicas;
  const { busySinceMs } = replicas.writer;
  noteStall(replicas, latenessMs / settings.tickMs);
  if (busySinceMs !== stalls.writeSinceMs) {
    noteStall(replicas, stalls.writeTicks);
    stalls.writeSinceMs = busySinceMs;
    stalls.writeTicks = 0;
  }
  if (busySinceMs !== undefined) stalls.writeTicks += 1;
  if (stalls.untilTicks.size === 0) return;
  for (const [scale, untilTick] of stalls.untilTicks)
    if (untilTick < node.tickCount) stalls.untilTicks.delete(scale);
  stalls.timeoutFactor = Math.max(1, ...stalls.untilTicks.keys());
}

/**
 * The timeout becomes at least twice the stall: a vote may wait for one write, and needs another.
 */
function noteStall({ ownStalls, settings, node }: Replicas, ticks: number): void {
  if (2 * ticks <= settings.electionTicks) return;
  const doublings = Math.ceil(Math.log2((2 * ticks) / settings.electionTicks));
  const scale = Math.min(2 ** doublings, timeoutLimits.scaleMax);
  const countedTicks = Math.min(ticks, timeoutLimits.scaleMax * settings.electionTicks);
  const untilTick = node.tickCount + timeoutLimits.stallMemory * countedTicks;
  ownStalls.untilTicks.set(scale, Math.max(untilTick, ownStalls.untilTicks.get(scale) ?? 0));
}

/** This node's election timeout, as it will be if the running write ends now, without the bound. */
export function ownTimeoutMs({ ownStalls, settings }: Replicas): number {
  const writeMs = ownStalls.writeTicks * settings.tickMs;
  return Math.max(ownStalls.timeoutFactor * settings.electionMs, 2 * writeMs);
}

/** Gives a core its present timeout. Called before each of its ticks. */
export function adaptTimeout(replicas: Replicas, partition: Partition): void {
  const { raft, electionBackoff } = partition;
  // Nodes often stall while they start. Keep the timeout until the replica has seen a leader or an
  // election: until then, a longer one would protect nothing.
  electionBackoff.isFresh &&=
    raft.leader === undefined && raft.currentTerm === electionBackoff.term;
  if (electionBackoff.isFresh) return;
  if (electionBackoff.term !== raft.currentTerm || !electionBackoff.hasCommitted)
    reviewTerm(replicas, partition);
  if (electionBackoff.failureCount > 0 && electionBackoff.hasCommitted)
    forgetFailures(replicas, partition);
  const scale = Math.max(replicas.ownStalls.timeoutFactor, backoffScale(partition));
  assert(scale <= timeoutLimits.scaleMax, 'the election timeout is bounded');
  if (scale !== raft.electionScale)
    guard(replicas, partition, () => scaleElectionTimeout(raft, scale));
}

/**
 * A term has failed if it ends before an entry of it is committed. Pre-votes begin no term, so a
 * replica that is merely cut off keeps its timeout.
 */
function reviewTerm({ node }: Replicas, partition: Partition): void {
  const { raft, electionBackoff } = partition;
  if (electionBackoff.term !== raft.currentTerm && !electionBackoff.hasCommitted)
    countFailures(partition, 1);
  electionBackoff.term = raft.currentTerm;
  electionBackoff.hasCommitted = termAt(raft.log, raft.log.commitIndex) === raft.currentTerm;
  electionBackoff.calmSinceTick = node.tickCount;
}

/**
 * Forgets one failure per calm period. A sleeping replica gets no ticks, so several periods may
 * have passed.
 */
function forgetFailures({ node, settings }: Replicas, partition: Partition): void {
  const { electionBackoff } = partition;
  while (electionBackoff.failureCount > 0) {
    const calmTicks = timeoutLimits.calmTimeouts * backoffScale(partition) * settings.electionTicks;
    if (node.tickCount < electionBackoff.calmSinceTick + calmTicks) return;
    electionBackoff.calmSinceTick += calmTicks;
    electionBackoff.failureCount -= 1;
  }
}

/**
 * For a leader that steps down because its entries do not arrive. It has the longest log, and would
 * win the next election. Counting extra failures makes its timeout four times as long, so it
 * campaigns after all others.
 */
export function delayNextCampaign({ node }: Replicas, partition: Partition): void {
  const { electionBackoff } = partition;
  countFailures(partition, electionBackoff.failureCount === 0 ? 3 : 2);
  electionBackoff.calmSinceTick = node.tickCount;
}

function countFailures({ electionBackoff }: Partition, count: number): void {
  electionBackoff.failureCount = Math.min(electionBackoff.failureCount + count, failureCountMax);
}

/** The factor that the failures of this partition ask for. */
export function backoffScale({ electionBackoff }: Partition): number {
  return 2 ** Math.max(0, electionBackoff.failureCount - 1);
}
