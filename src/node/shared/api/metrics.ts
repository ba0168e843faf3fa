// The metrics of a node as plain values. docs/reference/metrics.md lists them.

import type { ErrorCode } from '../../../base/errors.ts';
import type { WalStats } from '../../../ports/wal.ts';

export interface MetricMethods {
  /**
   * The present values of all metrics, for a monitoring system that OpenTelemetry does not reach.
   * The call needs no quorum, works on a refused or failed node, and wakes no partition.
   */
  metrics(): Metric[];
}

/** One of the [metrics](docs/reference/metrics.md) of a node, with its present values. */
export interface Metric {
  /** The name in OpenTelemetry, such as `kommander.write.duration`. */
  readonly name: string;
  readonly kind: 'counter' | 'gauge' | 'histogram';
  /** Seconds, bytes, or the counted thing in braces. */
  readonly unit: 's' | 'By' | `{${string}}`;
  readonly description: string;
  readonly points: readonly MetricPoint[];
}

/** The value of a metric for one combination of attributes. */
export interface MetricPoint {
  readonly attributes: Readonly<Record<string, string>>;
  /** For a histogram, the sum of its values. */
  readonly value: number;
  /** For a histogram, how many values were at most `bound`. The last bound is `Infinity`. */
  readonly buckets?: readonly { readonly bound: number; readonly count: number }[];
}

export interface CallCounts {
  /** Calls that have ended, including the failed ones. */
  count: number;
  /** `_OTHER` stands for errors without a code, as in OpenTelemetry. */
  readonly failures: Partial<Record<ErrorCode | '_OTHER', number>>;
}

export interface Meters {
  /** Calls of `replicate` on this node. A batch, or a write with all its attempts, counts once. */
  readonly writes: CallCounts;
  /** Reads of this node's replicas. */
  readonly reads: CallCounts;
  /** Under load, only a sample of the writes and reads is timed (`probes.ts`). */
  readonly durations: Readonly<Record<DurationName, Histogram>>;
  appliedEntries: number;
  /** Elections that replicas of this node have won. */
  electionsWon: number;
  /** How often a replica of this node has learned of a new leader. */
  leaderChanges: number;
  /** Commands at which a typed machine's `apply` threw an error. */
  applyBugs: number;
  /** The calls of services, through handles and the HTTP port. */
  services?: OperationMeter[];
}

/** The calls of one command or query that have ended on one node. */
export interface OperationMeter {
  readonly machine: string;
  readonly name: string;
  /**
   * `bug`: the command has thrown a TypeError or the like. `failed`: the service has not answered,
   * as after a time-out. Calls that the HTTP port rejects are not counted.
   */
  readonly outcomes: Record<'succeeded' | 'refused' | 'bug' | 'failed', number>;
  /** Covers the calls that the service has answered; under load, only a sample of them. */
  readonly duration: Histogram;
}

export type DurationName = 'write' | 'read' | 'sync' | 'timerDelay';

export interface MetersJson extends Readonly<Meters> {
  readonly bucketBoundsMs: readonly number[];
  readonly wal: WalStats;
}

export interface Histogram {
  /** The number of durations in each bucket, not cumulative. */
  readonly counts: number[];
  count: number;
  sumMs: number;
}
