// Decides how many entries may be in a partition's log without being applied: its window, as in
// TCP. An appended write must be stored and applied even if its caller has gone, and reads, new
// leaders and restarts wait for it. So the window is what the partition completes in a short time.
// `admission.ts` keeps further writes out of the log.
//
// The time of the state machine is measured directly. Any other limit, such as a disk, the network
// or a busy thread, shows in the latency of writes, of which one at a time is sampled. If that is
// too high, the window is cut. If that only costs throughput, the latency does not depend on the
// load, as with a distant quorum or a slow sync. It then counts as `baseMs`, and the cut is undone.
// So does a latency that jumps although the load has not.

import { nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Admission, Proposal, Sample } from '../state/proposals.ts';

const windowLimits = {
  /** The time for which entries may wait behind others. */
  delayMs: 250,
  /** A round of this length is short enough to try a part of a burst before the rest follows. */
  quickMs: 20,
  /** That part. */
  trialCount: 2_048,
  /** One slow call of a machine, such as its first, does not make the window smaller than this. */
  applyCountMin: 16,
  /** The election timeouts of backlog at which a slow replica is sure to count as lagging. */
  lagElections: 3,
} as const;

/** The entries that wait, including those that this node has forwarded. */
export function backlogOf({ raft, applyState }: Partition, { sentCount }: Admission): number {
  return Math.max(raft.log.lastIndex - applyState.lastApplied, sentCount);
}

/** The latency that a full window may have. */
export function targetMsOf(replicas: Replicas, partition: Partition): number {
  const { delayMs, lagElections } = windowLimits;
  const lagMs = partition.lag.isSlow ? lagElections * replicas.settings.electionMs : 0;
  // A machine whose calls are slow at any size reaches its capacity only with large batches.
  const { ms, count, loneMs } = partition.applyState.recentCalls;
  const batchMs = 4 * ms < loneMs * count ? Math.min(12 * loneMs, 4 * delayMs) : 0;
  return Math.max(delayMs, batchMs) + lagMs + 3 * (partition.proposals.admission?.baseMs ?? 0);
}

/** In entries; infinite while no limit is known. */
export function windowOf(replicas: Replicas, partition: Partition): number {
  const { admission } = partition.proposals;
  const applyCount = targetMsOf(replicas, partition) / commandMsOf(replicas, partition);
  const cutCount = admission?.cutCount ?? Infinity;
  const trialCount = admission?.trialCount ?? Infinity;
  const { windowMax = Infinity } = replicas.thresholds;
  return Math.min(
    Math.max(windowLimits.applyCountMin, applyCount),
    cutCount,
    trialCount,
    windowMax,
  );
}

/** Whether so many callers may share a proposal, which is admitted or held as a whole. */
export function fitsWindow(replicas: Replicas, partition: Partition, count: number): boolean {
  // Looking at every eighth is exact enough.
  return count % 8 !== 0 || count <= windowOf(replicas, partition) / 4;
}

/** The time that one more command takes in the machine, on a thread that the partitions share. */
export function commandMsOf(
  { turns, cluster, partitions }: Replicas,
  partition: Partition,
): number {
  // The target of a split gets its share of the load before it has applied much.
  const isNew = partition.applyState.recentCalls.count < 8;
  const origin = isNew ? cluster.map.entries.get(partition.id)?.origin : undefined;
  const parent = origin?.kind === 'split' ? partitions.get(origin.parentId) : undefined;
  const { ms, count, callCount, loneMs } = (parent ?? partition).applyState.recentCalls;
  // A machine that syncs in every call may take no longer for many commands than for one.
  const fixedMs = loneMs > windowLimits.quickMs ? callCount * loneMs : 0;
  return ms > fixedMs ? ((ms - fixedMs) / count) * Math.max(1, turns.toApply.size) : 0;
}

/** How many more entries this node may put into the log now. */
export function roomOf(replicas: Replicas, partition: Partition, admission: Admission): number {
  const { sentCount, heldCount, releasedCount, share, sample, cutCount } = admission;
  // If the sampled write has not reached the log, only another can end the sample.
  if (isOverdue(replicas, partition, admission))
    return sentCount === 0 && sample?.proposal.firstIndex === 0 ? 1 : 0;
  const window = windowOf(replicas, partition);
  // A part of the window is always this node's, so that other nodes cannot starve its callers.
  const ownRoom = window / 4 - sentCount;
  const freeRoom = window - backlogOf(partition, admission);
  if (heldCount === 0) return Math.max(ownRoom, freeRoom);
  // All nodes see the same room at the same time, so each takes little more than its share.
  const room = Math.max(ownRoom, Math.min(freeRoom, 1.25 * share * window - sentCount));
  // Held writes leave in portions, which share their messages and syncs.
  if (room < window / 8) return 0;
  // With all of them in one sync, the disk would be idle while the answers travel.
  return cutCount === Infinity ? room : Math.min(room, window / 2 - releasedCount);
}

/** Whether the sampled write is late already, so that the window is about to be cut. */
function isOverdue(replicas: Replicas, partition: Partition, admission: Admission): boolean {
  const { sample, cutCount, baseMs = 0 } = admission;
  if (sample === undefined || backlogOf(partition, admission) < 2 * windowLimits.applyCountMin)
    return false;
  const targetMs = targetMsOf(replicas, partition);
  // Until the first cut, nothing else may stop a spike.
  return (
    nowMs(replicas) - sample.atMs > (cutCount === Infinity ? targetMs - baseMs : 1.5 * targetMs)
  );
}

/** Called before writes are admitted. Takes in what no answer to a caller has shown. */
export function reviewWindow(replicas: Replicas, partition: Partition, admission: Admission): void {
  const { heldCount, baseMs = 0 } = admission;
  const isIdle = backlogOf(partition, admission) === 0;
  if (isIdle || admission.sample?.term !== partition.raft.currentTerm)
    admission.sample = admission.nextSample = undefined;
  // If every sync has become slow, a burst has no time for a trial.
  const { fixedMs } = replicas.writer.recentSyncs;
  if (isIdle && heldCount === 0 && fixedMs > baseMs + windowLimits.delayMs / 2) {
    admission.baseMs = fixedMs;
    admission.trialCount = Infinity;
  }
}

export function isApplied({ applyState }: Partition, { proposal }: Sample): boolean {
  return proposal.firstIndex > 0 && lastIndexOf(proposal) <= applyState.lastApplied;
}

function lastIndexOf({ firstIndex, entryCount }: Proposal): number {
  return firstIndex + entryCount - 1;
}

/** Called with the last of the writes that were just admitted. */
export function beginSample(
  replicas: Replicas,
  { applyState, retention, raft }: Partition,
  admission: Admission,
  proposal: Proposal,
): void {
  const sample = {
    proposal,
    atMs: nowMs(replicas),
    sentCount: admission.sentCount,
    lastApplied: applyState.lastApplied,
    appliedCount: replicas.meters.appliedEntries,
    appliedBytes: retention.appliedBytes,
    term: raft.currentTerm,
  };
  if (admission.sample === undefined) admission.sample = sample;
  else admission.nextSample = sample;
  admission.sampledTick = replicas.node.tickCount;
}

/** Called when the sampled write, or a later one, is applied. */
export function endSample(
  replicas: Replicas,
  partition: Partition,
  admission: Admission,
  sample: Sample,
): void {
  const { cutAt, cutCount, latencyMs, workCount, workBytes } = admission;
  // Only now is it known how many entries other nodes have sent meanwhile.
  const count = Math.max(sample.sentCount, lastIndexOf(sample.proposal) - sample.lastApplied);
  const { delayMs, quickMs, trialCount } = windowLimits;
  admission.sample = admission.nextSample;
  admission.nextSample = admission.cutAt = undefined;
  // An election says nothing about the capacity.
  if (sample.term !== partition.raft.currentTerm) return;
  const ms = nowMs(replicas) - sample.atMs;
  admission.latencyMs = ms;
  admission.share = (admission.share + sample.sentCount / count) / 2;
  admission.lowestMs = Math.min(
    ms,
    admission.heldCount > 0 ? admission.lowestMs : 1.1 * admission.lowestMs + 1,
  );
  // That of the whole node, because other partitions may take what this one gives up.
  admission.workCount = replicas.meters.appliedEntries - sample.appliedCount;
  admission.workBytes = partition.retention.appliedBytes - sample.appliedBytes;
  const throughput = admission.workCount / ms;
  const growth = Math.max(admission.workCount / workCount, admission.workBytes / workBytes);
  const hasJumped =
    latencyMs < delayMs / 2 && ms > Math.max(delayMs, 8 * growth * latencyMs) && growth < 3;
  const wasCutInVain =
    cutAt !== undefined && count < cutAt.count / 2 && throughput < cutAt.throughput / 3;
  const isBase = count === 1 || hasJumped || wasCutInVain;
  let baseMs = Math.min(admission.baseMs ?? delayMs, ms);
  if (isBase) baseMs = Math.max(0, ms - (count - 1) * commandMsOf(replicas, partition));
  // The base may have been measured in a stall, or behind the writes of others.
  else if (admission.heldCount > 0 && ms > 2.5 * baseMs + delayMs / 2)
    baseMs = Math.max(0.75 * baseMs, Math.min(baseMs, admission.lowestMs));
  baseMs = Math.max(baseMs, Math.min(ms, replicas.writer.recentSyncs.fixedMs));
  admission.baseMs = baseMs;
  admission.entryMs = (ms - baseMs) / count;

  const targetMs = targetMsOf(replicas, partition);
  const fittingCount = (count * targetMs) / ms;
  if (ms > 2 * baseMs + delayMs / 2) admission.trialCount = Math.max(1, 2 * fittingCount);
  else admission.trialCount = baseMs < quickMs ? Math.max(trialCount, fittingCount) : Infinity;
  if (ms > 1.5 * targetMs) {
    admission.cutCount = Math.max(1, 0.75 * fittingCount);
    admission.cutAt = cutAt ?? { count, throughput };
  } else if (wasCutInVain) admission.cutCount = 4 * cutAt.count;
  // The window grows even at the target, or a latency that happens to equal it would freeze it.
  else if (ms > targetMs / 2)
    admission.cutCount = Math.max(cutCount, 1.25 * Math.min(count, cutCount));
  else if (count < cutCount / 2 && admission.heldCount === 0) admission.cutCount = Infinity;
  else admission.cutCount = Math.max(cutCount, fittingCount);
}
