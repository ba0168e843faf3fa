// Sends frames (batches of messages) between nodes, over lanes (independent channels to a peer).
// `testing/contracts/transport/contract.ts` tests implementations of `Transport`. As long as a
// connection lasts, frames arrive in order and at most once per peer and lane. Any frame may be
// lost.

import type { ErrorCode, ErrorDetails, KommanderError } from '../base/errors.ts';
import type { LogIndex, PeerMessage, ReplicaId, Term } from '../raft/types.ts';
import type { NodeCalls } from './calls.ts';
import type { PeerCertificates } from './certificates.ts';
import type { Clock, Timestamp } from './clock.ts';
import type { DirectoryChecks } from './directories.ts';
import type { Endpoint, NodeId } from './node-id.ts';
import type { Observer } from './observer.ts';
import type { PartitionId } from './wal.ts';

export type { Endpoint, NodeId };

/**
 * `control`: heartbeats, votes, acks, read rounds, progress of snapshots. `bulk`: appends,
 * forwarded proposals. `snapshot`: pieces of snapshots. No lane waits for another.
 */
export const Lane = { control: 'control', bulk: 'bulk', snapshot: 'snapshot' } as const;
export type Lane = (typeof Lane)[keyof typeof Lane];

/** A message of one Raft group. */
export interface RaftItem {
  readonly kind: 'raft';
  readonly partitionId: PartitionId;
  readonly message: PeerMessage;
}

/**
 * Identifies a snapshot of a partition. Replicas whose states have the same bytes have the same
 * snapshot.
 */
export interface SnapshotIdentity {
  readonly index: LogIndex;
  readonly byteLength: number;
  /** CRC-32 of all bytes. */
  readonly checksum: number;
}

/** A piece of the snapshot that an `installSnapshot` message announced. */
export interface SnapshotPieceItem {
  readonly kind: 'snapshotPiece';
  readonly partitionId: PartitionId;
  readonly snapshot: SnapshotIdentity;
  /** Bytes before this piece. */
  readonly offset: number;
  /** CRC-32 of `bytes`. */
  readonly checksum: number;
  readonly bytes: Uint8Array;
}

/**
 * The leader asks another member that has the same snapshot to send a piece of it, to save its own
 * bandwidth.
 */
export interface SnapshotPieceRequestItem {
  readonly kind: 'snapshotPieceRequest';
  readonly partitionId: PartitionId;
  readonly snapshot: SnapshotIdentity;
  /** The receiver of the piece. */
  readonly to: NodeId;
  /** Bytes before the piece. */
  readonly offset: number;
}

/**
 * The progress of a snapshot's receiver, in response to the announcement and to pieces. A member
 * that was asked to send pieces also answers with this item if it does not have the snapshot.
 */
export interface SnapshotProgressItem {
  readonly kind: 'snapshotProgress';
  readonly partitionId: PartitionId;
  readonly snapshot: SnapshotIdentity;
  /** Bytes received so far. */
  readonly receivedBytes: number;
  /** Bytes sent after `receivedBytes` were lost: continue from there. */
  readonly isBroken: boolean;
}

/**
 * Proposals that a node forwards to the leader. `payloads` are encoded entry payloads
 * (node/shared/formats/payload.ts).
 */
export interface ProposeItem {
  readonly kind: 'propose';
  readonly partitionId: PartitionId;
  /**
   * Unique for the sender, even across restarts, so that a late response is not mistaken for that
   * of a new request.
   */
  readonly requestId: number;
  readonly payloads: readonly Uint8Array[];
  /** The version of the partition's range by which the proposals were routed; absent for 0. */
  readonly rangeVersion?: number | undefined;
}

/**
 * The leader appended the proposals at `firstIndex …` in `term` (not yet committed), or refused
 * them.
 */
export interface ProposeResponseItem {
  readonly kind: 'proposeResponse';
  readonly partitionId: PartitionId;
  readonly requestId: number;
  readonly appended: { readonly firstIndex: LogIndex; readonly term: Term } | undefined;
  readonly refused:
    | { readonly code: ErrorCode; readonly message: string; readonly details: ErrorDetails }
    | undefined;
}

/**
 * Identifies the data directory of a member. An initial member durably accepts the bootstrap record
 * with this identity, and a readmission replaces the identity. `nonce` is random for every new
 * directory.
 */
export interface GenesisAcceptance {
  readonly nodeId: NodeId;
  readonly nonce: string;
  /** The member's number in every group. A later directory has a higher one. */
  readonly replicaId: ReplicaId;
}

/** The endpoint that a member announces for itself. Other members pass it on. */
export interface MemberAddress {
  readonly nodeId: NodeId;
  readonly endpoint: Endpoint;
  /** When the member started. Of two announcements the later one counts. */
  readonly startedAt: Timestamp;
}

/** One start of a node. */
export interface NodeStart {
  readonly incarnation: number;
  readonly startId: string;
  /** The directory has everything that this start had written by then. */
  readonly syncedAt: Timestamp;
}

/** The last known start of a member with its data directory. Members keep each other's starts. */
export interface MemberStart extends NodeStart {
  readonly nodeId: NodeId;
  /** The nonce of the data directory. */
  readonly nonce: string;
  /** The earlier starts, oldest first. Only a node that describes itself lists them. */
  readonly earlier: readonly NodeStart[];
}

/** The gossip message: what a node knows about the cluster's bootstrap ("genesis") and members. */
export interface GenesisItem {
  readonly kind: 'genesis';
  /** Hash of the bootstrap record that the sender has durably accepted. */
  readonly recordHash: string;
  /** The sender knows that all initial members have accepted the bootstrap record. */
  readonly complete: boolean;
  /** The acceptances that the sender knows, including its own. */
  readonly acceptances: readonly GenesisAcceptance[];
  /** The sender's endpoint, when it differs from the member list. */
  readonly endpoint: Endpoint | undefined;
  /** What members announced, as far as the sender knows. */
  readonly addresses: readonly MemberAddress[] | undefined;
  /** The last starts of at least the sender and the receiver. */
  readonly starts: readonly MemberStart[] | undefined;
  /** The newest committed membership that the sender knows, encoded. */
  readonly roster?: Uint8Array | undefined;
  /** Asks for gossip in return: the sender does not know whether the receiver is up to date. */
  readonly wantsAnswer?: boolean | undefined;
  /** The version of the sender's partition map. */
  readonly mapVersion?: number | undefined;
  /**
   * The feature level of the sender's release, and the level that the sender knows all members to
   * have. Absent: 0.
   */
  readonly level?: number | undefined;
  readonly clusterLevel?: number | undefined;
  /**
   * The generation of releases to which the sender wants to keep a downgrade possible. Absent if
   * the sender holds back no feature.
   */
  readonly holdGeneration?: number | undefined;
  /** No longer sent or read, so a transport may leave it out. */
  readonly hasLedger?: boolean | undefined;
  /** The sender knows that the cluster has used typed services. */
  readonly hasServices?: boolean | undefined;
  /** The sender's option of this name. */
  readonly electionPriority?: number | undefined;
  /** The `frameBytesMax` of the sender's transport, if it has one. */
  readonly frameBytesMax?: number | undefined;
  /** The fingerprints of the sender's commands, encoded, if it has a service without builds. */
  readonly code?: Uint8Array | undefined;
}

/** A request that concerns the receiver as a node (node/peer-calls). */
export interface CallItem {
  readonly kind: 'call';
  /** As in `ProposeItem`. */
  readonly requestId: number;
  readonly topic: string;
  readonly bytes: Uint8Array;
}

/** The result of a call, or its error. */
export interface CallResponseItem {
  readonly kind: 'callResponse';
  readonly requestId: number;
  readonly bytes: Uint8Array;
  readonly refused: ProposeResponseItem['refused'];
  /** Whether the call may have taken effect in spite of the error. */
  readonly mayHaveCommitted: boolean;
}

/** The heartbeat of a node, which stands for those of its sleeping partitions (node/quiet). */
export interface PulseItem {
  readonly kind: 'pulse';
  /** When the sender started. */
  readonly startedAt: Timestamp;
  /** When the receiver started, if the sender hears its pulses; otherwise 0. */
  readonly heardStartedAt: Timestamp;
  /**
   * The number of the last notice that the sender has received since that start of the receiver.
   */
  readonly receivedNumber: number;
  /** Notices of replicas that fell asleep or woke, encoded. */
  readonly bytes: Uint8Array;
}

/**
 * One message between two nodes. A frame carries several, which may be for different partitions.
 */
export type FrameItem =
  | RaftItem
  | SnapshotPieceItem
  | SnapshotPieceRequestItem
  | SnapshotProgressItem
  | ProposeItem
  | ProposeResponseItem
  | GenesisItem
  | CallItem
  | CallResponseItem
  | PulseItem;

/** The messages of all partitions for one peer and lane in one turn. */
export interface Frame {
  readonly timestamp: Timestamp;
  readonly items: readonly FrameItem[];
}

/**
 * The cluster id of a node that has not joined or formed a cluster yet. Such a node answers direct
 * requests, and has no peers.
 */
export const noClusterId = 'none';

/** Highest size of a direct request (`Transport.ask`), and of its answer. */
export const directRequestBytesMax = 2_097_152;

/** The answer to a direct request, and the node that gave it. */
export interface NodeAnswer {
  readonly nodeId: NodeId;
  readonly bytes: Uint8Array;
}

/** Who a node is; every connection begins with it, and a mismatch is refused. */
export interface NodeIdentity {
  readonly clusterId: string;
  readonly nodeId: NodeId;
  /** Increases with every start of the node. */
  readonly incarnation: number;
  /**
   * Random at every start, 1 to 64 characters of `A-Z a-z 0-9`: distinguishes two processes with
   * one directory.
   */
  readonly startId: string;
  /**
   * A readable description of how the cluster was formed, for the error that a node with another
   * cluster id gets.
   */
  readonly formedBy?: string;
  /**
   * The id of the cluster that this one has replaced after the loss of a quorum, whose nodes are
   * told so.
   */
  readonly recoveredFrom?: string | undefined;
}

/**
 * What a node gives its transport in `open`: who it is, where to listen, and what to call when
 * something arrives.
 */
export interface TransportContext {
  /**
   * Read the identity at every use, because it changes once when a node joins a cluster, before its
   * first peer is set.
   */
  readonly identity: NodeIdentity;
  readonly listen: Endpoint;
  readonly clock: Clock;
  readonly observer: Observer;
  /** The node's answers to other programs, for transports that accept such calls. */
  readonly calls: NodeCalls;
  /** For the transports of the library alone. */
  readonly _directories?: DirectoryChecks | undefined;
  /** For the transports of the library alone: whether this failure to reach a peer is no fault. */
  readonly _isAbsenceExpected?: ((peer: NodeId, failure: string) => boolean) | undefined;
  /**
   * Handles a received frame. Never throws. The buffers of its entries belong to the receiver.
   *
   * @param sender the identity of the sending process. With it, the node takes nothing from a new
   *   process before it knows that it has the member's data directory
   */
  receive(
    from: NodeId,
    lane: Lane,
    frame: Frame,
    sender?: Pick<NodeIdentity, 'nodeId' | 'startId'>,
  ): void;
  /**
   * A part of a frame has arrived, and the rest has not. A transport that calls this lets a leader
   * tell a slow link from one that loses its entries or snapshots.
   */
  receiving?(from: NodeId, lane: Lane): void;
  /**
   * The connections to the peer were established or lost. The connection for snapshots does not
   * count.
   */
  reachable(peer: NodeId, isReachable: boolean): void;
  /**
   * The peer did not accept this node. NODE_COPIED: another process with the same identity is
   * connected there.
   */
  refused(peer: NodeId, error: KommanderError): void;
  /**
   * Answers a direct request (`Transport.ask`), or rejects with a `KommanderError`, which the
   * asking node gets.
   */
  answer?(from: NodeId, question: Uint8Array): Promise<Uint8Array>;
}

/**
 * Carries frames between nodes. While a connection lasts, the frames of one peer and lane arrive in
 * order and at most once. Any frame may be lost.
 */
export interface Transport {
  /** Highest encoded size of an item; larger ones are dropped. Absent: no limit. */
  readonly frameBytesMax?: number;
  /**
   * Starts to listen.
   *
   * @returns the actual endpoint, with the port chosen when `listen` has port 0
   * @throws TRANSPORT_FAILED the address cannot be bound
   */
  open(context: TransportContext): Promise<Endpoint>;
  /** Connects to a peer and keeps trying, or forgets it when `endpoint` is undefined. */
  setPeer(peer: NodeId, endpoint: Endpoint | undefined): void;
  /**
   * Queues a frame. Its bytes must not change until `sent` is called, when the transport no longer
   * needs them. `sent` is not called for dropped frames, nor by a transport that passes the bytes
   * on without a copy.
   *
   * @returns false when all or part of the frame was dropped: the peer is unknown or not connected,
   *   the lane's queue is full, or an item is larger than `frameBytesMax`. The lane for snapshots
   *   may connect only on first use, and drops frames until then
   */
  send(peer: NodeId, lane: Lane, frame: Frame, sent?: () => void): boolean;
  /**
   * Sends a direct request: one message to whichever node listens at `endpoint`, outside of the
   * lanes. The two nodes need not be peers, nor of one cluster, and may have the same id; they
   * authenticate each other as peers do. The promise settles within a time limit of the transport.
   * Without this method, no node can join a cluster.
   *
   * @throws TRANSPORT_FAILED there was no answer; the request may have arrived
   * @throws INVALID_ARGUMENT the endpoint is malformed, or the request is larger than
   *   `directRequestBytesMax`
   * @throws NOT_AUTHENTICATED, PROTOCOL_VERSION (the node takes no direct requests), and what
   *   `TransportContext.answer` throws
   */
  ask?(endpoint: Endpoint, question: Uint8Array): Promise<NodeAnswer>;
  /**
   * For `explain`: why the last attempt to connect failed. The system's message, or `CODE: message`
   * of a refusal.
   */
  failureOf?(peer: NodeId): string | undefined;
  /**
   * For `explain`: the certificate that this node shows, if peers check its expiry (wall clock). If
   * a certificate in its chain expires sooner, that one is returned.
   */
  certificate?(): { readonly file: string; readonly endsAtMs: number } | undefined;
  /**
   * For the transports of the library alone, if they have `security`: the longest time between two
   * attempts to connect.
   */
  readonly _reconnectMs?: number | undefined;
  /** For the transports of the library alone. */
  _certificates?(): PeerCertificates | undefined;
  /** For the transports of the library alone: further endpoints of this node's host and port. */
  _aliases?(): readonly Endpoint[];
  /** Idempotent. Frames that are still queued may be lost. */
  close(): Promise<void>;
}
