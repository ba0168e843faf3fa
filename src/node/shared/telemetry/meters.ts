// What a node has counted since its start. The meters are always on, and none is kept per
// partition.

import type { WalStats } from '../../../ports/wal.ts';
import type { Meters, MetersJson } from '../api/metrics.ts';
import { bucketBoundsMs, newHistogram } from './histogram.ts';

export function newMeters(): Meters {
  return {
    writes: { count: 0, failures: {} },
    reads: { count: 0, failures: {} },
    durations: {
      write: newHistogram(),
      read: newHistogram(),
      sync: newHistogram(),
      timerDelay: newHistogram(),
    },
    appliedEntries: 0,
    electionsWon: 0,
    leaderChanges: 0,
    applyBugs: 0,
  };
}

/** A copy of a node's meters as plain values. */
export function metersJson(node: {
  readonly meters: Meters;
  readonly wal: { stats(): WalStats };
}): MetersJson {
  return { ...structuredClone(node.meters), bucketBoundsMs, wal: node.wal.stats() };
}
