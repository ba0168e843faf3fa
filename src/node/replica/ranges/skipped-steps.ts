// Skips a step (a log entry of a split or merge) while the state machine's store is unusable. The
// effect is that of a snapshot from after the step: the other partition of the split or merge gets
// its state from its own leader.

import { must } from '../../../base/assert.ts';
import type { Entry } from '../../../raft/types.ts';
import { originalEntry } from '../../shared/index.ts';
import { rangeStepIn } from '../range-versions.ts';
import type { Partition } from '../state/partition.ts';
import { noteRange } from '../state/ranges.ts';
import { sealedFor } from './fence.ts';

/** May be called even if the replica has begun the step. */
export function skipStep({ gaps, keyRange }: Partition, stored: Entry): void {
  const step = must(rangeStepIn(originalEntry(gaps, stored)), 'the entry is a step');
  noteRange(
    keyRange,
    { version: step.version, sealedFor: sealedFor(step), isEmptied: false },
    stored.index,
  );
  keyRange.isChanging = false;
}
