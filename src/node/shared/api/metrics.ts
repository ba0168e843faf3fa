// The metrics of a node as plain values. docs/reference/metrics.md lists them.

export interface MetricMethods {
  /**
   * The present values of all metrics, for a monitoring system that OpenTelemetry does not reach. It needs no quorum, works on a
   * refused or failed node, and wakes no partition.
   */
  metrics(): Metric[];
}

export interface Metric {
  /** As in OpenTelemetry: `kommander.write.duration`. */
  readonly name: string;
  readonly kind: 'counter' | 'gauge' | 'histogram';
  /** Seconds, bytes, or in braces what is counted. */
  readonly unit: 's' | 'By' | `{${string}}`;
  readonly description: string;
  readonly points: readonly MetricPoint[];
}

export interface MetricPoint {
  readonly attributes: Readonly<Record<string, string>>;
  /** Of a histogram, the sum. */
  readonly value: number;
  /** Of a histogram: how many values were at most `bound`. The last bound is `Infinity`. */
  readonly buckets?: readonly { readonly bound: number; readonly count: number }[];
}
