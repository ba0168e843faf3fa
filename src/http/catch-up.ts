// Whether the replicas of a server have caught up since its start. Knowing a leader is not enough
// for a rolling update: if the next node stops while this one lags, writes wait for it. One
// linearizable read per replica is the proof. Later lag is judged by the node, which compares
// itself with its peers (`NodeStatus.lagging`).

import { isKommanderError } from '../base/errors.ts';
import { sleep } from '../base/sleep.ts';
import type { KommanderNode } from '../node/shared/api/node.ts';
import type { Clock } from '../ports/clock.ts';
import type { PartitionId } from '../ports/wal.ts';

/** Partitions that are looked at, and read, at a time. */
export const catchUpReadsMax = 256;
/** Milliseconds of pause after each page of partitions. */
const pauseMs = 50;
/**
 * Milliseconds to wait for members that do not find this node: twice the time for which Kubernetes
 * caches names.
 */
export const foundMsMax = 60_000;
const foundPauseMs = 250;

/** What a server still waits for. */
export interface CatchUp {
  /** The partitions that are not known to have caught up. It only shrinks. */
  readonly behind: Set<PartitionId>;
  /** Whether the members that this node reaches have reached it too, or `foundMsMax` has passed. */
  isFound: boolean;
}

interface CatchUpContext {
  readonly node: KommanderNode;
  readonly transport: { isFound(): boolean };
  readonly clock: Clock;
}

/** At first, all partitions that `node` has now count as behind. */
export function newCatchUp(node: KommanderNode): CatchUp {
  return { behind: new Set(node.partitionIds()), isFound: false };
}

/**
 * Keeps `catchUp` up to date until nothing is left, or the node has stopped. Rejects only on a bug.
 */
export async function followCatchUp(
  { node, transport, clock }: CatchUpContext,
  catchUp: CatchUp,
): Promise<void> {
  for (let fromPartition = 0; catchUp.behind.size > 0; await sleep(clock, pauseMs)) {
    if (hasStopped(node)) return;
    fromPartition = await readPage(node, catchUp.behind, fromPartition);
  }
  // A follower may still call this node's old address. If the leader stopped then, that follower
  // and this node could not form a quorum.
  const endMs = clock.monotonicMs() + foundMsMax;
  while (!hasStopped(node) && !transport.isFound() && clock.monotonicMs() < endMs)
    await sleep(clock, foundPauseMs);
  catchUp.isFound = true;
}

function hasStopped(node: KommanderNode): boolean {
  return ['closing', 'closed', 'failed', 'removed'].includes(node.status({ limit: 0 }).state);
}

/** @returns where the next page begins */
async function readPage(
  node: KommanderNode,
  behind: Set<PartitionId>,
  fromPartition: PartitionId,
): Promise<PartitionId> {
  const { state, partitions, nextPartition } = node.status({
    fromPartition,
    limit: catchUpReadsMax,
  });
  if (state !== 'running') return fromPartition;
  await Promise.all(
    partitions.map(async ({ partitionId, hasReplica, leader, stopped }) => {
      // A stopped replica never catches up, and readiness reports it as stopped.
      if (stopped !== undefined) behind.delete(partitionId);
      // A read without a leader would take the place of a client's read in the queue of elections.
      if (!behind.has(partitionId) || (hasReplica && leader === undefined)) return;
      if (!hasReplica || (await tryRead(node, partitionId))) behind.delete(partitionId);
    }),
  );
  if (nextPartition === undefined) forgetRemoved(node, behind);
  return nextPartition ?? 0;
}

function forgetRemoved(node: KommanderNode, behind: Set<PartitionId>): void {
  const present = new Set(node.partitionIds());
  for (const partitionId of behind) if (!present.has(partitionId)) behind.delete(partitionId);
}

async function tryRead(node: KommanderNode, partitionId: PartitionId): Promise<boolean> {
  try {
    await node.read(partitionId);
    return true;
  } catch (error) {
    if (!isKommanderError(error)) throw error;
    return false;
  }
}
