// The error with which a replica stops when its state machine fails.

import { isKommanderError, KommanderError } from '../../base/errors.ts';
import { isQueryError } from '../../services/service/query-errors.ts';
import type { Partition } from './state/partition.ts';

export function machineFailed(
  { id: partitionId }: Partition,
  what: string,
  cause?: unknown,
  location?: Partial<Record<'index' | 'from' | 'to', number | undefined>>,
): KommanderError {
  const version = missingVersionOf(cause);
  return new KommanderError(
    `the state machine of partition ${partitionId} ${what}, and the replica stopped; ${adviceFor(cause)}`,
    {
      code: 'APPLY_FAILED',
      details: { partitionId, ...location, ...(version !== undefined && { version }) },
      cause,
    },
  );
}

/** The version of its machine that a replica has stopped for, because this node cannot run it. */
export function missingVersionOf(error: unknown): number | undefined {
  return isKommanderError(error, 'APPLY_FAILED') ? error.details.version : undefined;
}

/** A machine that stops its replica on purpose, or whose definition is wrong, says what to do. */
export function adviceFor(cause: unknown): string {
  return isKommanderError(cause, 'APPLY_FAILED') || isKommanderError(cause, 'INVALID_OPTION')
    ? cause.message
    : 'fix the state machine, then restart the node';
}

/** The error for a caller whose command or query the state machine has not taken. */
export function refusedByMachine(what: 'command' | 'query', cause: unknown): KommanderError {
  if (isQueryError(cause)) return cause;
  const reason =
    cause instanceof Error ? cause.message : `the state machine does not know this ${what}`;
  return new KommanderError(`the state machine refused the ${what}: ${reason}`, {
    code: 'REQUEST_REFUSED',
    details: { reason },
  });
}
