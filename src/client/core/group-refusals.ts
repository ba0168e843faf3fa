// Tells the refusals after which the writes of a group may succeed one by one from those that only
// describe a node. A proxy or a browser may have sent the request twice, so "nothing was written"
// from a node that is starting, closing or busy says nothing about the other copy.

import type { ErrorCode, KommanderError } from '../../base/errors.ts';
import { nodeFaultCodes } from '../protocol/node-faults.ts';

/** Retryable errors that depend on the group's range or session, or on one of its writes. */
const groupCodes: readonly ErrorCode[] = [
  'UPGRADE_NEEDED',
  'TOO_MANY_SESSIONS',
  'PARTITION_MOVED',
  'MACHINE_VERSION',
  'MEMORY_FULL',
  'STATE_FULL',
];

/** Whether the error refuses this group, whereas some of its writes may pass alone. */
export function concernsGroup({ code, retryable, mayHaveCommitted }: KommanderError): boolean {
  if (mayHaveCommitted || code === 'NOT_AUTHENTICATED') return false;
  return retryable ? groupCodes.includes(code) : !nodeFaultCodes.includes(code);
}
