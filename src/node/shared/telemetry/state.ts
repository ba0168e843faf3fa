// What a node has counted since its start. The meters are always on, and none is kept per partition.

import type { ErrorCode } from '../../../base/errors.ts';
import type { WalStats } from '../../../ports/wal.ts';
import { bucketBoundsMs, type Histogram, newHistogram } from './histogram.ts';

export interface CallCounts {
  /** Calls that have ended, including the failed ones. */
  count: number;
  /** `_OTHER` stands for errors without a code, as in OpenTelemetry. */
  readonly failures: Partial<Record<ErrorCode | '_OTHER', number>>;
}

export interface Meters {
  /** Calls of `replicate` on this node. A batch, or a write with all its attempts, is one. */
  readonly writes: CallCounts;
  /** Reads of this node's replicas. */
  readonly reads: CallCounts;
  /** Under load, `write` and `read` are of a sample of the calls (`probes.ts`). */
  readonly durations: Readonly<Record<DurationName, Histogram>>;
  appliedEntries: number;
  /** Elections that replicas of this node have won. */
  electionsWon: number;
  /** How often a replica of this node has learned of a new leader. */
  leaderChanges: number;
  /** Commands at which a typed machine's `apply` has met a bug. */
  applyBugs: number;
}

export type DurationName = 'write' | 'read' | 'sync' | 'timerDelay';

export interface MetersJson extends Readonly<Meters> {
  readonly bucketBoundsMs: readonly number[];
  readonly wal: WalStats;
}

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

/** A copy of a host's meters as plain values. */
export function metersJson(host: {
  readonly meters: Meters;
  readonly wal: { stats(): WalStats };
}): MetersJson {
  return { ...structuredClone(host.meters), bucketBoundsMs, wal: host.wal.stats() };
}

/** Is told once how a call has ended. Never throws. */
interface Ending {
  readonly succeed: (result: unknown) => void;
  readonly fail: (error: unknown) => void;
}

export interface Probe extends Ending {
  readonly trace: WriteTrace | undefined;
}

/** The span of a write, with the steps on its way. */
export interface WriteTrace extends Ending {
  routed(partitionId: number): void;
  forwarded(peer: string): void;
  appended(index: number, term: number): void;
  attemptFailed(error: unknown): void;
}

export interface Sampler {
  /** For the calls that are neither timed nor traced. */
  readonly counting: Probe;
  /** Calls that have begun since the last tick. */
  callCount: number;
}

/** A node's instruments at a meter provider of OpenTelemetry. */
export interface Instruments {
  record(name: DurationName, durationMs: number): void;
  close(): void;
}

/** What the application has registered with OpenTelemetry. Only their identities are used. */
export interface Providers {
  readonly metrics?: unknown;
  readonly trace?: unknown;
}

export interface Telemetry {
  readonly writes: Sampler;
  readonly reads: Sampler;
  /** Those for which the next two were made. */
  providers: Providers;
  traceWrite: (() => WriteTrace | undefined) | undefined;
  instruments: Instruments | undefined;
}
