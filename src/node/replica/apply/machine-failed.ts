// The error with which a replica stops when its state machine fails.

import { KommanderError } from '../../../base/errors.ts';
import type { Partition } from '../state/partition.ts';

export function machineFailed(
  { id: partitionId }: Partition,
  what: string,
  cause?: unknown,
  place?: Partial<Record<'index' | 'from' | 'to', number | undefined>>,
): KommanderError {
  return new KommanderError(
    `the state machine of partition ${partitionId} ${what}, and the replica stopped; fix the state machine, then restart the node`,
    { code: 'APPLY_FAILED', details: { partitionId, ...place }, cause },
  );
}
