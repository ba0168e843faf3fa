// Errors over HTTP: the status of each error code, and the JSON body that all errors share. The
// table is exhaustive, so that a new code does not compile without a status.

import { type ErrorCode, type ErrorDetails, KommanderError } from './errors.ts';
import { escapeControlCharacters } from './shown-json.ts';

/** Status of each error code. It is 500 for codes that a client can get only because of a bug. */
export const httpStatusOf: Readonly<Record<ErrorCode, number>> = {
  INVALID_OPTION: 500,
  INVALID_ARGUMENT: 400,
  ENTRY_TOO_LARGE: 413,
  RESERVED_TYPE: 500,
  UNKNOWN_PARTITION: 404,
  UNKNOWN_NODE: 409,
  NOT_LEADER: 421,
  NO_LEADER: 503,
  QUEUE_FULL: 429,
  TOO_MANY_HOLDS: 500,
  PROPOSAL_DROPPED: 503,
  PROPOSAL_LOST: 503,
  PROPOSAL_TIMEOUT: 504,
  OUTCOME_UNKNOWN: 504,
  SESSION_EXPIRED: 409,
  IDEMPOTENCY_KEY_REUSED: 422,
  TOO_MANY_SESSIONS: 429,
  RESULT_UNAVAILABLE: 410,
  TICKET_DECIDED: 409,
  UNKNOWN_TICKET: 404,
  TOO_MANY_TICKETS: 429,
  UPGRADE_NEEDED: 503,
  READ_TIMEOUT: 504,
  ABORTED: 503,
  TRANSFER_REFUSED: 409,
  TRANSFER_TIMEOUT: 504,
  MEMBERSHIP_REFUSED: 503,
  MEMBERSHIP_TIMEOUT: 504,
  PARTITION_MOVED: 503,
  ENTRIES_COMPACTED: 410,
  KEYS_MOVED: 409,
  PARTITION_REFUSED: 409,
  PARTITION_BUSY: 503,
  PARTITION_TIMEOUT: 504,
  PEER_UNAVAILABLE: 504,
  NO_REPLICA: 503,
  NODE_CLOSED: 503,
  REPLICA_STOPPED: 503,
  APPLY_FAILED: 503,
  READ_ONLY: 409,
  DISK_FULL: 507,
  MEMORY_FULL: 507,
  THREAD_FAILED: 503,
  PROCESS_FAILED: 503,
  WAL_FAILED: 503,
  WAL_CORRUPT: 503,
  WAL_LOCKED: 500,
  WAL_VERSION: 500,
  WRONG_CLUSTER: 500,
  WRONG_NODE: 500,
  WRONG_CERTIFICATE: 403,
  PROTOCOL_VERSION: 500,
  NOT_AUTHENTICATED: 401,
  PERMISSION_DENIED: 403,
  NODE_WIPED: 503,
  NODE_REPLACED: 503,
  NODE_OUTDATED: 503,
  NODE_REMOVED: 503,
  NODE_ID_TAKEN: 409,
  JOIN_TIMEOUT: 504,
  NOT_READY: 503,
  NODE_COPIED: 503,
  READMISSION_REFUSED: 409,
  TRANSPORT_FAILED: 503,
  DISCOVERY_FAILED: 503,
  CLOCK_DRIFT: 503,
  MISSING_DEPENDENCY: 500,
  MALFORMED_MESSAGE: 500,
  MALFORMED_COMMAND: 503,
  SNAPSHOT_CORRUPT: 503,
  BACKUP_CORRUPT: 500,
  BACKUP_STORE_FAILED: 503,
  EVIDENCE_MALFORMED: 400,
  REPAIR_REFUSED: 500,
  COMMAND_FAILED: 500,
  CURSOR_GONE: 410,
  TOO_MANY_CONSUMERS: 409,
  COMMAND_SKIPPED: 409,
  COMMAND_REFUSED: 409,
  MACHINE_VERSION: 503,
  LEASE_LOST: 409,
  WORKFLOW_FAILED: 409,
  WAIT_TIMEOUT: 423,
  STATE_FULL: 507,
  NOT_OFFERED: 501,
  REQUEST_REFUSED: 400,
  CONDITION_FAILED: 412,
  CROSS_PARTITION: 409,
  READS_TOO_LARGE: 422,
  INVALID_LINE: 400,
  KEY_NOT_FOUND: 404,
  LEASE_NOT_FOUND: 404,
  REVISION_GONE: 410,
  ROUTE_NOT_FOUND: 404,
  METHOD_NOT_ALLOWED: 405,
  BODY_TOO_LARGE: 413,
  SERVER_STARTING: 503,
  SERVER_CLOSING: 503,
  INTERNAL_ERROR: 500,
};

/** Seconds that a client should wait after 429 and 503. */
export const retryAfterSeconds = 1;

/**
 * Marks the errors of the port for nodes, which is easily mistaken for the port of the HTTP API.
 */
export const nodePortHeader = 'kommander-node-port';

/** What to tell a client that has called the port for nodes instead of the HTTP API. */
export const nodePortAdvice =
  'the port at which a node listens for other nodes (--listen); the HTTP API has another address (the option http, or --http, by default port 7101)';

/** What to check when a port closes the connection of a node without an answer. */
export const portAdvice =
  "check that it is a node's own port (listen) and not its HTTP API, that both nodes have the same security, and with mtls that it trusts this node's certificate";

/** The body of every error response. */
export interface HttpErrorBody {
  readonly code: ErrorCode;
  readonly message: string;
  /** Whether trying the same request again can succeed. */
  readonly retryable: boolean;
  /** Whether the failed write may still take effect. */
  readonly mayHaveCommitted: boolean;
  readonly details: ErrorDetails;
}

/**
 * The error that a client gets. An error that is not a `KommanderError` is a bug, whose text only
 * the log shows.
 */
export function clientError(error: unknown): KommanderError {
  if (error instanceof KommanderError) return error;
  return new KommanderError('the server met an unexpected error; its log has the details', {
    code: 'INTERNAL_ERROR',
    cause: error,
  });
}

/** The JSON body of an error, newline included. */
export function errorBody(error: KommanderError): string {
  return `${escapeControlCharacters(JSON.stringify(errorFields(error)))}\n`;
}

export function errorFields(error: KommanderError): HttpErrorBody {
  return {
    code: error.code,
    message: error.message,
    retryable: error.retryable,
    mayHaveCommitted: error.mayHaveCommitted,
    details: error.details,
  };
}
