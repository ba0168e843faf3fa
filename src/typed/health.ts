// What a machine reports of the work in its state. A node asks each of its replicas, in the way in
// which it watches consumers and timers, and adds the answers to its findings and metrics.

export interface Health {
  /** Read-only tokens see them, so they must not quote the state's values. */
  readonly findings: readonly MachineFinding[];
  /** The machine bounds their number. They are not sent to other nodes. */
  readonly gauges?: readonly Gauge[] | undefined;
}

/** A `Finding`, to which the node adds the partition. It leaves out an unknown cause. */
export interface MachineFinding {
  readonly cause: string;
  readonly severity: 'critical' | 'warning' | 'info';
  readonly summary: string;
  readonly evidence: readonly string[];
  readonly nextStep: string;
}

/** `metric` is the name of a row of the node's table, without `kommander.`. */
export type Gauge = readonly [metric: string, value: number, ...labelValues: string[]];
