// The catalogue of errors. It is data: `docs/reference/errors.md` is written from it and from
// `error-details.ts`. `retryable` says whether trying again can help, and `mayHaveCommitted`
// whether the failed write may still take effect.

import type { errorDetailNames } from './error-details.ts';

/** Every error code. [Errors](docs/reference/errors.md) lists them with their meanings. */
export type ErrorCode = keyof typeof errorDetailNames;

export interface CatalogueEntry {
  readonly retryable: boolean;
  readonly mayHaveCommitted: boolean;
}

const permanent: CatalogueEntry = { retryable: false, mayHaveCommitted: false };
const transient: CatalogueEntry = { retryable: true, mayHaveCommitted: false };
const permanentMayHaveCommitted: CatalogueEntry = { retryable: false, mayHaveCommitted: true };
const transientMayHaveCommitted: CatalogueEntry = { retryable: true, mayHaveCommitted: true };

/**
 * Every error code. What happened and what to do stands in its comment, which goes to the reference
 * page and not into the bundle of a web page.
 */
export const errorCatalogue: Readonly<Record<ErrorCode, CatalogueEntry>> = {
  /** Correct the option that `details.option` names. */
  INVALID_OPTION: permanent,
  /** Correct the argument that `details.argument` names. */
  INVALID_ARGUMENT: permanent,
  /** The write is larger than the limit. Split the data, or raise the limit. */
  ENTRY_TOO_LARGE: permanent,
  /** Entry types that begin with "_" belong to the library. Choose another type. */
  RESERVED_TYPE: permanent,
  /** No partition has this id. See `status().partitions`. */
  UNKNOWN_PARTITION: permanent,
  /** No member has this id. See `status().roster`. */
  UNKNOWN_NODE: permanent,
  /**
   * This node does not lead the partition, and the call forbade forwarding. Ask `details.leader`.
   */
  NOT_LEADER: transient,
  /** No leader is known, or the cluster has not formed yet. Try again. */
  NO_LEADER: transient,
  /** Too many calls are waiting. Try again after a pause. */
  QUEUE_FULL: transient,
  /** The partition's log has too many holds from `retain`. Release one; `status()` lists them. */
  TOO_MANY_HOLDS: transient,
  /** Leadership is moving. Try again. */
  PROPOSAL_DROPPED: transient,
  /** Another leader replaced the entry. Try again. */
  PROPOSAL_LOST: transient,
  /** No quorum answered in time. Repeat the write only if it can safely take effect twice. */
  PROPOSAL_TIMEOUT: transientMayHaveCommitted,
  /** The connection or the leader was lost after the write was handed over. */
  OUTCOME_UNKNOWN: transientMayHaveCommitted,
  /**
   * The partition no longer knows whether the write took effect, and did not repeat it. Read the
   * state.
   */
  SESSION_EXPIRED: permanentMayHaveCommitted,
  /**
   * A write with this key and other data has taken effect. If this one was meant as a retry,
   * drop it. Otherwise use a new key or a higher sequence.
   */
  IDEMPOTENCY_KEY_REUSED: permanent,
  /**
   * The partition cannot remember another idempotency key. Wait until keys expire, reuse fewer keys
   * with rising sequences, or lower `sessionMs`.
   */
  TOO_MANY_SESSIONS: transient,
  /**
   * The write was applied once, but this node lacks its result, which may have been a refusal. Read
   * the state.
   */
  RESULT_UNAVAILABLE: permanentMayHaveCommitted,
  /** The ticket was decided the other way, which is final. */
  TICKET_DECIDED: permanent,
  /** The ticket is not open, and no decision is remembered. Read the state. */
  UNKNOWN_TICKET: permanentMayHaveCommitted,
  /** The partition has too many open tickets. Commit or roll back some of them. */
  TOO_MANY_TICKETS: transient,
  /**
   * A member may lack this feature or machine, or has `holdGeneration`; at a join, its release is
   * too old. Upgrade, start or remove `details.peer`.
   */
  UPGRADE_NEEDED: transient,
  /**
   * No quorum confirmed the read in time, or this node is behind. Try again. With `details.query`,
   * the query itself was too slow.
   */
  READ_TIMEOUT: transient,
  /** The caller aborted the wait. */
  ABORTED: permanentMayHaveCommitted,
  /** The transfer of leadership was refused. */
  TRANSFER_REFUSED: transient,
  /** The new leader has not taken over yet. See `leaderOf`, or try again. */
  TRANSFER_TIMEOUT: transient,
  /** The change was not started. Another is in progress, or new voters are behind. Try again. */
  MEMBERSHIP_REFUSED: transient,
  /** The membership change is not complete. Call again to continue. */
  MEMBERSHIP_TIMEOUT: transientMayHaveCommitted,
  /**
   * The partition map was old, or the range is being handed over. Ask `partitionOf` again, or use
   * `route`.
   */
  PARTITION_MOVED: transient,
  /**
   * No reachable replica has the feed's next entry. Without `details.firstIndex`, a merge, restore
   * or recovery is the cause. Read the state, then continue from there. With the option
   * `savedIndex`: the log begins after the saved state. Copy a later one, and restart the node.
   */
  ENTRIES_COMPACTED: permanent,
  /** The feed has reached a split or merge. Pass `onMove` to follow the keys. */
  KEYS_MOVED: permanent,
  /** The partition cannot be changed in this way. */
  PARTITION_REFUSED: permanent,
  /** The partition cannot be changed now. Try again. */
  PARTITION_BUSY: transient,
  /** The change has begun, and the cluster will finish it. Watch the partition map. */
  PARTITION_TIMEOUT: permanentMayHaveCommitted,
  /** The node to which the request was passed did not answer. */
  PEER_UNAVAILABLE: transientMayHaveCommitted,
  /** This node has no replica. Ask one of `details.members`. */
  NO_REPLICA: transient,
  /** The node is closing or closed. Call another node, or open this one again. */
  NODE_CLOSED: permanentMayHaveCommitted,
  /**
   * The replica stopped to protect its data, and an operator must act. `details.evidence` names any
   * crash report.
   */
  REPLICA_STOPPED: permanentMayHaveCommitted,
  /**
   * The state machine threw or lost its store, and the replica stopped. Correct it and restart, or
   * skip `details.entry`. With `details.acceptOutcomesUntil`, a replay could change the past.
   * With `details.peer`, that node runs other code.
   */
  APPLY_FAILED: permanentMayHaveCommitted,
  /**
   * The node is a read-only copy of a backup. Write to the live cluster, or restore again without
   * `--read-only`.
   */
  READ_ONLY: permanent,
  /** The disk of the log is full. Reads continue. Make room, then try again. */
  DISK_FULL: transient,
  /**
   * A node with a replica is short of memory or at its quota. Reads and writes that free memory
   * continue. Delete data, raise the limit, or add nodes. At a start, the state needs about
   * `details.neededBytes`. For a typed read, the result is too large to copy.
   */
  MEMORY_FULL: transient,
  /**
   * The thread of the option `worker` has ended or does not answer. Close the node and open it
   * again.
   */
  THREAD_FAILED: permanentMayHaveCommitted,
  /**
   * A process of `startNodes` did not start, kept crashing, or did not close in order. All nodes
   * have stopped; see the standard error.
   */
  PROCESS_FAILED: permanent,
  /** The log could not be written or synced. Check the disk, then restart. */
  WAL_FAILED: permanentMayHaveCommitted,
  /**
   * A stored record is damaged. Stop the node and run `kommander wal repair`. If that is refused,
   * readmit the node with an empty directory.
   */
  WAL_CORRUPT: permanent,
  /** Another process has the data directory open. Stop it, or choose another directory. */
  WAL_LOCKED: permanent,
  /** An incompatible engine or version wrote the data directory, or it has files but no log. */
  WAL_VERSION: permanent,
  /**
   * The peer belongs to another cluster. Check the endpoints. All first members need the same
   * member list, including endpoints, and the same number of partitions.
   */
  WRONG_CLUSTER: permanent,
  /** Another node answered at the endpoint. Check the member list. */
  WRONG_NODE: permanent,
  /**
   * The other side showed no certificate of the expected node. Give each node a certificate with
   * its id as DNS name, or pin its key.
   */
  WRONG_CERTIFICATE: permanent,
  /** The peer has no common protocol version. Upgrade it, or remove its `protocolVersionMax`. */
  PROTOCOL_VERSION: permanent,
  /**
   * The other side did not authenticate, or its message was changed. Check secrets, certificates
   * and clocks.
   */
  NOT_AUTHENTICATED: permanent,
  /** The token, a hook or the origin of the web page does not permit the request. */
  PERMISSION_DENIED: permanent,
  /**
   * A member's data directory is empty. Mount its volume and restart it. If the data is gone, run
   * `kommander members readmit NODE`.
   */
  NODE_WIPED: permanent,
  /**
   * The node was readmitted with another data directory. Use that one, or empty this one and
   * readmit the node.
   */
  NODE_REPLACED: permanent,
  /**
   * The data directory is an older copy, which may lack votes and acknowledged writes. Use the
   * newest one, or empty this one and readmit the node.
   */
  NODE_OUTDATED: permanent,
  /**
   * The node was removed, and keeps its data. To bring it back, start it with an empty directory
   * and `join`.
   */
  NODE_REMOVED: permanentMayHaveCommitted,
  /** A running node has this id. Choose another, or remove that node. */
  NODE_ID_TAKEN: permanent,
  /**
   * The node has no cluster after `joinTimeoutMs`, but may have been admitted. Start it again with
   * the same directory.
   */
  JOIN_TIMEOUT: transientMayHaveCommitted,
  /** The node has not become ready in time. `reason` says what it waits for. */
  NOT_READY: transient,
  /**
   * Two processes run as this node, from a copied or unlocked directory. The later one stops.
   * Remove the copy.
   */
  NODE_COPIED: permanent,
  /** The member cannot be readmitted now. */
  READMISSION_REFUSED: transient,
  /** The transport could not listen or connect. Check address and port. */
  TRANSPORT_FAILED: permanent,
  /** Discovery could not start. Check its interface, group, port or registry. */
  DISCOVERY_FAILED: permanent,
  /** A timestamp is too far ahead of this node's time, and was ignored. Check the clocks. */
  CLOCK_DRIFT: transient,
  /**
   * An optional package is missing or does not work here, a bundle lacks a file, or the runtime's
   * SQLite is too old. The message says what to install.
   */
  MISSING_DEPENDENCY: permanent,
  /** A peer sent an invalid message, and the connection was closed. */
  MALFORMED_MESSAGE: permanent,
  /**
   * An entry is not a command of this state machine. Another program or a newer version wrote it.
   */
  MALFORMED_COMMAND: permanent,
  /**
   * The snapshot is damaged, or of another state machine. If it is damaged, readmit the node with
   * an empty directory.
   */
  SNAPSHOT_CORRUPT: permanent,
  /** The backup is damaged or incomplete. Use another one, or copy it again. */
  BACKUP_CORRUPT: permanent,
  /**
   * The backup's store has refused a call or not answered. Check that it is reachable and has room.
   */
  BACKUP_STORE_FAILED: transient,
  /**
   * The crash report is incomplete, or of another version. Copy it again, or use the version that
   * wrote it.
   */
  EVIDENCE_MALFORMED: permanent,
  /**
   * The peers cannot repair the store now. Try again when they have committed more, or readmit the
   * node with an empty directory.
   */
  REPAIR_REFUSED: permanent,
  /**
   * The command threw, or its result cannot be encoded; `cause` has what was thrown. `details.bug`
   * marks a mistake in the program, unless a majority of replicas turns out to have had another
   * outcome. A command that throws is undone, except with `apply` or a `stateCodec`.
   */
  COMMAND_FAILED: permanentMayHaveCommitted,
  /**
   * The command stopped the replicas, and an operator skipped it. The other commands of its batch
   * took effect. Do not send it again unchanged.
   */
  COMMAND_SKIPPED: permanent,
  /**
   * The command or query called `refuse`. `details.refusal` is its code, and `cause` has its
   * details.
   */
  COMMAND_REFUSED: permanent,
  /**
   * The partition's version of the service does not take this call. If the switch is blocked,
   * `details.reason` names the obstacle, such as `olderCode` or `down`. Try again when the
   * deployment has reached all nodes; see `kommander upgrade status`.
   */
  MACHINE_VERSION: transient,
  /**
   * The subscription cannot continue. `details.reason` says why: `dropped` (the next records are no
   * longer kept), `foreign` (the cursor is of another machine or cluster), `lost` (its position was
   * lost in a restore or recovery) or `removed` (the consumer was removed). Forget the cursor or
   * remove the consumer, and subscribe with `from`.
   */
  CURSOR_GONE: permanent,
  /** The service has too many consumers and holds. Remove one with `removeConsumer`. */
  TOO_MANY_CONSUMERS: permanent,
  /** The lease of a lock, a job or keys has ended. Stop the work that it protected. */
  LEASE_LOST: permanent,
  /**
   * A run of a workflow has failed or was cancelled. `inspect` shows its steps, and `retry` lets a
   * failed run go on.
   */
  WORKFLOW_FAILED: permanent,
  /**
   * `timeoutMs` has passed without what the call waited for: a free lock, a job, or a workflow's
   * step, signal or result. Try again, or wait longer.
   */
  WAIT_TIMEOUT: transient,
  /**
   * The partition's recipes are at a limit, its journal is full of events that a consumer or hold
   * has not read, or too many messages are unsent. Remove jobs or other data of the recipes, or let
   * the consumer catch up, or remove it.
   */
  STATE_FULL: transient,
  /**
   * The state machine takes no such calls from clients. Give it the method that `details.method`
   * names, or call the application itself.
   */
  NOT_OFFERED: permanent,
  /**
   * The state machine refused a client's command or query. Correct the call. With `details.bug`,
   * correct the query instead.
   */
  REQUEST_REFUSED: permanent,
  /**
   * The key was written meanwhile, at `details.presentIndex` (0: it is absent). Read it and decide
   * again.
   */
  CONDITION_FAILED: permanent,
  /**
   * A transaction's keys are in different partitions. With routing by prefix, keys that are equal
   * up to their last `/` share a partition.
   */
  CROSS_PARTITION: permanent,
  /**
   * A transaction reads more than 1 MiB. Read the keys beforehand, and let the transaction compare
   * their indexes.
   */
  READS_TOO_LARGE: permanent,
  /**
   * A line of an import is not a valid key with its value, or not a valid row of the table. Correct
   * it, and import the file again.
   */
  INVALID_LINE: permanent,
  /** The key does not exist. */
  KEY_NOT_FOUND: permanent,
  /** The lease of keys has ended, or never existed. Grant a new one, and write its keys again. */
  LEASE_NOT_FOUND: permanent,
  /**
   * The revision is too old, of another cluster, or from before a restore or recovery. Begin the
   * watch again with a list.
   */
  REVISION_GONE: permanent,
  /** The HTTP API has no such path. See docs/reference/http-api.md. */
  ROUTE_NOT_FOUND: permanent,
  /** Use a method from the header `allow`. */
  METHOD_NOT_ALLOWED: permanent,
  /** The body of the request is larger than the limit. Send a smaller one. */
  BODY_TOO_LARGE: permanent,
  /**
   * The server is restoring its data, waits to join, or has just resumed after a long pause. Try
   * again, or ask another node.
   */
  SERVER_STARTING: transient,
  /** The server is shutting down. Ask another node. */
  SERVER_CLOSING: transient,
  /** The server has a bug. See its log. */
  INTERNAL_ERROR: permanentMayHaveCommitted,
};
