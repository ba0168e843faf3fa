// The leader's side of a lease (dissertation 6.4.1): each voter promises not to help elect anybody
// for a while (`promises.ts`). While the promises of a quorum last, no other leader exists, and the
// leader's commit index is a read index. Only lease reads ask for promises.
// docs/internals/raft.md#leases-and-bounded-reads has the argument.

import { isKommanderError } from '../../../base/errors.ts';
import { votersOf } from '../../../raft/membership.ts';
import { quorumIndex } from '../../../raft/quorum.ts';
import type { Raft } from '../../../raft/raft.ts';
import { hasCommittedInTerm } from '../../../raft/read-index.ts';
import { type ReplicaId, Role } from '../../../raft/types.ts';
import { callPeer, takesCalls } from '../../peers/index.ts';
import { ageMs, momentOf, nowMs } from '../../shared/index.ts';
import type { Replicas } from '../state/context.ts';
import type { Partition } from '../state/partition.ts';
import type { Lease } from '../state/reads.ts';
import { promiseMs, promiseMsMax, promiseTopic } from './promises.ts';

/**
 * The voters are asked at most this often within one lease, so that one lost request does not
 * interrupt it.
 */
const renewalsPerLease = 3;

/**
 * Whether this replica holds a lease now. A leader whose lease is missing or aging asks for the
 * next one.
 */
export function tryLease(replicas: Replicas, partition: Partition): boolean {
  if (!mayHoldLease(partition.raft)) return false;
  const lease = presentLease(replicas, partition);
  const usedMs = ageMs(replicas.settings.clock, lease.grantedAfter);
  if (usedMs * renewalsPerLease >= lease.durationMs) renew(replicas, partition, lease);
  return usedMs < lease.durationMs;
}

function mayHoldLease(raft: Raft): boolean {
  if (raft.role !== Role.leader || raft.reads.isLeaseForfeited) return false;
  // Other replicas may apply a change of the members first, and then count other quorums.
  return hasCommittedInTerm(raft) && raft.pendingConfChangeIndex <= raft.log.appliedIndex;
}

function presentLease(replicas: Replicas, { raft, reads }: Partition): Lease {
  const { currentTerm: term, confState } = raft;
  if (reads.lease?.term === term && reads.lease.confState === confState) return reads.lease;
  reads.lease = {
    term,
    confState,
    grantedAfter: momentOf(replicas.settings.clock),
    // Without promises the duration is 0, unless the leader alone is a quorum: then it is infinite.
    durationMs: quorumIndex(confState, (id) => (id === raft.id ? Infinity : 0)),
    askedAtMs: -Infinity,
  };
  return reads.lease;
}

function renew(replicas: Replicas, partition: Partition, lease: Lease): void {
  const pauseMs = (lease.durationMs || promiseMs(replicas)) / renewalsPerLease;
  if (nowMs(replicas) < lease.askedAtMs + pauseMs) return;
  const since = momentOf(replicas.settings.clock);
  lease.askedAtMs = since.monotonicMs;
  // The leader itself votes for nobody before it steps down.
  const promised = new Map([[partition.raft.id, Infinity]]);
  // The lease lasts for the longest time that a quorum has promised, counted from before the
  // requests were sent. `quorumIndex` finds that value, as it does for match indexes.
  const countPromise = (voter: ReplicaId, promisedMs: number): void => {
    promised.set(voter, Math.min(promisedMs, promiseMsMax));
    const durationMs = quorumIndex(lease.confState, (id) => promised.get(id) ?? 0);
    const isLater =
      since.monotonicMs + durationMs > lease.grantedAfter.monotonicMs + lease.durationMs;
    if (durationMs === 0 || !isLater) return;
    lease.grantedAfter = since;
    lease.durationMs = durationMs;
  };
  const limits = { deadlineMs: since.monotonicMs + promiseMs(replicas), signal: undefined };
  for (const voter of votersOf(lease.confState)) {
    const peer = replicas.peers.nodeIds.get(voter);
    if (voter === partition.raft.id || peer === undefined || !takesCalls(replicas.peers, peer))
      continue;
    const request = { partitionId: partition.id, term: lease.term, voter };
    callPeer(replicas.peers, peer, { topic: promiseTopic, request, limits }).then(
      (promisedMs) => countPromise(voter, promisedMs),
      (error: unknown) => {
        // A voter that does not answer has promised nothing.
        if (!isKommanderError(error)) replicas.loop.stopPartition(partition, error);
      },
    );
  }
}
