// From when on a fact becomes a finding. docs/reference/findings.md states the same figures.

import type { DiskSpace } from '../../../ports/wal.ts';

export const thresholds = {
  slowSyncMs: 100,
  /** Beyond the error of the comparison. */
  clockOffMs: 2_000,
  /** For how long a jump of a wall clock is told. */
  clockJumpMs: 3_600_000,
  /** 14 days. */
  certificateRestMs: 1_209_600_000,
  /** Election timeouts for which a peer may be silent. */
  silentElections: 2,
  /** Election timeouts for which a partition may lack a leader, and its entries may wait. */
  delayElections: 3,
  /** Election timeouts for which a split or merge may stay in one phase and fail there. */
  stuckElections: 10,
  /** For how long slow syncs and a blocked event loop are remembered. */
  recentMs: 30_000,
  /** For how long the removal of a member is told. */
  removalMs: 600_000,
  /** For how long a bug in `apply` is told. */
  bugMs: 3_600_000,
} as const;

const mib = 1_048_576;

/** Less than a tenth is free, but at most 5 GiB; on small disks 256 MiB or half, since RocksDB stops at 128 MiB. */
export function isNearlyFull({ freeBytes, totalBytes }: DiskSpace): boolean {
  const leastBytes = Math.min(256 * mib, totalBytes / 2);
  return freeBytes < Math.max(leastBytes, Math.min(totalBytes / 10, 5_120 * mib));
}
