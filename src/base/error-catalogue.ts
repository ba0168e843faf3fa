// The catalogue of errors. It is data: `docs/reference/errors.md` is written from it and from
// `error-details.ts`. `retryable` says whether trying again can help, and `mayHaveCommitted`
// whether the failed write may still take effect.

import type { errorDetailNames } from './error-details.ts';

/** Every error code. The catalogue says what each one means. */
export type ErrorCode = keyof typeof errorDetailNames;

export interface CatalogueEntry {
  readonly retryable: boolean;
  readonly mayHaveCommitted: boolean;
  /** What happened and what to do, for the reference page. */
  readonly help: string;
}

function entry(retryable: boolean, mayHaveCommitted: boolean, help: string): CatalogueEntry {
  return { retryable, mayHaveCommitted, help };
}

/** Every error code, what it means and what to do. */
export const errorCatalogue: Readonly<Record<ErrorCode, CatalogueEntry>> = {
  INVALID_OPTION: entry(false, false, 'Correct the option that `details.option` names.'),
  INVALID_ARGUMENT: entry(false, false, 'Correct the argument that `details.argument` names.'),
  ENTRY_TOO_LARGE: entry(false, false, 'Split the data, or raise the limit.'),
  RESERVED_TYPE: entry(false, false, 'Choose an entry type that does not begin with "_".'),
  UNKNOWN_PARTITION: entry(false, false, 'See `status().partitions`.'),
  UNKNOWN_NODE: entry(false, false, 'No member has this id. See `status().roster`.'),
  NOT_LEADER: entry(true, false, 'The call was not to be forwarded. Ask `details.leader`.'),
  NO_LEADER: entry(
    true,
    false,
    'No leader is known, or the cluster has not formed yet. Try again.',
  ),
  QUEUE_FULL: entry(true, false, 'Too many calls are waiting. Try again after a pause.'),
  TOO_MANY_HOLDS: entry(
    true,
    false,
    "Release a hold of the partition's log. `status()` lists them.",
  ),
  PROPOSAL_DROPPED: entry(true, false, 'Leadership is moving. Try again.'),
  PROPOSAL_LOST: entry(true, false, 'Another leader replaced the entry. Try again.'),
  PROPOSAL_TIMEOUT: entry(
    true,
    true,
    'No quorum answered in time. Repeat only a write that may take effect twice.',
  ),
  OUTCOME_UNKNOWN: entry(
    true,
    true,
    'The connection or the leader was lost after the write was handed over.',
  ),
  SESSION_EXPIRED: entry(
    false,
    true,
    'The partition no longer knows whether the write took effect, and did not repeat it. Read the state.',
  ),
  IDEMPOTENCY_KEY_REUSED: entry(
    false,
    false,
    'A write with this key and other data has taken effect. If this one was meant as a repetition, drop it. Otherwise use a new key or a higher sequence.',
  ),
  TOO_MANY_SESSIONS: entry(
    true,
    false,
    'Wait until sessions expire, use fewer keys with sequences, or raise `sessionsMax`.',
  ),
  RESULT_UNAVAILABLE: entry(
    false,
    true,
    'The write was applied once, but this node lacks its result, which may have been a refusal. Read the state.',
  ),
  TICKET_DECIDED: entry(false, false, 'The ticket was decided the other way, which is final.'),
  UNKNOWN_TICKET: entry(
    false,
    true,
    'The ticket is not open, and no decision is remembered. Read the state.',
  ),
  TOO_MANY_TICKETS: entry(true, false, "Commit or roll back some of the partition's tickets."),
  UPGRADE_NEEDED: entry(
    true,
    false,
    'A member may run a release without this feature. Upgrade, start or remove `details.peer`.',
  ),
  READ_TIMEOUT: entry(
    true,
    false,
    'No quorum confirmed the read in time, or this node is behind. Try again. With `details.query`, the query itself was too slow.',
  ),
  ABORTED: entry(false, true, 'The caller aborted the wait.'),
  TRANSFER_REFUSED: entry(true, false, 'The transfer of leadership was refused.'),
  TRANSFER_TIMEOUT: entry(
    true,
    false,
    'The new leader has not taken over yet. See `leaderOf`, or try again.',
  ),
  MEMBERSHIP_REFUSED: entry(
    true,
    false,
    'The change was not started. An earlier one may be in progress; try again.',
  ),
  MEMBERSHIP_TIMEOUT: entry(
    true,
    true,
    'The change of members is not complete. Call again to continue.',
  ),
  PARTITION_MOVED: entry(
    true,
    false,
    'The partition map was old, or the range is being handed over. Ask `partitionOf` again, or use `route`.',
  ),
  ENTRIES_COMPACTED: entry(
    false,
    false,
    "No reachable replica has the feed's next entry. Without `details.firstIndex`, a merge, restore or recovery is the cause. Read the state, then continue from there.",
  ),
  KEYS_MOVED: entry(
    false,
    false,
    'The feed has reached a split or merge. Pass `onMove` to follow the keys.',
  ),
  PARTITION_REFUSED: entry(false, false, 'The partition cannot be changed in this way.'),
  PARTITION_BUSY: entry(true, false, 'The partition cannot be changed now. Try again.'),
  PARTITION_TIMEOUT: entry(
    false,
    true,
    'The change has begun, and the cluster will finish it. Watch the partition map.',
  ),
  PEER_UNAVAILABLE: entry(true, true, 'The node to which the request was passed did not answer.'),
  NO_REPLICA: entry(true, false, 'This node has no replica. Ask one of `details.members`.'),
  NODE_CLOSED: entry(false, true, 'The node is closing or closed.'),
  REPLICA_STOPPED: entry(
    false,
    true,
    'The replica stopped to protect its data, and an operator must act. `details.evidence` names any crash report.',
  ),
  APPLY_FAILED: entry(
    false,
    true,
    'The state machine threw or lost its store, and the replica stopped. Correct it and restart, or skip `details.entry`.',
  ),
  READ_ONLY: entry(
    false,
    false,
    'The node is a read-only copy of a backup. Write to the live cluster, or restore again without `--read-only`.',
  ),
  DISK_FULL: entry(
    true,
    false,
    'The disk of the log is full. Reads continue. Make room, then try again.',
  ),
  MEMORY_FULL: entry(
    true,
    false,
    'A node with a replica is short of memory or at its quota. Reads and writes that free memory continue. Delete data, raise the limit, or add nodes. At a start, the state needs about `details.neededBytes`. For a typed read, the result is too large to copy.',
  ),
  THREAD_FAILED: entry(
    false,
    true,
    'The thread of the option `worker` has ended or does not answer. Close the node and open it again.',
  ),
  PROCESS_FAILED: entry(
    false,
    false,
    'A process of `startNodes` did not start, kept crashing, or did not close in order. All nodes have stopped; see the standard error.',
  ),
  WAL_FAILED: entry(
    false,
    true,
    'The log could not be written or synced. Check the disk, then restart.',
  ),
  WAL_CORRUPT: entry(
    false,
    false,
    'A stored record is damaged. Stop the node and run `kommander wal repair`. If that is refused, readmit the node with an empty directory.',
  ),
  WAL_LOCKED: entry(
    false,
    false,
    'Another process has the data directory open. Stop it, or choose another directory.',
  ),
  WAL_VERSION: entry(false, false, 'An incompatible engine or version wrote the data directory.'),
  WRONG_CLUSTER: entry(
    false,
    false,
    'The peer belongs to another cluster. Check the endpoints. All first members need the same member list, including endpoints, and the same number of partitions.',
  ),
  WRONG_NODE: entry(false, false, 'Another node answered at the endpoint. Check the member list.'),
  WRONG_CERTIFICATE: entry(
    false,
    false,
    'The other side showed no certificate of the expected node. Give each node one with its id as DNS name, or pin its key.',
  ),
  PROTOCOL_VERSION: entry(
    false,
    false,
    'The peer supports no common protocol version. Upgrade the older node.',
  ),
  NOT_AUTHENTICATED: entry(
    false,
    false,
    'The other side did not authenticate, or its message was changed. Check secrets, certificates and clocks.',
  ),
  PERMISSION_DENIED: entry(
    false,
    false,
    'The token, a hook or the origin of the web page does not permit the request.',
  ),
  NODE_WIPED: entry(
    false,
    false,
    "A member's data directory is empty. Mount its volume and restart it. If the data is gone, run `kommander members readmit NODE`.",
  ),
  NODE_REPLACED: entry(
    false,
    false,
    'The node was readmitted with another data directory. Use that one, or empty this one and readmit the node.',
  ),
  NODE_OUTDATED: entry(
    false,
    false,
    'The data directory is an older copy, which may lack votes and acknowledged writes. Use the newest one, or empty this one and readmit the node.',
  ),
  NODE_REMOVED: entry(
    false,
    true,
    'The node was removed, and keeps its data. To bring it back, start it with an empty directory and `join`.',
  ),
  NODE_ID_TAKEN: entry(
    false,
    false,
    'A running node has this id. Choose another, or remove that node.',
  ),
  JOIN_TIMEOUT: entry(
    true,
    true,
    'The node has no cluster after `joinTimeoutMs`, but may have been admitted. Start it again with the same directory.',
  ),
  NODE_COPIED: entry(
    false,
    false,
    'Two processes run as this node, from a copied or unlocked directory. The later one stops. Remove the copy.',
  ),
  READMISSION_REFUSED: entry(true, false, 'The member cannot be readmitted now.'),
  TRANSPORT_FAILED: entry(
    false,
    false,
    'The transport could not listen or connect. Check address and port.',
  ),
  DISCOVERY_FAILED: entry(
    false,
    false,
    'Discovery could not start. Check its interface, group, port or registry.',
  ),
  CLOCK_DRIFT: entry(
    true,
    false,
    "A timestamp is too far ahead of this node's time, and was ignored. Check the clocks.",
  ),
  MISSING_DEPENDENCY: entry(
    false,
    false,
    'An optional package is missing or does not work here, or a bundle lacks a file. The message says what to install.',
  ),
  MALFORMED_MESSAGE: entry(
    false,
    false,
    'A peer sent an invalid message, and the connection was closed.',
  ),
  MALFORMED_COMMAND: entry(
    false,
    false,
    'An entry is no command of this state machine. Another program or a newer version wrote it.',
  ),
  SNAPSHOT_CORRUPT: entry(
    false,
    false,
    'The snapshot is damaged, or of another state machine. If it is damaged, readmit the node with an empty directory.',
  ),
  BACKUP_CORRUPT: entry(
    false,
    false,
    'The backup is damaged or incomplete. Use another one, or copy it again.',
  ),
  BACKUP_STORE_FAILED: entry(
    true,
    false,
    "The backup's store has refused a call or not answered. Check that it is reachable and has room.",
  ),
  EVIDENCE_MALFORMED: entry(
    false,
    false,
    'The crash report is incomplete, or of another version. Copy it again, or use the version that wrote it.',
  ),
  REPAIR_REFUSED: entry(
    false,
    false,
    'The peers cannot repair the store now. Try again when they have committed more, or readmit the node with an empty directory.',
  ),
  COMMAND_FAILED: entry(
    false,
    true,
    'The command threw, or its result cannot be encoded; `cause` has what was thrown. `details.bug` marks a mistake in the program, unless a majority of replicas is found not to share it. What the command had changed stays in memory, and is undone in SQLite.',
  ),
  COMMAND_SKIPPED: entry(
    false,
    false,
    'The command stopped the replicas, and an operator skipped it. The others of its batch took effect. Do not send it again unchanged.',
  ),
  COMMAND_REFUSED: entry(
    false,
    false,
    'The command or query called `refuse`. `details.refusal` is its code, and `cause` has its details.',
  ),
  MACHINE_VERSION: entry(
    true,
    false,
    "The partition's version of the service does not take this call. If the switch is blocked, `details.reason` says by what, such as `olderCode` or `down`. Try again when the deployment has reached all nodes; see `kommander upgrade status`.",
  ),
  CURSOR_GONE: entry(
    false,
    false,
    'The next records are `dropped`, the cursor is `foreign` (of another machine or cluster) or `lost` in a restore or recovery, or the consumer is `removed`. Forget the cursor or remove the consumer, and subscribe with `from`.',
  ),
  TOO_MANY_CONSUMERS: entry(
    false,
    false,
    "Remove one of the service's consumers or holds with `removeConsumer`.",
  ),
  LEASE_LOST: entry(
    false,
    false,
    'The lease of a lock, a job or keys has ended. Stop the work that it protected.',
  ),
  WORKFLOW_FAILED: entry(
    false,
    false,
    'A run of a workflow has failed or was cancelled. `inspect` shows its steps, and `retry` lets a failed run go on.',
  ),
  WAIT_TIMEOUT: entry(
    true,
    false,
    "The lock was not free, the queue had no item, or a workflow's step, signal or result has not come, within `timeoutMs`. Try again, or wait longer.",
  ),
  STATE_FULL: entry(
    true,
    false,
    'The partition\'s recipes are at a limit, or its journal is full for a consumer with `whenFull: "refuse"`. Free some, use another partition, or let the consumer catch up.',
  ),
  NOT_OFFERED: entry(
    false,
    false,
    'The state machine takes no such calls from clients. Add `details.method` to it, or call the application itself.',
  ),
  REQUEST_REFUSED: entry(
    false,
    false,
    "The state machine refused a client's command or query. Correct the call. With `details.bug`, correct the query instead.",
  ),
  CONDITION_FAILED: entry(
    false,
    false,
    'The key was written meanwhile, at `details.presentIndex` (0: it is absent). Read it and decide again.',
  ),
  CROSS_PARTITION: entry(
    false,
    false,
    "A transaction's keys are in different partitions. Routing by prefix keeps keys together that are equal up to their last `/`.",
  ),
  READS_TOO_LARGE: entry(
    false,
    false,
    'A transaction reads more than 1 MiB. Read the keys before it, and compare their indexes.',
  ),
  INVALID_LINE: entry(
    false,
    false,
    'A line is not a key with its value, or not a row that its table takes. Correct it, and import the file again.',
  ),
  KEY_NOT_FOUND: entry(false, false, 'The key does not exist.'),
  LEASE_NOT_FOUND: entry(
    false,
    false,
    'The lease of keys has ended, or never existed. Grant a new one, and write its keys again.',
  ),
  REVISION_GONE: entry(
    false,
    false,
    'The revision is too old, of another cluster, or from before a restore or recovery. Begin the watch again with a list.',
  ),
  ROUTE_NOT_FOUND: entry(
    false,
    false,
    'The HTTP API has no such path. See docs/reference/http-api.md.',
  ),
  METHOD_NOT_ALLOWED: entry(false, false, 'Use a method from the header `allow`.'),
  BODY_TOO_LARGE: entry(false, false, 'Send a smaller body.'),
  SERVER_STARTING: entry(
    true,
    false,
    'The server is restoring its data, or waits to join. Try again, or ask another node.',
  ),
  SERVER_CLOSING: entry(true, false, 'The server is shutting down. Ask another node.'),
  INTERNAL_ERROR: entry(false, true, 'The server has a bug. See its log.'),
};
