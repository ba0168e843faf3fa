// The errors that last on one node, but that another node may not have. They are those with the
// status 503, listed here so that a web page need not load the table of all statuses.

import type { ErrorCode } from '../../base/errors.ts';

export const nodeFaultCodes: readonly ErrorCode[] = [
  'ABORTED',
  'NODE_CLOSED',
  'REPLICA_STOPPED',
  'APPLY_FAILED',
  'THREAD_FAILED',
  'PROCESS_FAILED',
  'WAL_FAILED',
  'WAL_CORRUPT',
  'NODE_WIPED',
  'NODE_REPLACED',
  'NODE_OUTDATED',
  'NODE_REMOVED',
  'NODE_COPIED',
  'TRANSPORT_FAILED',
  'DISCOVERY_FAILED',
  'MALFORMED_COMMAND',
  'SNAPSHOT_CORRUPT',
];
