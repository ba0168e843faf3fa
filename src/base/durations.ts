// How people write durations. Options, the command line and workflows all read them here.

type Span = `${number}${'ms' | 's' | 'm' | 'h' | 'd'}`;

/** Milliseconds, or numbers with units, such as `'30s'`, `'1h30m'` or `'14d'`. */
export type Duration = number | Span | `${Span}${Span}` | `${Span}${Span}${Span}`;

const durationUnits: readonly (readonly [RegExp, number])[] = [
  [/^(?:ms|msecs?|millis|milliseconds?)$/, 1],
  [/^(?:s|secs?|seconds?)$/, 1_000],
  [/^(?:m|mins?|minutes?)$/, 60_000],
  [/^(?:h|hrs?|hours?)$/, 3_600_000],
  [/^(?:d|days?)$/, 86_400_000],
];

/** Characters of a duration. */
const durationCharsMax = 64;

/** The milliseconds of `50ms`, `1.5 s` or `1h30m`. */
export function millisecondsIn(text: string): number | undefined {
  if (text === '' || text.length > durationCharsMax) return undefined;
  let totalMs = 0;
  let readChars = 0;
  const parts = text.toLowerCase().matchAll(/(\d+(?:\.\d+)?) ?([a-z]+) ?/gy);
  for (const [part, number = '', unit = ''] of parts) {
    const unitMs = durationUnits.find(([names]) => names.test(unit))?.[1];
    if (unitMs === undefined) return undefined;
    totalMs += times(number, unitMs);
    readChars += part.length;
  }
  return readChars === text.length ? totalMs : undefined;
}

/** A decimal number times a unit. It divides last, because `1.1 * 1000` is not exactly 1100. */
export function times(decimal: string, factor: number): number {
  const [whole = '', fraction = ''] = decimal.split('.');
  return (Number(whole + fraction) * factor) / 10 ** fraction.length;
}

/**
 * The server appends this to a bare number of seconds that may have been meant in a longer unit,
 * and so passes its doubt on with the option `backup.keep`.
 */
export const unitlessSuffix = ' without a unit';

/** A period in whole words, exact to the second: `1 day 12 hours`. */
export function periodText(periodMs: number): string {
  const units = { day: 86_400_000, hour: 3_600_000, minute: 60_000, second: 1_000 };
  let restMs = periodMs;
  const parts = Object.entries(units).flatMap(([name, unitMs]) => {
    const count = Math.floor(restMs / unitMs);
    restMs -= count * unitMs;
    return count === 0 ? [] : `${count} ${name}${count === 1 ? '' : 's'}`;
  });
  return parts.join(' ');
}
