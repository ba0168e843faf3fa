// How calls are timed and traced, and what the application has registered with OpenTelemetry.

import type { DurationName } from '../api/metrics.ts';

/** Is told once how a call has ended. Its methods never throw. */
interface CallObserver {
  readonly succeed: (result: unknown) => void;
  readonly fail: (error: unknown) => void;
}

/** Counts one call when it ends, and may also time and trace it. */
export interface Probe extends CallObserver {
  readonly trace: WriteTrace | undefined;
}

/** The span of a write, with the steps on its way. */
export interface WriteTrace extends CallObserver {
  routed(partitionId: number): void;
  forwarded(peer: string): void;
  appended(index: number, term: number): void;
  attemptFailed(error: unknown): void;
}

export interface Sampler {
  /** The shared probe of the calls that are neither timed nor traced. */
  readonly countingProbe: Probe;
  /** Calls that have begun since the last tick. */
  callCount: number;
}

/** A node's instruments at a meter provider of OpenTelemetry. */
export interface Instruments {
  /** `'call'` is the duration of a service's command or query, which `labels` identify. */
  record(name: DurationName | 'call', durationMs: number, labels?: object): void;
  close(): void;
}

/** What the application has registered with OpenTelemetry. They are only compared by identity. */
export interface Providers {
  readonly metrics?: unknown;
  readonly trace?: unknown;
}

/** @owner api/metrics */
export interface Telemetry {
  readonly writes: Sampler;
  readonly reads: Sampler;
  /** The providers for which `traceWrite` and `instruments` were made. */
  providers: Providers;
  traceWrite: (() => WriteTrace | undefined) | undefined;
  instruments: Instruments | undefined;
}
