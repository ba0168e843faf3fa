// What a node keeps so that idle partitions need no ticks and no heartbeats
// (docs/internals/raft.md#sleeping-partitions). Such a partition sleeps. One node-to-node
// heartbeat, the pulse, replaces the heartbeats of all sleeping partitions. Pulses also carry
// numbered notices that a replica has fallen asleep or woken, each of which is repeated until the
// peer confirms it.

import type { Timestamp } from '../../../ports/clock.ts';
import type { NodeId } from '../../../ports/transport.ts';
import type { PartitionId } from '../../../ports/wal.ts';
import type { LogPosition } from '../../../raft/log.ts';
import type { LogIndex, ReplicaId } from '../../../raft/types.ts';

/** Whether one replica sleeps, or is about to. */
export interface Quiescence {
  /** Present while the core gets no ticks. */
  sleep: Sleep | undefined;
  /** The ticks for which this leader has been awake with a log that ends at `idleIndex`. */
  idleTicks: number;
  idleIndex: LogIndex;
}

/** The term and the end of the log with which a replica fell asleep. */
export interface Sleep extends LogPosition {
  readonly leader: ReplicaId;
  /**
   * Who is told when the replica wakes: a follower's leader, or the followers that sleep with a
   * leader.
   */
  readonly partners: readonly PulseExchange[];
}

/** Tells a peer that a leader has fallen asleep, or that a replica is awake. */
export interface Notice {
  /** Counts from 1 for each exchange. */
  readonly number: number;
  readonly partitionId: PartitionId;
  readonly asleepAt: LogPosition | undefined;
}

/** `up`: each node hears the pulses of the other. */
export type ExchangeState = 'up' | 'down';

/** This node's side of the pulses that it exchanges with one peer. */
export interface PulseExchange {
  readonly peer: NodeId;
  readonly replicaId: ReplicaId;
  /** Invariant: the partners of sleeping replicas are `up`. */
  state: ExchangeState;
  /**
   * The peer's last pulse: which start of the peer sent it, when it came, and whether the peer had
   * heard this node's present start.
   */
  startedAt: Timestamp;
  heardAtTick: number | undefined;
  isHeardBack: boolean;
  /** The number of the last notice from that start of the peer. */
  receivedNumber: number;
  /**
   * The last notice about each partition, until the peer confirms it. Invariant: ascending by
   * number.
   */
  readonly unconfirmed: Map<PartitionId, Notice>;
  noticeCount: number;
}

/** The pulses of a node. */
export interface NodeQuiet {
  /** By the peer's current replica id. */
  readonly pulseExchanges: Map<ReplicaId, PulseExchange>;
}

export function newQuiescence(): Quiescence {
  return { sleep: undefined, idleTicks: 0, idleIndex: 0 };
}

export function newExchange(peer: NodeId, replicaId: ReplicaId): PulseExchange {
  return {
    peer,
    replicaId,
    state: 'down',
    startedAt: 0,
    heardAtTick: undefined,
    isHeardBack: false,
    receivedNumber: 0,
    unconfirmed: new Map(),
    noticeCount: 0,
  };
}
