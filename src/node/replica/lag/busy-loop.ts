// The part of the comparison of speeds (`speeds.ts`) that concerns the event loop, and so the whole
// node. A leader whose application takes long turns still sends its heartbeats, but every call in
// the cluster waits for several of those turns. So it gives way if a quorum is much quicker.
//
// If leading is itself the load, the successor becomes busy just as the former leader recovers.
// The successor then stays, or the leadership would go round.

import { nothing, optional, record, whole } from '../../../base/codec.ts';
import { isKommanderError } from '../../../base/errors.ts';
import { isMajority } from '../../../raft/quorum.ts';
import type { ReplicaId } from '../../../raft/types.ts';
import { callPeer, isUnknownCall, type Topic } from '../../peers/index.ts';
import { limitsIn, nowMs } from '../../shared/index.ts';
import { logGivenAway } from '../leadership/giving-up.ts';
import { transfersMax, tryTransfer } from '../leadership/handing-over.ts';
import { priorityOf, transferCandidates } from '../leadership/successors.ts';
import { isLeading } from '../replicas.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import { cannotStore } from './lagging-replica.ts';

/** Times are in milliseconds, because a busy node has few ticks. */
const loopLimits = {
  /** A loop is busy while its ticks are late by this much on average. */
  delayMs: 100,
  /** A leader gives way once its loop has been busy for so long. */
  lastingMs: 3_000,
  /** A peer is much quicker if its recent delays are shorter by this factor. */
  quickerFactor: 4,
  /** A node that becomes busy so soon after a peer has given way has inherited that peer's load. */
  inheritanceMs: 10_000,
  /** It then stays until it has not been busy for so long. */
  stayMs: 600_000,
  /** The weight of a tick in the average delay, and what each tick leaves of the peak. */
  tickWeight: 1 / 4,
  peakDecay: 31 / 32,
} as const;

interface LoopSpeed {
  /** Undefined if the node is unfit to lead for another reason. */
  readonly peakMs: number | undefined;
  readonly gaveWayAgoMs: number | undefined;
}

export const loopSpeedTopic: Topic<void, LoopSpeed, Replicas> = {
  name: 'loop-speed',
  callLimit: 'upkeep',
  isReadOnly: true,
  isUrgent: true,
  request: nothing,
  response: record<LoopSpeed>({ peakMs: optional(whole), gaveWayAgoMs: optional(whole) }),
  answer(replicas) {
    const { loop, hasPersistentLag, isApplicationSilent } = replicas.lag;
    const isUnfit = cannotStore(replicas) || hasPersistentLag || isApplicationSilent;
    const { peakMs, gaveWayAtMs } = loop;
    return {
      peakMs: isUnfit ? undefined : Math.round(peakMs),
      gaveWayAgoMs:
        gaveWayAtMs === undefined ? undefined : Math.round(nowMs(replicas) - gaveWayAtMs),
    };
  },
};

/** Called at every tick. @param latenessMs by which the timer has missed this tick */
export function tickBusyLoop(replicas: Replicas, latenessMs: number): void {
  const { loop } = replicas.lag;
  loop.delayMs += loopLimits.tickWeight * (latenessMs - loop.delayMs);
  loop.peakMs = Math.max(loop.delayMs, loopLimits.peakDecay * loop.peakMs);
  if (loop.delayMs < loopLimits.delayMs) loop.busySinceMs = undefined;
  else loop.busySinceMs ??= nowMs(replicas);
  if (!isLoopBusy(replicas)) return;
  const now = nowMs(replicas);
  if (now < loop.staysUntilMs) loop.staysUntilMs = now + loopLimits.stayMs;
  else if (now >= loop.dueMs) void compareLoops(replicas);
}

/** Whether the event loop has been busy for long. */
export function isLoopBusy(replicas: Replicas): boolean {
  const { busySinceMs } = replicas.lag.loop;
  return busySinceMs !== undefined && nowMs(replicas) - busySinceMs >= loopLimits.lastingMs;
}

/** Whether the node has given way, and would do so again. */
export function hasGivenWay({ lag: { loop } }: Replicas): boolean {
  return (loop.gaveWayAtMs ?? -Infinity) >= (loop.busySinceMs ?? Infinity);
}

/** Rejects only on a bug. */
async function compareLoops(replicas: Replicas): Promise<void> {
  const {
    lag: { loop },
    partitions,
    settings,
  } = replicas;
  const led = [...partitions.values()].filter((partition) => isLeading(replicas, partition));
  const voters = [...new Set(led.flatMap(({ raft }) => raft.confState.voters))];
  loop.dueMs = Infinity;
  const speeds = await Promise.all(
    voters.map(async (id) => ({ id, ...(await loopSpeedOf(replicas, id)) })),
  );
  const now = nowMs(replicas);
  // An offer that is not taken holds up writes for an election timeout.
  loop.dueMs = now + Math.max(loopLimits.lastingMs, 2 * settings.electionMs);
  if (loop.busySinceMs === undefined) return;
  const busyMs = now - loop.busySinceMs;
  const hasPassedLoadOn = ({ gaveWayAgoMs = Infinity }: Partial<LoopSpeed>): boolean =>
    gaveWayAgoMs - busyMs < loopLimits.inheritanceMs &&
    gaveWayAgoMs > busyMs - loopLimits.lastingMs;
  const quicker = speeds.filter(
    ({ peakMs = Infinity }) => loopLimits.quickerFactor * peakMs < loop.delayMs,
  );
  if (quicker.some(hasPassedLoadOn)) loop.staysUntilMs = now + loopLimits.stayMs;
  else
    giveWay(
      replicas,
      led,
      quicker.map(({ id }) => id),
    );
}

function giveWay(
  replicas: Replicas,
  led: readonly Partition[],
  quicker: readonly ReplicaId[],
): void {
  const { loop } = replicas.lag;
  let transferCount = 0;
  for (const partition of led) {
    const { voters } = partition.raft.confState;
    if (!isMajority(voters.filter((id) => quicker.includes(id)).length, voters)) continue;
    // A node of priority 0 would hand the leadership back.
    const candidates = transferCandidates(replicas, partition).filter(
      (id) => quicker.includes(id) && priorityOf(replicas, id) !== 0,
    );
    if (!tryTransfer(replicas, partition, { candidates, attempt: Number(hasGivenWay(replicas)) }))
      continue;
    logGivenAway(replicas, partition, { loopDelayMs: Math.round(loop.delayMs) });
    if (++transferCount === transfersMax) break;
  }
  if (transferCount > 0) loop.gaveWayAtMs = nowMs(replicas);
}

async function loopSpeedOf(replicas: Replicas, id: ReplicaId): Promise<Partial<LoopSpeed>> {
  const { peers, settings } = replicas;
  const peer = peers.nodeIds.get(id);
  if (peer === undefined || peer === settings.nodeId) return {};
  // The question and its answer wait for several turns of this node.
  const limits = limitsIn(replicas, Math.max(loopLimits.lastingMs, 4 * settings.electionMs));
  try {
    return await callPeer(peers, peer, { topic: loopSpeedTopic, request: undefined, limits });
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    // An earlier release cannot tell. It never hands back, so the leadership cannot go round.
    return isUnknownCall(error) ? { peakMs: 0 } : {};
  }
}
