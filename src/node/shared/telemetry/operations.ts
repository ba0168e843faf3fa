// Counts and times the calls of services by command and query, on the node that takes them. As in
// `probes.ts`, all are counted and under load a sample is timed, but each name has its own sample,
// so that a rare command is timed beside a frequent one.

import { isKommanderError } from '../../../base/errors.ts';
import type { OperationMeter } from '../api/metrics.ts';
import type { Observed, Shared } from '../context.ts';
import { nameOfMachine } from '../machine-options.ts';
import { addDuration, newHistogram } from './histogram.ts';
import { timedPerTick, timedStride } from './probes.ts';

/** What the meters need of a node, whose host may be in another thread. */
export type Metering = Pick<Observed, 'settings' | 'telemetry' | 'node'> & Pick<Shared, 'meters'>;

type Outcome = keyof OperationMeter['outcomes'];

/** The further names of each machine share the meter `_OTHER`. */
export const meteredNamesMax = 128;

/** Wraps a method of a service's handle. `call` must not throw. */
export function metered<Options>(
  metering: Metering,
  { machine, name }: { readonly machine: object; readonly name: string },
  call: (given: unknown, options?: Options) => Promise<unknown>,
): typeof call {
  const { settings, telemetry, node } = metering;
  const meter = meterOf(metering, nameOfMachine(settings, machine) ?? 'stateMachine', name);
  const { outcomes, duration } = meter;
  const labels = { machine: meter.machine, name: meter.name };
  const succeed = (result: unknown): unknown => {
    outcomes.succeeded += 1;
    return result;
  };
  const fail = (error: unknown): never => {
    outcomes[outcomeOf(error)] += 1;
    throw error;
  };
  const timed: typeof call = (given, options) => {
    const startMs = settings.clock.monotonicMs();
    const end = (): void => {
      const durationMs = settings.clock.monotonicMs() - startMs;
      addDuration(duration, durationMs);
      telemetry.instruments?.record('call', durationMs, labels);
    };
    return call(given, options).then(
      (result) => {
        end();
        return succeed(result);
      },
      (error: unknown) => {
        if (isKommanderError(error, 'COMMAND_REFUSED')) end();
        return fail(error);
      },
    );
  };
  let tickCount = 0;
  let callCount = 0;
  return (given, options) => {
    callCount = node.tickCount === tickCount ? callCount + 1 : 1;
    tickCount = node.tickCount;
    const isTimed = callCount <= timedPerTick || callCount % timedStride === 0;
    return isTimed ? timed(given, options) : call(given, options).then(succeed, fail);
  };
}

function meterOf({ meters }: Metering, machine: string, wanted: string): OperationMeter {
  meters.services ??= [];
  const own = meters.services.filter((each) => each.machine === machine);
  const name = own.length < meteredNamesMax ? wanted : '_OTHER';
  const known = own.find((each) => each.name === wanted || each.name === name);
  if (known !== undefined) return known;
  const outcomes = { succeeded: 0, refused: 0, bug: 0, failed: 0 };
  const meter = { machine, name, outcomes, duration: newHistogram() };
  meters.services.push(meter);
  return meter;
}

const refusalCodes: readonly string[] = ['COMMAND_REFUSED', 'REQUEST_REFUSED', 'INVALID_ARGUMENT'];

function outcomeOf(error: unknown): Outcome {
  if (isKommanderError(error, 'COMMAND_FAILED'))
    return error.details.bug === undefined ? 'refused' : 'bug';
  return isKommanderError(error) && refusalCodes.includes(error.code) ? 'refused' : 'failed';
}
