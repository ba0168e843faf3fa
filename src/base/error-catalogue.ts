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
  INVALID_OPTION: entry(
    false,
    false,
    'An option has a bad value; `details.option` names it. Correct the option.',
  ),
  INVALID_ARGUMENT: entry(
    false,
    false,
    'An argument has a bad value; `details.argument` names it. Correct the call.',
  ),
  ENTRY_TOO_LARGE: entry(
    false,
    false,
    'The data is larger than `details.bytesMax`. Split it or raise the limit.',
  ),
  RESERVED_TYPE: entry(
    false,
    false,
    'Entry types that begin with "_" belong to the library. Choose another type.',
  ),
  UNKNOWN_PARTITION: entry(
    false,
    false,
    'This cluster has no such partition. See `status().partitions`.',
  ),
  UNKNOWN_NODE: entry(false, false, 'No member has this node id. See `status().roster`.'),
  NOT_LEADER: entry(
    true,
    false,
    'This node does not lead the partition and was told not to forward. Ask `details.leader`.',
  ),
  NO_LEADER: entry(
    true,
    false,
    'The partition has no known leader now, or the cluster has not formed yet. The call had no effect; try again.',
  ),
  QUEUE_FULL: entry(
    true,
    false,
    'Too many calls of this kind are waiting. The call had no effect; try again after a pause.',
  ),
  TOO_MANY_HOLDS: entry(
    true,
    false,
    'The log of this partition has the maximum number of holds. Release one: `status()` lists them with their owners.',
  ),
  PROPOSAL_DROPPED: entry(
    true,
    false,
    'The leader could not accept the write because leadership is moving. Nothing was written; try again.',
  ),
  PROPOSAL_LOST: entry(
    true,
    false,
    'Another leader replaced the entry before it was committed. It had no effect; try again.',
  ),
  PROPOSAL_TIMEOUT: entry(
    true,
    true,
    'No quorum answered in time. The write may still commit: retry only a write that may take effect twice.',
  ),
  OUTCOME_UNKNOWN: entry(
    true,
    true,
    'The connection or the leader was lost after the write was handed over. It may have committed.',
  ),
  SESSION_EXPIRED: entry(
    false,
    true,
    'The partition no longer knows whether this write took effect, and did not repeat it. Read the state to find out.',
  ),
  IDEMPOTENCY_KEY_REUSED: entry(
    false,
    false,
    'A write with this idempotency key and other data has taken effect, and this one has not. If it was meant as a repetition, do not write it again. Only another write needs a new key or a higher sequence.',
  ),
  TOO_MANY_SESSIONS: entry(
    true,
    false,
    'The partition remembers the maximum number of sessions. Nothing was written; wait until some expire, use fewer keys with sequences, or raise `sessionsMax`.',
  ),
  RESULT_UNAVAILABLE: entry(
    false,
    true,
    'The write was applied once, at `details.index`, but this node does not have its result, which may have been a refusal. Read the state instead.',
  ),
  TICKET_DECIDED: entry(
    false,
    false,
    'The ticket was decided the other way; `details.decision` says how. A decision is final.',
  ),
  UNKNOWN_TICKET: entry(
    false,
    true,
    'The ticket is not open, and no decision is remembered. Read the state to see whether it took effect.',
  ),
  TOO_MANY_TICKETS: entry(
    true,
    false,
    'The partition has no room for another open ticket. Nothing was written; commit or roll back some.',
  ),
  UPGRADE_NEEDED: entry(
    true,
    false,
    'The member `details.peer` runs, or may run, a version without this feature. Nothing was written; upgrade, start or remove that node.',
  ),
  READ_TIMEOUT: entry(
    true,
    false,
    'No quorum confirmed the read in time, or this node has not applied enough of the log. Try again.',
  ),
  ABORTED: entry(
    false,
    true,
    'The caller aborted the wait. A write that was already handed over may still commit.',
  ),
  TRANSFER_REFUSED: entry(
    true,
    false,
    'The transfer of leadership was refused: see `details.reason`.',
  ),
  TRANSFER_TIMEOUT: entry(
    true,
    false,
    'The new leader did not take over in time; it may still take over: see `leaderOf`. Try again.',
  ),
  MEMBERSHIP_REFUSED: entry(
    true,
    false,
    'The membership change was not started: see `details.reason`. An earlier change may still be in progress; try again.',
  ),
  MEMBERSHIP_TIMEOUT: entry(
    true,
    true,
    'The members were not changed completely in time: see `details.reason`. What was done stays; call again to continue.',
  ),
  PARTITION_MOVED: entry(
    true,
    false,
    'The request was routed by an old partition map, or its range is being handed over. The call had no effect; ask `partitionOf` again, or use `route`.',
  ),
  ENTRIES_COMPACTED: entry(
    false,
    false,
    'No reachable replica has the next entry of the feed any more. Read the state, then continue from there. Without `firstIndex`, the partition was merged into another, or the position was lost in a restore or recovery.',
  ),
  KEYS_MOVED: entry(
    false,
    false,
    'The feed has reached a split or merge. Pass `onMove` to follow the keys.',
  ),
  PARTITION_REFUSED: entry(
    false,
    false,
    'The partition cannot be changed in this way: see `details.reason`.',
  ),
  PARTITION_BUSY: entry(
    true,
    false,
    'The partition cannot be changed now: see `details.reason`. Try again.',
  ),
  PARTITION_TIMEOUT: entry(
    false,
    true,
    'The change of the partitions has begun, but did not end in time. The cluster finishes it by itself; watch the partition map.',
  ),
  PEER_UNAVAILABLE: entry(
    true,
    true,
    'The node to which the request was passed on did not answer. See `mayHaveCommitted` before you repeat a write.',
  ),
  NO_REPLICA: entry(
    true,
    false,
    'This node holds no replica of the partition. Ask one of `details.members`.',
  ),
  NODE_CLOSED: entry(
    false,
    true,
    'The node is closing or closed. A write that was handed over before may still commit.',
  ),
  REPLICA_STOPPED: entry(
    false,
    true,
    'The replica stopped to protect its data: `cause` says why, and `details.evidence` names the crash report, if one was written. An operator must act.',
  ),
  APPLY_FAILED: entry(
    false,
    true,
    'The state machine threw in `apply`, `snapshot`, `restore` or `appliedIndex`, or its store was lost; the replica stopped. Correct the state machine, then restart; or skip the entry that `details.entry` names.',
  ),
  DISK_FULL: entry(
    true,
    false,
    'The disk of the log store is full. Nothing was written; reads continue. Make room, then try again.',
  ),
  MEMORY_FULL: entry(
    true,
    false,
    'A node with a replica of the partition is short of memory, or has reached its quota. Nothing was written; reads and writes that free memory continue. Delete data, raise the limit, or add nodes. At a start: the stored state does not fit, and `details.neededBytes` is about what it needs. For a typed read: its result is too large to be copied.',
  ),
  THREAD_FAILED: entry(
    false,
    true,
    'The thread of a node with the option `worker` has ended or does not answer; see the cause. Close the node and open it again.',
  ),
  PROCESS_FAILED: entry(
    false,
    false,
    'A process of `startNodes` did not start, crashed again and again, or did not close in order. All its nodes have stopped; the standard error has the cause.',
  ),
  WAL_FAILED: entry(
    false,
    true,
    'The log could not be written or synced; the node stopped writing. Check the disk, then restart.',
  ),
  WAL_CORRUPT: entry(
    false,
    false,
    'A stored record is damaged; `details` says where. Stop the node and run `kommander wal repair`. If that is refused, readmit the node with an empty directory.',
  ),
  WAL_LOCKED: entry(
    false,
    false,
    'Another process has this data directory open. Stop it or choose another directory.',
  ),
  WAL_VERSION: entry(
    false,
    false,
    'The data directory was written by an incompatible engine or version. See `details`.',
  ),
  WRONG_CLUSTER: entry(
    false,
    false,
    'The peer belongs to another cluster. Check the endpoints. To form one cluster, all first members need the same member list, including endpoints, and the same number of partitions: restart those that have others.',
  ),
  WRONG_NODE: entry(
    false,
    false,
    'A node with another id than expected answered at the endpoint. Check the member list.',
  ),
  WRONG_CERTIFICATE: entry(
    false,
    false,
    'The other side showed no certificate, or one that does not belong to the expected node; `details` says which. Give each node a certificate with its id as DNS name, or pin its key.',
  ),
  PROTOCOL_VERSION: entry(
    false,
    false,
    'The peer supports no common protocol version. Upgrade the older node.',
  ),
  NOT_AUTHENTICATED: entry(
    false,
    false,
    'The other side did not authenticate, or its message was changed on the way. Nothing was done. Check secrets, certificates and clocks.',
  ),
  PERMISSION_DENIED: entry(
    false,
    false,
    'The token does not permit the request, the hook `authenticate` has refused it, or it comes from a web page that may not make it. Nothing was done.',
  ),
  NODE_WIPED: entry(
    false,
    false,
    'The data directory is empty, but the cluster knows this node as a member. The node waits: mount its volume and restart it, or if the data is gone, run `kommander members readmit NODE`.',
  ),
  NODE_REPLACED: entry(
    false,
    false,
    'The node was readmitted with another data directory. Use that one, or empty this one and run `kommander members readmit NODE`.',
  ),
  NODE_OUTDATED: entry(
    false,
    false,
    'The data directory is an older copy, such as a restored machine image: it may lack votes and acknowledged writes. Use the newest directory, or empty this one and run `kommander members readmit NODE`.',
  ),
  NODE_REMOVED: entry(
    false,
    true,
    'The node was removed from its cluster; its data is kept. To bring it back, start it with an empty data directory and the option `join` (`--join`). A write that was handed over before may still commit.',
  ),
  NODE_ID_TAKEN: entry(
    false,
    false,
    'A running node has the id with which this one wants to join. Choose another id, or remove that node first.',
  ),
  JOIN_TIMEOUT: entry(
    true,
    true,
    'The node has not joined or formed a cluster within `joinTimeoutMs`: see `details.reason`. It may have been admitted. Start it again with the same directory to continue.',
  ),
  NODE_COPIED: entry(
    false,
    false,
    'Another process runs with the identity of this node: its directory was copied, or its store does not lock out a second process. The later process stops. Find the copy and remove it.',
  ),
  READMISSION_REFUSED: entry(
    true,
    false,
    'The member cannot be readmitted now; `details.reason` says why. Nothing was changed.',
  ),
  TRANSPORT_FAILED: entry(
    false,
    false,
    'The transport could not listen or connect. See `cause`; check address and port.',
  ),
  DISCOVERY_FAILED: entry(
    false,
    false,
    'Discovery could not start. See the message and `cause`: an interface, a group, a port, a registry.',
  ),
  CLOCK_DRIFT: entry(
    true,
    false,
    "A timestamp of a peer, or one given to `mergeTimestamp`, is too far ahead of this node's time and was ignored. Check time synchronisation.",
  ),
  MISSING_DEPENDENCY: entry(
    false,
    false,
    'An optional package is missing or does not work on this machine, or a bundle lacks the file of a thread. The message says what to install or to use instead.',
  ),
  MALFORMED_MESSAGE: entry(
    false,
    false,
    'A peer sent bytes that are not a valid message. The connection was closed.',
  ),
  MALFORMED_COMMAND: entry(
    false,
    false,
    'A committed entry is not a command of this state machine: another program or a newer version wrote it.',
  ),
  SNAPSHOT_CORRUPT: entry(
    false,
    false,
    'The snapshot is incomplete or damaged, or belongs to another state machine; `details` says why. If it is damaged, readmit the node with an empty directory.',
  ),
  BACKUP_CORRUPT: entry(
    false,
    false,
    'The backup is damaged or incomplete; `details` says where. Use another one, or copy it again.',
  ),
  BACKUP_STORE_FAILED: entry(
    true,
    false,
    'The store of a continuous backup has refused a call, or has not answered. Check that it can be reached, and has room.',
  ),
  EVIDENCE_MALFORMED: entry(
    false,
    false,
    'The crash report is incomplete, or this program does not support its version; the message says which. Copy it again, or use the version that wrote it.',
  ),
  REPAIR_REFUSED: entry(
    false,
    false,
    'The damaged store cannot be repaired from the peers in its current state; the message says why. Nothing was written. Try again when the cluster has committed more, or readmit the node with an empty directory.',
  ),
  COMMAND_FAILED: entry(
    false,
    true,
    '`apply` of a typed machine threw for the command, or its result cannot be encoded; `details.reason` says why, and `cause` has the code and data of what was thrown. With `details.bug` it is a mistake in the program, and no refusal. The command is in the log. What it changed until then stays in memory, and is undone in SQLite. A bug that a majority of replicas is found not to share is not reported in this way.',
  ),
  COMMAND_SKIPPED: entry(
    false,
    false,
    'The command stopped the replicas, and an operator has skipped it. It had no effect, but the other commands of its batch had. Do not send it again unchanged.',
  ),
  COMMAND_REFUSED: entry(
    false,
    false,
    'A command of a service has called `refuse`. `details.refusal` is its code, and `cause` has its details.',
  ),
  MACHINE_VERSION: entry(
    true,
    false,
    'The partition runs `details.version` of its machine, which does not take this call. Nothing was changed. Try again when the deployment has reached all nodes; `upgrade status` shows what it waits for.',
  ),
  CURSOR_GONE: entry(
    false,
    false,
    'A subscription cannot go on. `details.reason` is `dropped` (the journal no longer has the next records), `foreign` (the cursor is from another machine or cluster), `lost` (from a history that a restore or recovery has lost) or `removed` (the consumer). Forget the cursor or remove the consumer, and subscribe with `from`.',
  ),
  TOO_MANY_CONSUMERS: entry(
    false,
    false,
    'The machine has as many consumers and holds as it may have. Remove one with `removeConsumer`.',
  ),
  LEASE_LOST: entry(
    false,
    false,
    'The lease of a lock, a job or keys has ended, and another may hold them now. Stop the work that it protected.',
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
    'The recipes of this partition have reached their limit of size or of leases, or its journal is full of events for a consumer with `whenFull: "refuse"`. Nothing was changed; free some, use another partition, or let the consumer catch up.',
  ),
  NOT_OFFERED: entry(
    false,
    false,
    "The partition does not accept such calls from clients: its state machine lacks `details.method` (`accepts` for writes, `query` for reads). Call the application's own service, or add the method.",
  ),
  REQUEST_REFUSED: entry(
    false,
    false,
    'The state machine refused the command or query of a client; `details.reason` says why. Nothing was written; correct the call.',
  ),
  CONDITION_FAILED: entry(
    false,
    false,
    'The key was written in the meantime: `details.presentIndex` is the index of its last write (0: there is none). Read it and decide again.',
  ),
  CROSS_PARTITION: entry(
    false,
    false,
    'The keys of a transaction are in different partitions, and nothing was written. Routing by prefix keeps keys together that are the same up to their last `/`.',
  ),
  READS_TOO_LARGE: entry(
    false,
    false,
    'A transaction reads more than 1 MiB of values, and has written nothing. Read the keys before it, and compare their indexes.',
  ),
  INVALID_LINE: entry(
    false,
    false,
    'Line `details.line` of an import is not a key with its value. Correct it, and import the file again.',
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
    'The changes after this revision are no longer kept, or it is from another cluster or from before a restore or recovery. Begin the watch again with a list.',
  ),
  ROUTE_NOT_FOUND: entry(
    false,
    false,
    'The HTTP API has no such path. See docs/reference/http-api.md.',
  ),
  METHOD_NOT_ALLOWED: entry(
    false,
    false,
    'The path does not support this method. The header `allow` lists the supported ones.',
  ),
  BODY_TOO_LARGE: entry(
    false,
    false,
    'The body of the request is larger than `details.bytesMax`. Nothing was written; send less.',
  ),
  SERVER_STARTING: entry(
    true,
    false,
    'The server is restoring its data, or waits to join a cluster. The call had no effect; try again soon or ask another node.',
  ),
  SERVER_CLOSING: entry(
    true,
    false,
    'The server is shutting down and no longer accepts requests. The call had no effect; ask another node.',
  ),
  INTERNAL_ERROR: entry(
    false,
    true,
    'The server has a bug; its log has the details. A write may have committed.',
  ),
};
