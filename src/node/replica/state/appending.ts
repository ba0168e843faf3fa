// The state that a node keeps while its leaders append nothing.

import type { Timer } from '../../../ports/clock.ts';

export interface AppendPause<Partition> {
  /** Ends the pause; undefined while there is none. */
  timer: Timer | undefined;
  /** The partitions whose proposals wait for its end. */
  readonly waitingPartitions: Set<Partition>;
}
