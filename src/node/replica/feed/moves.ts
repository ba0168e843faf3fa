// Converts the log entries (steps) of splits and merges into the events and errors that the
// application sees.

import { KommanderError } from '../../../base/errors.ts';
import { plainHashes } from '../../../cluster/hash-ranges.ts';
import type { RangeStep } from '../../../cluster/map-format.ts';
import type { KeyMove } from '../../shared/index.ts';

export function moveOf(step: RangeStep, index: number): KeyMove {
  const { kind, sourceId, targetId, range, version: rangeVersion } = step;
  const partitionId = kind === 'merge' ? targetId : sourceId;
  return { kind, partitionId, index, sourceId, targetId, range: plainHashes(range), rangeVersion };
}

export function keysMoved({ partitionId, index, sourceId, targetId }: KeyMove): KommanderError {
  return new KommanderError(
    `at entry ${index} of partition ${partitionId}, keys moved from partition ${sourceId} to ${targetId}; pass onMove to follow them`,
    { code: 'KEYS_MOVED', details: { partitionId, index, sourceId, targetId } },
  );
}
