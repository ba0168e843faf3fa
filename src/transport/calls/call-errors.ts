// How a failure looks to a gRPC client: the status of each error code, and trailers that every
// client library can read. The table is exhaustive, so that a new code does not compile without a
// status. Client libraries may retry a call that ended with UNAVAILABLE, so this status is given
// only where nothing can have been written.

import { Code, ConnectError } from '@connectrpc/connect';
import { type ErrorCode, KommanderError } from '../../base/errors.ts';
import { clientError } from '../../base/http-errors.ts';
import { stackOf } from '../../base/thrown.ts';
import type { Observer } from '../../ports/observer.ts';

/** Status of each error code. Codes that only a bug can bring to a client are INTERNAL. */
const grpcStatusOf: Readonly<Record<ErrorCode, Code>> = {
  INVALID_OPTION: Code.Internal,
  INVALID_ARGUMENT: Code.InvalidArgument,
  ENTRY_TOO_LARGE: Code.InvalidArgument,
  RESERVED_TYPE: Code.InvalidArgument,
  UNKNOWN_PARTITION: Code.NotFound,
  UNKNOWN_NODE: Code.NotFound,
  NOT_LEADER: Code.FailedPrecondition,
  NO_LEADER: Code.Unavailable,
  QUEUE_FULL: Code.ResourceExhausted,
  TOO_MANY_HOLDS: Code.ResourceExhausted,
  PROPOSAL_DROPPED: Code.Unavailable,
  PROPOSAL_LOST: Code.Unavailable,
  PROPOSAL_TIMEOUT: Code.DeadlineExceeded,
  OUTCOME_UNKNOWN: Code.Unknown,
  SESSION_EXPIRED: Code.FailedPrecondition,
  IDEMPOTENCY_KEY_REUSED: Code.InvalidArgument,
  TOO_MANY_SESSIONS: Code.ResourceExhausted,
  RESULT_UNAVAILABLE: Code.DataLoss,
  TICKET_DECIDED: Code.FailedPrecondition,
  UNKNOWN_TICKET: Code.NotFound,
  TOO_MANY_TICKETS: Code.ResourceExhausted,
  UPGRADE_NEEDED: Code.FailedPrecondition,
  READ_TIMEOUT: Code.DeadlineExceeded,
  ABORTED: Code.Canceled,
  TRANSFER_REFUSED: Code.FailedPrecondition,
  TRANSFER_TIMEOUT: Code.DeadlineExceeded,
  MEMBERSHIP_TIMEOUT: Code.DeadlineExceeded,
  MEMBERSHIP_REFUSED: Code.FailedPrecondition,
  PARTITION_MOVED: Code.Unavailable,
  ENTRIES_COMPACTED: Code.OutOfRange,
  KEYS_MOVED: Code.FailedPrecondition,
  PARTITION_REFUSED: Code.FailedPrecondition,
  PARTITION_BUSY: Code.Unavailable,
  PARTITION_TIMEOUT: Code.DeadlineExceeded,
  PEER_UNAVAILABLE: Code.Unknown,
  NO_REPLICA: Code.FailedPrecondition,
  NODE_CLOSED: Code.Unavailable,
  REPLICA_STOPPED: Code.Unavailable,
  APPLY_FAILED: Code.Unavailable,
  READ_ONLY: Code.FailedPrecondition,
  DISK_FULL: Code.ResourceExhausted,
  MEMORY_FULL: Code.ResourceExhausted,
  THREAD_FAILED: Code.Unavailable,
  PROCESS_FAILED: Code.Unavailable,
  WAL_FAILED: Code.Unavailable,
  WAL_CORRUPT: Code.DataLoss,
  WAL_LOCKED: Code.Internal,
  WAL_VERSION: Code.Internal,
  WRONG_CLUSTER: Code.FailedPrecondition,
  WRONG_NODE: Code.FailedPrecondition,
  PROTOCOL_VERSION: Code.FailedPrecondition,
  NODE_WIPED: Code.Unavailable,
  NODE_REPLACED: Code.Unavailable,
  NODE_OUTDATED: Code.Unavailable,
  NODE_REMOVED: Code.Unavailable,
  NODE_ID_TAKEN: Code.AlreadyExists,
  JOIN_TIMEOUT: Code.DeadlineExceeded,
  NOT_READY: Code.Unavailable,
  NODE_COPIED: Code.Unavailable,
  READMISSION_REFUSED: Code.FailedPrecondition,
  TRANSPORT_FAILED: Code.Internal,
  DISCOVERY_FAILED: Code.Internal,
  CLOCK_DRIFT: Code.Internal,
  MISSING_DEPENDENCY: Code.Internal,
  MALFORMED_MESSAGE: Code.InvalidArgument,
  MALFORMED_COMMAND: Code.InvalidArgument,
  SNAPSHOT_CORRUPT: Code.DataLoss,
  BACKUP_CORRUPT: Code.DataLoss,
  BACKUP_STORE_FAILED: Code.Unavailable,
  EVIDENCE_MALFORMED: Code.InvalidArgument,
  REPAIR_REFUSED: Code.FailedPrecondition,
  NOT_AUTHENTICATED: Code.Unauthenticated,
  PERMISSION_DENIED: Code.PermissionDenied,
  WRONG_CERTIFICATE: Code.Unauthenticated,
  COMMAND_FAILED: Code.FailedPrecondition,
  CURSOR_GONE: Code.OutOfRange,
  TOO_MANY_CONSUMERS: Code.ResourceExhausted,
  COMMAND_SKIPPED: Code.FailedPrecondition,
  COMMAND_REFUSED: Code.FailedPrecondition,
  MACHINE_VERSION: Code.Unavailable,
  LEASE_LOST: Code.FailedPrecondition,
  WORKFLOW_FAILED: Code.FailedPrecondition,
  WAIT_TIMEOUT: Code.DeadlineExceeded,
  STATE_FULL: Code.ResourceExhausted,
  NOT_OFFERED: Code.Unimplemented,
  REQUEST_REFUSED: Code.InvalidArgument,
  CONDITION_FAILED: Code.FailedPrecondition,
  CROSS_PARTITION: Code.FailedPrecondition,
  READS_TOO_LARGE: Code.OutOfRange,
  INVALID_LINE: Code.InvalidArgument,
  KEY_NOT_FOUND: Code.NotFound,
  LEASE_NOT_FOUND: Code.NotFound,
  REVISION_GONE: Code.OutOfRange,
  ROUTE_NOT_FOUND: Code.Unimplemented,
  METHOD_NOT_ALLOWED: Code.Unimplemented,
  BODY_TOO_LARGE: Code.ResourceExhausted,
  SERVER_STARTING: Code.Unavailable,
  SERVER_CLOSING: Code.Unavailable,
  INTERNAL_ERROR: Code.Internal,
};

/** Characters of a message and of the details: clients refuse long trailers. */
const messageCharactersMax = 500;
const detailsCharactersMax = 2_000;

/**
 * The failure of a call as its client sees it. An error that comes neither from Kommander nor from
 * the RPC library is a bug, whose details the client does not get.
 */
export function callError(thrown: unknown): ConnectError {
  if (thrown instanceof ConnectError) return thrown;
  const error = clientError(thrown);
  const message = error.message.slice(0, messageCharactersMax).toWellFormed();
  const details = asciiJson(error.details);
  return new ConnectError(`${error.code}: ${message}`, statusOf(error), {
    'kommander-code': error.code,
    'kommander-retryable': String(error.retryable),
    'kommander-may-have-committed': String(error.mayHaveCommitted),
    'kommander-details': details.length <= detailsCharactersMax ? details : '{}',
  });
}

/** Logs an unexpected failure, because its client gets no details. */
export function reportBug(observer: Observer, path: string, thrown: unknown): void {
  if (thrown instanceof ConnectError || thrown instanceof KommanderError) return;
  const error = stackOf(thrown);
  observer({ level: 'error', name: 'call-failed', fields: { path, error } });
}

function statusOf({ code, cause, mayHaveCommitted }: KommanderError): Code {
  // The wait is aborted when the caller's deadline passes or the caller disconnects. The library's
  // own error says which has happened.
  if (code === 'ABORTED' && cause instanceof ConnectError) return cause.code;
  const status = grpcStatusOf[code];
  return status === Code.Unavailable && mayHaveCommitted ? Code.Unknown : status;
}

/** Trailers hold printable ASCII. */
function asciiJson(value: unknown): string {
  return JSON.stringify(value).replace(
    /[^\x20-\x7e]/g,
    (unit) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}
