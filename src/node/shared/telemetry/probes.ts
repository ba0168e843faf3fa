// Counts and times calls with probes, which are told how a call has ended. Every call is counted.
// Under load only a sample is timed: two readings of the clock and a histogram of OpenTelemetry
// cost too much for every write. The other calls share one probe, and allocate nothing.

import { isKommanderError } from '../../../base/errors.ts';
import type { CallCounts, DurationName, Meters } from '../api/metrics.ts';
import type { Shared } from '../context.ts';
import { nowMs } from '../context.ts';
import type { Probe, Sampler, Telemetry, WriteTrace } from '../state/telemetry.ts';
import { addDuration } from './histogram.ts';
import { newMeters } from './meters.ts';

/** After each tick of the node's timer, this many writes and this many reads are all timed. */
export const timedPerTick = 5;
/** After those, every nth call is timed. n is prime, so a periodic workload is sampled evenly. */
export const timedStride = 1_009;

export function newTelemetry(): { meters: Meters; telemetry: Telemetry } {
  const meters = newMeters();
  const telemetry = {
    writes: newSampler(meters.writes),
    reads: newSampler(meters.reads),
    traceWrite: undefined,
    instruments: undefined,
    providers: {},
  };
  return { meters, telemetry };
}

export function writeProbe(shared: Shared): Probe {
  const { writes, traceWrite } = shared.telemetry;
  const probe = sampleCall(writes)
    ? timed(shared, 'write', writes.countingProbe)
    : writes.countingProbe;
  const trace = traceWrite?.();
  return trace === undefined ? probe : traced(probe, trace);
}

export function readProbe(shared: Shared): Probe {
  const { reads } = shared.telemetry;
  return sampleCall(reads) ? timed(shared, 'read', reads.countingProbe) : reads.countingProbe;
}

/**
 * Ends the probe with `outcome`. A rejection of `outcome` then counts as handled, so await it or
 * return it from an `async` function.
 */
export function probed<Result>(probe: Probe, outcome: Promise<Result>): Promise<Result> {
  outcome.then(probe.succeed, probe.fail);
  return outcome;
}

export function noteDuration(shared: Shared, name: DurationName, durationMs: number): void {
  addDuration(shared.meters.durations[name], durationMs);
  shared.telemetry.instruments?.record(name, durationMs);
}

/** Called at every tick. */
export function renewSamplers({ telemetry: { writes, reads } }: Shared): void {
  writes.callCount = 0;
  reads.callCount = 0;
}

export function errorTypeOf(error: unknown): keyof CallCounts['failures'] {
  return isKommanderError(error) ? error.code : '_OTHER';
}

function newSampler(counts: CallCounts): Sampler {
  const countingProbe: Probe = {
    trace: undefined,
    succeed() {
      counts.count += 1;
    },
    fail(error) {
      const type = errorTypeOf(error);
      counts.count += 1;
      counts.failures[type] = (counts.failures[type] ?? 0) + 1;
    },
  };
  return { countingProbe, callCount: 0 };
}

/** @returns whether this call is timed */
function sampleCall(sampler: Sampler): boolean {
  const count = ++sampler.callCount;
  return count <= timedPerTick || count % timedStride === 0;
}

/** Failures are not timed, because quick refusals would hide that the other calls are slow. */
function timed(shared: Shared, name: DurationName, { succeed, fail }: Probe): Probe {
  const startMs = nowMs(shared);
  return {
    trace: undefined,
    succeed(result) {
      succeed(result);
      noteDuration(shared, name, nowMs(shared) - startMs);
    },
    fail,
  };
}

function traced({ succeed, fail }: Probe, trace: WriteTrace): Probe {
  return {
    trace,
    succeed(result) {
      succeed(result);
      trace.succeed(result);
    },
    fail(error) {
      fail(error);
      trace.fail(error);
    },
  };
}
