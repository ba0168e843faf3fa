// The error for a rule that a simulated run has broken. The check that finds the violation throws
// it, and the run ends there with a report.

import { inspect } from 'node:util';
import { stackOf } from '../../../base/thrown.ts';

/** A safety, liveness or user's rule does not hold. */
export class ViolationError extends Error {
  override readonly name = 'ViolationError';
  /** The rule in words, the same for all its violations. */
  readonly rule: string;
  /** The partition concerned, when there is one. */
  readonly partitionId: number | undefined;

  constructor(rule: string, what: string, partitionId?: number, cause?: unknown) {
    super(`${rule}: ${what}`, cause === undefined ? undefined : { cause });
    this.rule = rule;
    this.partitionId = partitionId;
  }
}

/** Calls code of the simulation's user, and reports what that code throws as the user's mistake. */
export function callUserCode<Value>(what: string, call: () => Value): Value {
  try {
    return call();
  } catch (error) {
    const why = error instanceof Error ? (error.stack ?? error.message) : inspect(error);
    throw new ViolationError(
      'The workload, the model and the invariant of a simulation throw nothing',
      `${what} threw ${why}`,
      undefined,
      error,
    );
  }
}

/** Turns any thrown value into a violation. */
export function asViolation(error: unknown): ViolationError {
  if (error instanceof ViolationError) return error;
  const what = stackOf(error);
  return new ViolationError('Nothing throws but what the rules allow', what, undefined, error);
}
