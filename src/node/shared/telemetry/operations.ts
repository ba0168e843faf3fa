// Counts and times the calls of services by command and query, on the node that takes them. As in
// `probes.ts`, all are counted and under load a sample is timed, but each name has its own sample,
// so that a rare command is timed beside a frequent one.

import { isKommanderError, type KommanderError } from '../../../base/errors.ts';
import type { OperationMeter } from '../api/metrics.ts';
import type { Observed, Shared } from '../context.ts';
import { nameOfMachine } from '../machine-options.ts';
import { addDuration, newHistogram } from './histogram.ts';
import { timedPerTick, timedStride } from './probes.ts';

/** What the meters need of a node, which may run in another thread than its callers. */
export type Metering = Pick<Observed, 'settings' | 'telemetry' | 'node'> & Pick<Shared, 'meters'>;

type OutcomeLabel = keyof OperationMeter['outcomes'];

/** How many names of one machine have their own meters. Further ones share the meter `_OTHER`. */
export const meteredNamesMax = 128;

/** What a meter needs of an error. The `Failure` of a command has it too. */
type Fault = Pick<KommanderError, 'code' | 'details'>;

/** Counts into the `OperationMeter` of one command or query. */
export class CallCounter {
  readonly #metering: Metering;
  readonly #meter: OperationMeter;
  #tickCount = 0;
  /** Calls that have begun in the tick `#tickCount`. */
  #callCount = 0;

  constructor(metering: Metering, machine: object, name: string) {
    this.#metering = metering;
    this.#meter = meterOf(
      metering,
      nameOfMachine(metering.settings, machine) ?? 'stateMachine',
      name,
    );
  }

  /** @returns the start time if this call is sampled for timing, else undefined */
  begin(): number | undefined {
    const { node, settings } = this.#metering;
    const count = node.tickCount === this.#tickCount ? this.#callCount + 1 : 1;
    this.#callCount = count;
    this.#tickCount = node.tickCount;
    const isTimed = count <= timedPerTick || count % timedStride === 0;
    return isTimed ? settings.clock.monotonicMs() : undefined;
  }

  /** Counts a finished call. Only successes and the service's own refusals are timed. */
  end(startMs: number | undefined, fault?: Fault): void {
    const { outcomes, duration, machine, name } = this.#meter;
    if (fault === undefined) outcomes.succeeded += 1;
    else outcomes[outcomeOf(fault)] += 1;
    if (startMs === undefined || (fault !== undefined && fault.code !== 'COMMAND_REFUSED')) return;
    const durationMs = this.#metering.settings.clock.monotonicMs() - startMs;
    addDuration(duration, durationMs);
    this.#metering.telemetry.instruments?.record('call', durationMs, { machine, name });
  }

  noteFailure(error: unknown, startMs?: number): void {
    this.end(startMs, isKommanderError(error) ? error : { code: 'INTERNAL_ERROR', details: {} });
  }

  /** Counts an error, and throws it. */
  readonly fail = (error: unknown): never => {
    this.noteFailure(error);
    throw error;
  };
}

function meterOf({ meters }: Metering, machine: string, operationName: string): OperationMeter {
  meters.services ??= [];
  const machineMeters = meters.services.filter((each) => each.machine === machine);
  const name = machineMeters.length < meteredNamesMax ? operationName : '_OTHER';
  const existingMeter = machineMeters.find(
    (each) => each.name === operationName || each.name === name,
  );
  if (existingMeter !== undefined) return existingMeter;
  const outcomes = { succeeded: 0, refused: 0, bug: 0, failed: 0 };
  const meter = { machine, name, outcomes, duration: newHistogram() };
  meters.services.push(meter);
  return meter;
}

const refusalCodes: readonly string[] = ['COMMAND_REFUSED', 'REQUEST_REFUSED', 'INVALID_ARGUMENT'];

/** `details.stoppedBy` is set if the node has ended a query at one of its limits. */
function outcomeOf({ code, details }: Fault): OutcomeLabel {
  if (code === 'COMMAND_FAILED') return details.bug === undefined ? 'refused' : 'bug';
  if (details.bug !== undefined) return 'bug';
  if (details.stoppedBy !== undefined) return 'failed';
  return refusalCodes.includes(code) ? 'refused' : 'failed';
}
