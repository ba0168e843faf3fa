// What benchmarks read from their command lines: a wrong value is told, not replaced.

/** The user can fix it, so its message says all. */
export class UsageError extends Error {}

/** Prints a `UsageError` without a stack, and rethrows others. */
export function reportUsage(error: unknown): void {
  if (!(error instanceof UsageError)) throw error;
  console.error(error.message);
  process.exitCode = 2;
}

/** The choice that `value` names. */
export function choiceOf<const Choice extends string>(
  option: string,
  value: string,
  choices: readonly Choice[],
): Choice {
  const chosen = choices.find((choice) => choice === value);
  if (chosen !== undefined) return chosen;
  throw new UsageError(`--${option} is ${value}; it is one of ${choices.join(', ')}`);
}

/** The choices that `value` names, with commas between them. */
export function choicesOf<const Choice extends string>(
  option: string,
  value: string,
  choices: readonly Choice[],
): readonly Choice[] {
  return value.split(',').map((one) => choiceOf(option, one, choices));
}

/** The whole number that `value` is. */
export function numberOf(
  option: string,
  value: string,
  { min, max }: { readonly min: number; readonly max: number },
): number {
  const number = Number(value);
  if (Number.isInteger(number) && number >= min && number <= max) return number;
  throw new UsageError(`--${option} is ${value}; it is a whole number from ${min} to ${max}`);
}

/** The milliseconds of `value`, which is in seconds. */
export function durationMsOf(option: string, value: string): number {
  const seconds = Number(value);
  if (seconds >= 0.1 && seconds <= 3_600) return seconds * 1_000;
  throw new UsageError(`--${option} is ${value}; it is a number of seconds from 0.1 to 3600`);
}
